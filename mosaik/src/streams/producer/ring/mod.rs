//! The producer's recent frames, and how far each subscriber has come.
//!
//! Small frames are stored back to back in a chunk of memory. A subscriber takes a slice of many
//! frames, shared by all subscribers. Frames are kept until every subscriber has acknowledged them,
//! so that one can resume after a broken connection. The latest are also retained for late
//! consumers.

mod cursor;
mod limits;
mod segments;
mod small_writes;
#[cfg(test)]
mod tests;

use bytes::{Bytes, BytesMut};

pub(super) use self::cursor::{CursorId, CursorStart, SubscriberProgress};
use self::{cursor::RingCursor, segments::SegmentLog, small_writes::GATHERED_BYTES};
use super::{OnLag, share_group::ShareGroupFrame};
use crate::streams::frames::{self, MAX_PREFIX};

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

#[derive(Debug)]
pub(super) struct FrameRing {
    config: RingConfig,
    log: SegmentLog,
    /// The position at which the producer must wait for the slowest subscriber.
    limit: RingPosition,
    /// The position at which a subscriber that is not waited for lags too far.
    soft_limit: RingPosition,
    /// True from when a window fills until all are half free: senders may be waiting.
    was_full: bool,
    cursors: Vec<RingCursor>,
    /// True if some subscriber is neither away nor on probation. Only for its sake does the
    /// producer run ahead of those that are.
    has_healthy: bool,
    /// The subscribers that were cut and have not left yet, each with its acknowledged frames.
    cut: Vec<(CursorId, u64)>,
    next_cursor: u64,
    /// The total number of frames not sent to lagging subscribers.
    dropped: u64,
}

impl FrameRing {
    pub(super) fn new(config: RingConfig) -> Self {
        let piece = match config.on_lag {
            OnLag::DropOldest => (config.window.frames / WINDOW_PIECES).max(1),
            _ => usize::MAX,
        };
        Self {
            config,
            log: SegmentLog::new(config.first, piece, config.recover),
            limit: RingPosition::END,
            soft_limit: RingPosition::END,
            was_full: false,
            cursors: Vec::new(),
            has_healthy: false,
            cut: Vec::new(),
            next_cursor: 0,
            dropped: 0,
        }
    }

    /// The position of the next frame.
    pub(super) fn head(&self) -> RingPosition {
        self.log.head
    }

    /// The position of the next frame that a subscriber takes.
    pub(super) fn position(&self, id: CursorId) -> RingPosition {
        self.find(id).map_or(self.log.head, |at| self.cursors[at].taken)
    }

    /// The total number of frames not sent to lagging subscribers.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Returns true if every subscriber that the producer waits for has capacity for one more
    /// frame.
    #[inline]
    pub(super) fn has_capacity(&self) -> bool {
        self.log.head.is_below(self.limit)
    }

    /// Returns true if a subscriber that the producer does not wait for has a full window.
    #[inline]
    pub(super) fn is_overrun(&self) -> bool {
        !self.log.head.is_below(self.soft_limit)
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
        half(self.log.head.frames, limit.frames, self.config.window.frames)
            && half(self.log.head.bytes, limit.bytes, self.config.window.bytes)
    }

    /// Appends a frame. Without subscribers it is retained for late consumers, or discarded.
    #[inline]
    pub(super) fn push(&mut self, body: &[u8]) {
        let (prefix, prefix_length) = frames::prefix(body.len());
        let length = prefix_length + body.len();
        if self.keeps() {
            self.log.append(&prefix[..prefix_length], body);
        } else if self.config.recover {
            self.log.undelivered.push(Bytes::copy_from_slice(body));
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
            self.log.cut_segment();
            self.advance(length);
            self.log.add_segment(bytes, FrameBatchSize { frames: 1, payload_bytes });
        } else {
            if self.config.recover {
                self.log.undelivered.push(bytes.split_off(prefix_length));
            }
            self.advance(length);
        }
    }

    /// Takes the bodies of the frames that were released unacknowledged.
    pub(super) fn take_undelivered(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.log.undelivered)
    }

    /// Releases all frames at the end of the stream. Returns the sum of those that each subscriber
    /// has not acknowledged.
    pub(super) fn close(&mut self) -> u64 {
        let head = self.log.head.frames;
        let unread = self.cursors.drain(..).map(|cursor| head - cursor.acknowledged).sum();
        self.config.retain = 0;
        self.tidy();
        unread
    }

    /// Returns false if a new frame is discarded at once.
    pub(super) fn keeps(&self) -> bool {
        !self.cursors.is_empty() || self.config.retain > 0
    }

    #[inline]
    fn advance(&mut self, bytes: usize) {
        self.log.head.frames += 1;
        self.log.head.bytes += bytes as u64;
        self.was_full |= !self.has_capacity();
        if self.cursors.is_empty()
            && self.config.retain > 0
            && (self.config.recover || self.log.open_taken.frames.is_multiple_of(RETAINED_TOGETHER))
        {
            self.tidy();
        }
    }

    /// Releases unneeded segments, and the open chunk if there is no subscriber.
    fn tidy(&mut self) {
        if self.cursors.is_empty() {
            self.log.release_chunk();
        }
        self.roll();
    }

    /// Releases unneeded segments, and recomputes the limits.
    fn roll(&mut self) {
        self.has_healthy =
            self.cursors.iter().any(|cursor| !cursor.is_away() && cursor.probation.is_none());

        let mut keep = self.log.end();
        let mut owed = self.log.end();
        let mut untaken = self.log.end();
        for cursor in &self.cursors {
            keep = keep.min(cursor.unacknowledged);
            untaken = untaken.min(cursor.next);
            if self.waits_for(cursor) {
                owed = owed.min(cursor.unacknowledged);
            }
        }

        while let Some(oldest) = self.log.segments.front() {
            let start = oldest.start();
            let bytes = self.log.head.bytes - start.bytes;
            let retained = oldest.end.frames.saturating_add(self.config.retain as u64)
                > self.log.head.frames
                && bytes <= RETAINED_BYTES as u64;
            // Subscribers that are waited for block the producer before this limit.
            let forced = self.log.first < untaken.min(owed) && bytes > KEPT_BYTES as u64;
            if retained || (self.log.first >= keep && !forced) {
                break;
            }
            self.log.release_oldest();
        }

        for cursor in &mut self.cursors {
            cursor.unacknowledged = cursor.unacknowledged.max(self.log.first);
        }
        self.find_limits();
    }

    /// Adds a subscriber, and returns its cursor and start position.
    pub(super) fn join(&mut self, start: CursorStart) -> (CursorId, RingPosition) {
        self.log.cut_segment();
        let retained = self.log.head.frames.saturating_sub(self.config.retain as u64);
        let from = match start {
            // A position beyond the head belongs to another stream.
            CursorStart::At(frames) if frames <= self.log.head.frames => frames,
            CursorStart::At(_) | CursorStart::Retained => retained,
            CursorStart::Live => self.log.head.frames,
        };

        let (next, at) = self.log.locate(from);
        let id = self.new_id();
        let mut cursor = RingCursor::new(id, next, at, start == CursorStart::Live);
        if self.has_healthy && matches!(start, CursorStart::At(_)) {
            // The others do not wait until it has caught up.
            cursor.slack = RingPosition::END;
        }

        self.cursors.push(cursor);
        self.roll();
        (id, at)
    }

    /// Takes as many frames as fit in `capacity` for a group, which becomes responsible for their
    /// delivery. Also returns the number of frames skipped before them.
    pub(super) fn pull(&mut self, id: CursorId, capacity: Window) -> (Vec<ShareGroupFrame>, u64) {
        let Some(at) = self.find(id).filter(|at| self.cursors[*at].taken != self.log.head) else {
            return (Vec::new(), 0);
        };

        self.log.cut_segment();
        let pulled = self.cursors[at].pull(&mut self.log, capacity);
        self.roll();
        pulled
    }

    /// Keeps a disconnected subscriber's unacknowledged frames. Returns false if it has no cursor.
    pub(super) fn hold(&mut self, id: CursorId) -> bool {
        self.log.cut_segment();
        let Some(at) = self.find(id) else { return false };
        self.cursors[at].hold(&self.log);
        self.roll();
        true
    }

    /// Stops waiting for a held subscriber, which is cut once a new frame exceeds the largest window.
    /// Returns false if it has no cursor.
    pub(super) fn set_overdue(&mut self, id: CursorId) -> bool {
        let Some(at) = self.find(id) else { return false };
        self.cursors[at].is_overdue = true;
        self.roll();
        true
    }

    /// Records that the subscriber's application has taken `frames` frames of the stream.
    pub(super) fn acknowledge(&mut self, id: CursorId, frames: u64) {
        if let Some(at) = self.find(id)
            && self.cursors[at].acknowledge(&mut self.log, frames)
        {
            self.roll();
        }
    }

    pub(super) fn new_id(&mut self) -> CursorId {
        self.next_cursor += 1;
        CursorId(self.next_cursor)
    }

    /// Adds a share group's cursor, which starts at the retained frames.
    pub(super) fn join_group(&mut self) -> CursorId {
        let (id, _) = self.join(CursorStart::Retained);
        for cursor in self.cursors.iter_mut().filter(|cursor| cursor.id == id) {
            cursor.skips = true;
        }
        id
    }

    /// Sets whether a group has no connected member. Flushes do not wait for such a group.
    pub(super) fn set_held(&mut self, id: CursorId, held: bool) {
        if let Some(at) = self.find(id) {
            self.cursors[at].held = held;
            self.roll();
        }
    }

    /// Sets whether the subscriber's node has stopped responding.
    pub(super) fn set_silent(&mut self, id: CursorId, silent: bool) {
        if let Some(at) = self.find(id)
            && self.cursors[at].silent != silent
        {
            self.cursors[at].silent = silent;
            self.roll();
        }
    }

    /// Removes the subscriber permanently. Returns the number of frames that it has not
    /// acknowledged; `None` if it had left before.
    pub(super) fn leave(&mut self, id: CursorId) -> Option<u64> {
        let acknowledged = match self.find(id) {
            Some(at) => self.cursors.remove(at).acknowledged,
            None => self.cut.extract_if(.., |(cut, _)| *cut == id).next()?.1,
        };
        self.tidy();
        Some(self.log.head.frames - acknowledged)
    }

    /// Returns true if the subscriber has yet to acknowledge some frames.
    pub(super) fn owes(&self, id: CursorId) -> bool {
        self.find(id).is_some_and(|at| self.cursors[at].acknowledged < self.log.head.frames)
    }

    /// Returns true if the subscriber has frames to take that are not held back for batching.
    pub(super) fn has_more(&self, id: CursorId) -> bool {
        self.find(id).is_some_and(|at| {
            let cursor = &self.cursors[at];
            cursor.taken != self.log.head && !cursor.holds_back(self.log.head)
        })
    }

    pub(super) fn progress(&self, id: CursorId) -> Option<SubscriberProgress> {
        let cursor = &self.cursors[self.find(id)?];
        let waiting = self.holds_up(cursor) || self.is_behind(cursor);
        Some(SubscriberProgress {
            written: cursor.written.frames,
            acknowledged: cursor.acknowledged,
            waiting,
            unsent: waiting,
        })
    }

    /// The number of frames handed to the transport, or held back, for every connected subscriber
    /// that the producer waits for.
    pub(super) fn written(&self) -> u64 {
        let awaited = self.cursors.iter().filter(|cursor| self.flush_waits_for(cursor));
        let written = awaited.map(|cursor| match cursor.is_gathered(self.log.head) {
            true => self.log.head.frames,
            false => cursor.written.frames,
        });
        written.min().unwrap_or(u64::MAX)
    }

    /// Returns true if each of those subscribers lacks fewer bytes than may be held back.
    pub(super) fn is_nearly_written(&self) -> bool {
        let mut awaited = self.cursors.iter().filter(|cursor| self.flush_waits_for(cursor));
        awaited.all(|cursor| self.log.head.bytes - cursor.written.bytes < GATHERED_BYTES)
    }

    /// Keeps a subscriber from holding up others until it takes a new frame.
    pub(super) fn put_on_probation(&mut self, id: CursorId) {
        if let Some(at) = self.find(id) {
            let cursor = &mut self.cursors[at];
            cursor.probation.get_or_insert(cursor.acknowledged);
            self.roll();
        }
    }

    /// Resumes waiting for a subscriber.
    pub(super) fn end_probation(&mut self, id: CursorId) {
        if let Some(at) = self.find(id)
            && self.cursors[at].probation.take().is_some()
        {
            self.roll();
        }
    }

    /// Returns true if the producer waits for the subscriber even at the expense of others.
    pub(super) fn is_awaited(&self, id: CursorId) -> bool {
        self.config.on_lag == OnLag::Block
            && self.find(id).is_some_and(|at| self.cursors[at].probation.is_none())
    }

    /// Marks the subscriber's previous batch as written and takes the next, unless that is held
    /// back. With `last`, nothing follows and nothing is held back.
    pub(super) fn next_batch(
        &mut self,
        id: CursorId,
        last: bool,
        batch: &mut Vec<Bytes>,
    ) -> FrameBatchSize {
        let Some(at) = self.find(id) else { return FrameBatchSize::default() };
        let moved = self.cursors[at].written != self.cursors[at].taken;
        self.cursors[at].written = self.cursors[at].taken;

        let cursor = &self.cursors[at];
        let nothing = cursor.taken == self.log.head || (!last && cursor.holds_back(self.log.head));
        let taken = if nothing {
            FrameBatchSize::default()
        } else {
            self.log.cut_segment();
            self.cursors[at].take(&self.log, batch)
        };

        if moved || taken.frames > 0 {
            self.roll();
        }
        taken
    }

    fn find(&self, id: CursorId) -> Option<usize> {
        self.cursors.iter().position(|cursor| cursor.id == id)
    }
}
