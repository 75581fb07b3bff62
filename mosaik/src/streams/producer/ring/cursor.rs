//! A subscriber's cursor in the ring: the frames that it has taken and acknowledged.

use bytes::Bytes;

use super::{
    FrameBatchSize, RingPosition, Window, segments::SegmentLog, small_writes::SmallWrites,
};
use crate::streams::{
    frames::{self, FrameMark},
    producer::share_group::ShareGroupFrame,
};

/// The largest batch, in bytes; the rest goes into the next one. A longer frame is a batch by
/// itself.
pub(super) const BATCH_BYTES: usize = 256 * 1024;

/// Identifies a subscriber in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::streams::producer) struct CursorId(pub(super) u64);

impl CursorId {
    #[cfg(test)]
    pub(in crate::streams::producer) fn new(number: u64) -> Self {
        Self(number)
    }
}

/// The start position of a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::streams::producer) enum CursorStart {
    /// The items retained for late consumers.
    Retained,
    /// The frame with this number, or the first later one that is still buffered.
    At(u64),
    /// The next frame. The subscriber is on probation until it has taken that.
    Live,
}

/// The progress of a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::streams::producer) struct SubscriberProgress {
    /// The number of frames handed to the transport.
    pub(in crate::streams::producer) written: u64,
    /// The number of acknowledged frames.
    pub(in crate::streams::producer) acknowledged: u64,
    /// True if frames are ready but not taken by the transport, or if they block the producer.
    pub(in crate::streams::producer) waiting: bool,
    /// True if some of those frames are unsent. Only these count once the stream has ended.
    pub(in crate::streams::producer) unsent: bool,
}

#[derive(Debug)]
pub(super) struct RingCursor {
    pub(super) id: CursorId,
    /// The number of the next segment to take.
    pub(super) next: u64,
    pub(super) taken: RingPosition,
    /// The end of the frames handed to the transport.
    pub(super) written: RingPosition,
    /// The number of acknowledged frames. `unacknowledged` is the first segment with later ones.
    pub(super) acknowledged: u64,
    pub(super) unacknowledged: u64,
    /// The unacknowledged writes, which may be short packets.
    writes: SmallWrites,
    /// The number of frames dropped before the next one and not yet reported to the subscriber.
    skipped: u64,
    /// Its connection broke; it may come back.
    pub(super) held: bool,
    /// True if it is held beyond its resume window. No sender waits for it any more.
    pub(super) is_overdue: bool,
    /// True while its node does not respond, although the connection is not known to be broken.
    pub(super) silent: bool,
    /// The lag that it may have beyond its window. It shrinks as the subscriber catches up.
    pub(super) slack: RingPosition,
    /// Set after being cut as too slow: the subscriber cannot hold up others until it
    /// acknowledges a frame beyond this one.
    pub(super) probation: Option<u64>,
    /// True for a group's cursor: when it is not waited for, it skips under every lag policy.
    pub(super) skips: bool,
}

impl RingCursor {
    /// Creates a cursor at position `at`, which lies in segment `next`.
    pub(super) fn new(id: CursorId, next: u64, at: RingPosition, on_probation: bool) -> Self {
        Self {
            id,
            next,
            taken: at,
            written: at,
            acknowledged: at.frames,
            unacknowledged: next,
            writes: SmallWrites::default(),
            skipped: 0,
            held: false,
            is_overdue: false,
            silent: false,
            slack: RingPosition::default(),
            probation: on_probation.then_some(at.frames),
            skips: false,
        }
    }

    /// Returns true if the subscriber is disconnected or silent.
    pub(super) fn is_away(&self) -> bool {
        self.held || self.silent
    }

    /// Returns true if the remaining frames are held back until there are more.
    pub(super) fn holds_back(&self, head: RingPosition) -> bool {
        self.writes.hold_back(head.bytes - self.taken.bytes)
    }

    /// Returns true if only held-back frames remain to be written.
    pub(super) fn is_gathered(&self, head: RingPosition) -> bool {
        self.written == self.taken && self.holds_back(head)
    }

    /// Appends the next segments to `batch`, up to [`BATCH_BYTES`].
    pub(super) fn take(&mut self, log: &SegmentLog, batch: &mut Vec<Bytes>) -> FrameBatchSize {
        if self.skipped > 0 {
            batch.push(FrameMark::Skipped(std::mem::take(&mut self.skipped)).encode());
        }

        // A cursor never points before the first segment: the ring keeps what it has not taken.
        let skip = usize::try_from(self.next - log.first).unwrap_or(usize::MAX);
        let mut sum = FrameBatchSize::default();
        let mut bytes = 0;
        for segment in log.segments.iter().skip(skip) {
            if bytes > 0 && bytes + segment.bytes.len() > BATCH_BYTES {
                break;
            }
            let (rest, taken) = segment.rest(self.taken);
            bytes += rest.len();
            sum.frames += taken.frames;
            sum.payload_bytes += taken.payload_bytes;
            batch.push(rest);
            self.next += 1;
            self.taken = segment.end;
        }

        self.writes.wrote(self.taken.frames);
        sum
    }

    /// Takes single frames for a group and marks them as delivered. Also returns the number of
    /// frames skipped before them.
    pub(super) fn pull(
        &mut self,
        log: &mut SegmentLog,
        capacity: Window,
    ) -> (Vec<ShareGroupFrame>, u64) {
        let skip = usize::try_from(self.next - log.first).unwrap_or(usize::MAX);
        let mut frames = Vec::new();
        let mut bytes = 0;
        'segments: for segment in log.segments.iter_mut().skip(skip) {
            let (mut rest, _) = segment.rest(self.taken);
            let before = self.taken.frames;
            while let Some((whole, payload_bytes)) = frames::first_length(&rest) {
                if frames.len() >= capacity.frames || bytes >= capacity.bytes {
                    segment.mark_delivered(before, self.taken.frames);
                    break 'segments;
                }

                frames.push(ShareGroupFrame {
                    number: self.taken.frames,
                    bytes: rest.split_to(whole),
                    payload_bytes,
                    redelivered: false,
                });
                bytes += whole;
                self.taken.frames += 1;
                self.taken.bytes += whole as u64;
            }
            segment.mark_delivered(before, self.taken.frames);
            self.next += 1;
        }

        self.written = self.taken;
        self.acknowledged = self.taken.frames;
        self.unacknowledged = self.next;
        (frames, std::mem::take(&mut self.skipped))
    }

    /// Rewinds to the first unacknowledged frame after the connection has broken.
    pub(super) fn hold(&mut self, log: &SegmentLog) {
        let (next, position) = log.locate(self.acknowledged);
        self.held = true;
        self.writes.forget();
        self.next = next;
        self.unacknowledged = next;
        self.taken = position;
        self.written = position;
    }

    /// Marks the frames before `frames` as delivered. Returns false if none of them is new.
    pub(super) fn acknowledge(&mut self, log: &mut SegmentLog, frames: u64) -> bool {
        // Unsent frames cannot be acknowledged.
        let acknowledged = frames.clamp(self.acknowledged, self.taken.frames);
        if acknowledged == self.acknowledged {
            return false;
        }

        let before = std::mem::replace(&mut self.acknowledged, acknowledged);
        self.probation.take_if(|from| acknowledged > *from);
        self.writes.acknowledged(acknowledged);

        while let Some(segment) = self
            .unacknowledged
            .checked_sub(log.first)
            .and_then(|at| log.segments.get_mut(usize::try_from(at).ok()?))
        {
            segment.mark_delivered(before, acknowledged);
            if segment.end.frames > acknowledged {
                break;
            }
            self.unacknowledged += 1;
        }
        true
    }

    /// Drops the oldest half of the frames not yet taken, but never the newest segment. Returns
    /// their number.
    pub(super) fn skip(&mut self, log: &SegmentLog, window: Window) -> u64 {
        let half = |head: u64, window: usize| head.saturating_sub(window as u64 / 2);
        let frames = half(log.head.frames, window.frames);
        let bytes = half(log.head.bytes, window.bytes);

        let before = self.taken.frames;
        while self.next + 1 < log.end()
            && (self.taken.frames < frames || self.taken.bytes < bytes)
            && let Some(segment) = log.segment(self.next)
        {
            self.taken = segment.end;
            self.next += 1;
        }

        let skipped = self.taken.frames - before;
        self.skipped += skipped;
        if self.held {
            // It has nothing under way that it could still acknowledge.
            self.unacknowledged = self.next;
            self.acknowledged = self.taken.frames;
            self.written = self.taken;
        }
        skipped
    }
}
