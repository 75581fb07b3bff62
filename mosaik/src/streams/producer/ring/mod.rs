//! The producer's recent frames, and how far each subscriber has come.
//!
//! Small frames are stored back to back in a chunk of memory. A subscriber takes a slice of many
//! frames, shared by all subscribers. Frames are kept until every subscriber has acknowledged them,
//! so that one can resume after a broken connection. The latest are also retained for late
//! consumers.

mod cursor;
mod small_writes;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use self::cursor::RingCursor;
pub(super) use self::cursor::{CursorId, CursorStart, SubscriberProgress};
use super::OnLag;
use crate::streams::frames::{self, MAX_PREFIX};

/// Chunks begin small, so that an idle stream holds little, and double while they fill up.
const FIRST_CHUNK_BYTES: usize = 1024;
const MAX_CHUNK_BYTES: usize = 64 * 1024;
/// The bytes of written but unacknowledged frames that are kept. Beyond it the producer waits; for
/// subscribers that it does not wait for, the oldest frames are dropped.
const KEPT_BYTES: usize = 32 * 1024 * 1024;
/// The bytes retained for late consumers. Beyond it the oldest frames are dropped.
const RETAINED_BYTES: usize = 16 * 1024 * 1024;
/// The number of small frames per retained segment while there is no subscriber.
const RETAINED_TOGETHER: usize = 64;
/// The least number of segments in a window when frames may be skipped.
const WINDOW_PIECES: usize = 8;

/// The largest lag of a subscriber behind the newest frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) frames: usize,
    pub(super) bytes: usize,
}

/// The buffering policy of a ring.
#[derive(Clone, Copy, Debug)]
pub(super) struct RingConfig {
    pub(super) window: Window,
    pub(super) on_lag: OnLag,
    /// The number of frames retained for late consumers.
    pub(super) retain: usize,
    /// True if frames released unacknowledged are collected for the undelivered sink.
    pub(super) recover: bool,
    /// The number of the first frame.
    pub(super) first: u64,
}

/// A position in the stream: the frames and wire bytes that precede it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RingPosition {
    pub(super) frames: u64,
    pub(super) bytes: u64,
}

impl RingPosition {
    const END: Self = Self { frames: u64::MAX, bytes: u64::MAX };

    /// The end of a window that starts here.
    fn plus(self, window: Window) -> Self {
        Self {
            frames: self.frames.saturating_add(window.frames as u64),
            bytes: self.bytes.saturating_add(window.bytes as u64),
        }
    }

    fn min(self, other: Self) -> Self {
        Self { frames: self.frames.min(other.frames), bytes: self.bytes.min(other.bytes) }
    }

    /// Returns true if one more frame can be added before `limit`.
    #[inline]
    fn is_below(self, limit: Self) -> bool {
        self.frames < limit.frames && self.bytes < limit.bytes
    }
}

/// The size of a batch of frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FrameBatchSize {
    pub(super) frames: usize,
    /// Bytes of the encoded items, without their framing.
    pub(super) payload_bytes: usize,
}

/// Frames that are contiguous in memory and are taken together.
#[derive(Debug)]
struct Segment {
    bytes: Bytes,
    taken: FrameBatchSize,
    end: RingPosition,
    /// For each frame, true if a subscriber has acknowledged it. Empty unless `recover` is set.
    delivered: Vec<bool>,
}

impl Segment {
    fn start(&self) -> RingPosition {
        RingPosition {
            frames: self.end.frames - self.taken.frames as u64,
            bytes: self.end.bytes - self.bytes.len() as u64,
        }
    }
}

#[derive(Debug)]
pub(super) struct FrameRing {
    config: RingConfig,
    head: RingPosition,
    /// The position at which the producer must wait for the slowest subscriber.
    limit: RingPosition,
    /// The position at which a subscriber that is not waited for lags too far.
    soft_limit: RingPosition,
    /// True from when a window fills until all are half free: senders may be waiting.
    was_full: bool,
    /// The chunk that is being filled, and what is in it since the last segment was cut off.
    open: BytesMut,
    open_taken: FrameBatchSize,
    chunk_bytes: usize,
    /// The largest number of frames in a segment.
    piece: usize,
    segments: VecDeque<Segment>,
    /// The number of the first of `segments`.
    first: u64,
    cursors: Vec<RingCursor>,
    next_cursor: u64,
    /// The total number of frames not sent to lagging subscribers.
    dropped: u64,
    /// Bodies of frames that were released unacknowledged.
    undelivered: Vec<Bytes>,
}

impl FrameRing {
    pub(super) fn new(config: RingConfig) -> Self {
        let piece = match config.on_lag {
            OnLag::DropOldest => (config.window.frames / WINDOW_PIECES).max(1),
            _ => usize::MAX,
        };
        Self {
            config,
            head: RingPosition { frames: config.first, bytes: 0 },
            limit: RingPosition::END,
            soft_limit: RingPosition::END,
            was_full: false,
            open: BytesMut::new(),
            open_taken: FrameBatchSize::default(),
            chunk_bytes: FIRST_CHUNK_BYTES,
            piece,
            segments: VecDeque::new(),
            first: 0,
            cursors: Vec::new(),
            next_cursor: 0,
            dropped: 0,
            undelivered: Vec::new(),
        }
    }

    /// The position of the next frame.
    pub(super) fn head(&self) -> RingPosition {
        self.head
    }

    /// The total number of frames not sent to lagging subscribers.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Returns true if every subscriber that the producer waits for has capacity for one more
    /// frame.
    #[inline]
    pub(super) fn has_capacity(&self) -> bool {
        self.head.is_below(self.limit)
    }

    /// Returns true if a subscriber that the producer does not wait for has a full window.
    #[inline]
    pub(super) fn is_overrun(&self) -> bool {
        !self.head.is_below(self.soft_limit)
    }

    /// Returns true if every window is at least half free. Blocked senders resume only then, so
    /// that producer and subscriber do not alternate frame by frame.
    pub(super) fn is_half_free(&self) -> bool {
        self.is_half_free_up_to(self.limit)
    }

    fn is_half_free_up_to(&self, limit: RingPosition) -> bool {
        let half = |used: u64, limit: u64, window: usize| {
            limit == u64::MAX || used + (window as u64).div_ceil(2) <= limit
        };
        half(self.head.frames, limit.frames, self.config.window.frames)
            && half(self.head.bytes, limit.bytes, self.config.window.bytes)
    }

    /// Appends a frame. Without subscribers it is retained for late consumers, or discarded.
    #[inline]
    pub(super) fn push(&mut self, body: &[u8]) {
        let (prefix, prefix_length) = frames::prefix(body.len());
        let length = prefix_length + body.len();
        if self.keeps() {
            if self.open.capacity() - self.open.len() < length
                || self.open_taken.frames >= self.piece
            {
                self.new_chunk(length);
            }
            self.open.extend_from_slice(&prefix[..prefix_length]);
            self.open.extend_from_slice(body);
            self.open_taken.frames += 1;
            self.open_taken.payload_bytes += body.len();
        } else if self.config.recover {
            self.undelivered.push(Bytes::copy_from_slice(body));
        }
        self.advance(length);
    }

    /// Appends a long frame without copying it. `headroom` bytes precede the body in `frame` and
    /// take the prefix: at least [`MAX_PREFIX`].
    pub(super) fn push_own(&mut self, mut frame: BytesMut, headroom: usize) {
        debug_assert!(headroom >= MAX_PREFIX, "the prefix would overwrite the body");
        let payload_bytes = frame.len() - headroom;
        let (prefix, prefix_length) = frames::prefix(payload_bytes);
        frame[headroom - prefix_length..headroom].copy_from_slice(&prefix[..prefix_length]);
        let mut bytes = frame.freeze().slice(headroom - prefix_length..);
        let length = bytes.len();
        if self.keeps() {
            self.cut_segment();
            self.advance(length);
            self.add_segment(bytes, FrameBatchSize { frames: 1, payload_bytes });
        } else {
            if self.config.recover {
                self.undelivered.push(bytes.split_off(prefix_length));
            }
            self.advance(length);
        }
    }

    /// Takes the bodies of the frames that were released unacknowledged.
    pub(super) fn take_undelivered(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.undelivered)
    }

    /// Releases all frames at the end of the stream.
    pub(super) fn close(&mut self) {
        self.config.retain = 0;
        self.cursors.clear();
        self.tidy();
    }

    fn keeps(&self) -> bool {
        !self.cursors.is_empty() || self.config.retain > 0
    }

    #[inline]
    fn advance(&mut self, bytes: usize) {
        self.head.frames += 1;
        self.head.bytes += bytes as u64;
        self.was_full |= !self.has_capacity();
        if self.cursors.is_empty()
            && self.config.retain > 0
            && (self.config.recover || self.open_taken.frames.is_multiple_of(RETAINED_TOGETHER))
        {
            self.tidy();
        }
    }

    fn new_chunk(&mut self, needed: usize) {
        self.cut_segment();
        if self.open.capacity() < needed {
            self.open = BytesMut::with_capacity(self.chunk_bytes.max(needed));
            self.chunk_bytes = (self.chunk_bytes * 2).min(MAX_CHUNK_BYTES);
        }
    }

    /// Makes a segment of what is in the open chunk and goes on behind it.
    fn cut_segment(&mut self) {
        if self.open_taken.frames > 0 {
            let bytes = self.open.split().freeze();
            let taken = std::mem::take(&mut self.open_taken);
            self.add_segment(bytes, taken);
        }
    }

    fn add_segment(&mut self, bytes: Bytes, taken: FrameBatchSize) {
        let delivered = if self.config.recover { vec![false; taken.frames] } else { Vec::new() };
        self.segments.push_back(Segment { bytes, taken, end: self.head, delivered });
    }

    /// The number that the next segment gets.
    fn end(&self) -> u64 {
        self.first + self.segments.len() as u64
    }

    fn segment(&self, number: u64) -> Option<&Segment> {
        let at = number.checked_sub(self.first)?;
        self.segments.get(usize::try_from(at).ok()?)
    }

    /// Releases unneeded segments, and the open chunk if there is no subscriber.
    fn tidy(&mut self) {
        if self.cursors.is_empty() {
            self.cut_segment();
            self.open = BytesMut::new();
            self.chunk_bytes = FIRST_CHUNK_BYTES;
        }
        self.roll();
    }

    /// Releases unneeded segments, and recomputes the limits.
    fn roll(&mut self) {
        let (mut keep, mut owed, mut untaken) = (self.end(), self.end(), self.end());
        for cursor in &self.cursors {
            keep = keep.min(cursor.keeps_from());
            untaken = untaken.min(cursor.takes_from());
            if self.waits_for(cursor) {
                owed = owed.min(cursor.keeps_from());
            }
        }
        while let Some(oldest) = self.segments.front() {
            let start = oldest.start();
            let bytes = self.head.bytes - start.bytes;
            let retained = oldest.end.frames.saturating_add(self.config.retain as u64)
                > self.head.frames
                && bytes <= RETAINED_BYTES as u64;
            // Subscribers that are waited for block the producer before this limit.
            let forced = self.first < untaken.min(owed) && bytes > KEPT_BYTES as u64;
            if retained || (self.first >= keep && !forced) {
                break;
            }
            self.release_oldest();
        }
        for cursor in &mut self.cursors {
            cursor.forget_before(self.first);
        }
        self.find_limits();
    }

    fn release_oldest(&mut self) {
        let Some(oldest) = self.segments.pop_front() else { return };
        self.first += 1;
        if !oldest.delivered.contains(&false) {
            return;
        }
        let mut bytes = oldest.bytes;
        for delivered in oldest.delivered {
            let Some((whole, length)) = frames::first_length(&bytes) else { return };
            let frame = bytes.split_to(whole);
            if !delivered {
                self.undelivered.push(frame.slice(whole - length..));
            }
        }
    }

    fn find_limits(&mut self) {
        (self.limit, self.soft_limit) = (RingPosition::END, RingPosition::END);
        for cursor in &self.cursors {
            if self.waits_for(cursor) {
                self.limit = self.limit.min(self.limit_of(cursor));
            } else {
                self.soft_limit = self.soft_limit.min(cursor.taken().plus(self.config.window));
            }
        }
        self.was_full = !self.has_capacity() || (self.was_full && !self.is_half_free());
    }

    /// Returns true if the producer waits for the subscriber when it lags.
    #[inline]
    fn waits_for(&self, cursor: &RingCursor) -> bool {
        self.config.on_lag == OnLag::Block && !cursor.is_on_probation()
    }

    /// The position at which the producer must wait for this subscriber.
    fn limit_of(&self, cursor: &RingCursor) -> RingPosition {
        let kept = self.segment(cursor.keeps_from()).map_or(self.head, Segment::start);
        let kept = RingPosition { frames: u64::MAX, ..kept.plus(KEPT) };
        cursor.written().plus(self.config.window).min(kept)
    }
}

const KEPT: Window = Window { frames: 0, bytes: KEPT_BYTES };
