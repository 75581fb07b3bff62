//! The frames of a ring in memory, in segments that subscribers take as a whole.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::{FrameBatchSize, RingPosition};
use crate::streams::frames;

/// Chunks begin small, so that an idle stream holds little, and double while they fill up.
const FIRST_CHUNK_BYTES: usize = 1024;
const MAX_CHUNK_BYTES: usize = 64 * 1024;

/// Frames that are contiguous in memory and are taken together.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) bytes: Bytes,
    pub(super) taken: FrameBatchSize,
    pub(super) end: RingPosition,
    /// For each frame, true if a subscriber has acknowledged it. Empty unless `recover` is set.
    delivered: Vec<bool>,
}

impl Segment {
    pub(super) fn start(&self) -> RingPosition {
        RingPosition {
            frames: self.end.frames - self.taken.frames as u64,
            bytes: self.end.bytes - self.bytes.len() as u64,
        }
    }

    /// The rest of the segment from position `from`, which may be inside it.
    pub(super) fn rest(&self, from: RingPosition) -> (Bytes, FrameBatchSize) {
        let start = self.start();
        if from.frames <= start.frames {
            return (self.bytes.clone(), self.taken);
        }

        let offset = usize::try_from(from.bytes - start.bytes).unwrap_or(usize::MAX);
        let rest = self.bytes.slice(offset.min(self.bytes.len())..);
        let payload_bytes = frames::lengths(&rest).map(|(_, length)| length).sum();
        let frames = usize::try_from(self.end.frames - from.frames).unwrap_or(usize::MAX);
        (rest, FrameBatchSize { frames, payload_bytes })
    }

    /// Marks the frames `from..to` as delivered.
    pub(super) fn mark_delivered(&mut self, from: u64, to: u64) {
        let start = self.start().frames;
        let within = |frames: u64| {
            let offset = usize::try_from(frames.saturating_sub(start)).unwrap_or(usize::MAX);
            offset.min(self.delivered.len())
        };
        let range = within(from)..within(to).max(within(from));
        self.delivered[range].fill(true);
    }
}

/// The buffered frames: numbered segments, and behind them the open chunk.
#[derive(Debug)]
pub(super) struct SegmentLog {
    /// The position of the next frame.
    pub(super) head: RingPosition,
    /// The chunk that is being filled, and what is in it since the last segment was cut off.
    open: BytesMut,
    pub(super) open_taken: FrameBatchSize,
    chunk_bytes: usize,
    /// The largest number of frames in a segment.
    piece: usize,
    pub(super) segments: VecDeque<Segment>,
    /// The number of the first of `segments`.
    pub(super) first: u64,
    /// True if frames released unacknowledged are collected in `undelivered`.
    recover: bool,
    /// Bodies of frames that were released unacknowledged.
    pub(super) undelivered: Vec<Bytes>,
}

impl SegmentLog {
    pub(super) fn new(first_frame: u64, piece: usize, recover: bool) -> Self {
        Self {
            head: RingPosition { frames: first_frame, bytes: 0 },
            open: BytesMut::new(),
            open_taken: FrameBatchSize::default(),
            chunk_bytes: FIRST_CHUNK_BYTES,
            piece,
            segments: VecDeque::new(),
            first: 0,
            recover,
            undelivered: Vec::new(),
        }
    }

    /// Copies a frame into the open chunk. The caller advances `head`.
    #[inline]
    pub(super) fn append(&mut self, prefix: &[u8], body: &[u8]) {
        let length = prefix.len() + body.len();
        if self.open.capacity() - self.open.len() < length || self.open_taken.frames >= self.piece {
            self.new_chunk(length);
        }
        self.open.extend_from_slice(prefix);
        self.open.extend_from_slice(body);
        self.open_taken.frames += 1;
        self.open_taken.payload_bytes += body.len();
    }

    fn new_chunk(&mut self, needed: usize) {
        self.cut_segment();
        if self.open.capacity() < needed {
            self.open = BytesMut::with_capacity(self.chunk_bytes.max(needed));
            self.chunk_bytes = (self.chunk_bytes * 2).min(MAX_CHUNK_BYTES);
        }
    }

    /// Cuts off the open chunk's frames and frees the rest of it.
    pub(super) fn release_chunk(&mut self) {
        self.cut_segment();
        self.open = BytesMut::new();
        self.chunk_bytes = FIRST_CHUNK_BYTES;
    }

    /// Makes a segment of what is in the open chunk and goes on behind it.
    pub(super) fn cut_segment(&mut self) {
        if self.open_taken.frames > 0 {
            let bytes = self.open.split().freeze();
            let taken = std::mem::take(&mut self.open_taken);
            self.add_segment(bytes, taken);
        }
    }

    pub(super) fn add_segment(&mut self, bytes: Bytes, taken: FrameBatchSize) {
        let delivered = if self.recover { vec![false; taken.frames] } else { Vec::new() };
        self.segments.push_back(Segment { bytes, taken, end: self.head, delivered });
    }

    /// The number that the next segment gets.
    pub(super) fn end(&self) -> u64 {
        self.first + self.segments.len() as u64
    }

    pub(super) fn segment(&self, number: u64) -> Option<&Segment> {
        let at = number.checked_sub(self.first)?;
        self.segments.get(usize::try_from(at).ok()?)
    }

    pub(super) fn release_oldest(&mut self) {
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

    /// Returns the segment number and position of frame `frames`, or of the first later one still
    /// buffered.
    pub(super) fn locate(&self, frames: u64) -> (u64, RingPosition) {
        let at = self.segments.partition_point(|segment| segment.end.frames <= frames);
        let number = self.first + at as u64;
        let Some(segment) = self.segments.get(at) else { return (number, self.head) };

        let mut position = segment.start();
        for (whole, _) in frames::lengths(&segment.bytes) {
            if position.frames >= frames {
                break;
            }
            position.frames += 1;
            position.bytes += whole as u64;
        }
        (number, position)
    }
}
