//! A subscriber's cursor in the ring: the frames that it has taken and acknowledged.

use bytes::Bytes;

use super::{FrameBatchSize, FrameRing, RingPosition, Segment, Window, small_writes::SmallWrites};
use crate::streams::{
    frames::{self, FrameMark},
    producer::{OnLag, share_group::ShareGroupFrame},
};

/// The largest batch, in bytes; the rest goes into the next one. A longer frame is a batch by
/// itself.
pub(super) const BATCH_BYTES: usize = 256 * 1024;

/// Identifies a subscriber in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::streams::producer) struct CursorId(u64);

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
    id: CursorId,
    /// The number of the next segment to take.
    next: u64,
    taken: RingPosition,
    /// The end of the frames handed to the transport.
    written: RingPosition,
    /// The number of acknowledged frames. `unacknowledged` is the first segment with later ones.
    acknowledged: u64,
    unacknowledged: u64,
    /// The unacknowledged writes, which may be short packets.
    writes: SmallWrites,
    /// The number of frames dropped before the next one and not yet reported to the subscriber.
    skipped: u64,
    /// Its connection broke; it may come back.
    held: bool,
    /// Set after being cut as too slow: the producer does not wait for the subscriber until it
    /// acknowledges a frame beyond this one.
    probation: Option<u64>,
    /// True for a group's cursor: when it is not waited for, it skips under every lag policy.
    skips: bool,
}

impl RingCursor {
    /// The first segment that it may ask for again.
    pub(super) fn keeps_from(&self) -> u64 {
        self.unacknowledged
    }

    /// Records that the segments before `first` were released.
    pub(super) fn forget_before(&mut self, first: u64) {
        self.unacknowledged = self.unacknowledged.max(first);
    }

    /// The first segment that it has not taken.
    pub(super) fn takes_from(&self) -> u64 {
        self.next
    }

    pub(super) fn taken(&self) -> RingPosition {
        self.taken
    }

    pub(super) fn written(&self) -> RingPosition {
        self.written
    }

    pub(super) fn is_on_probation(&self) -> bool {
        self.probation.is_some()
    }
}

impl FrameRing {
    /// Adds a subscriber, and returns its cursor and start position.
    pub(in crate::streams::producer) fn join(
        &mut self,
        start: CursorStart,
    ) -> (CursorId, RingPosition) {
        self.cut_segment();
        let retained = self.head.frames.saturating_sub(self.config.retain as u64);
        let from = match start {
            // A position beyond the head belongs to another stream.
            CursorStart::At(frames) if frames <= self.head.frames => frames,
            CursorStart::At(_) | CursorStart::Retained => retained,
            CursorStart::Live => self.head.frames,
        };
        let (next, at) = self.locate(from);
        let id = self.new_id();
        self.cursors.push(RingCursor {
            id,
            next,
            taken: at,
            written: at,
            acknowledged: at.frames,
            unacknowledged: next,
            writes: SmallWrites::default(),
            skipped: 0,
            held: false,
            probation: (start == CursorStart::Live).then_some(at.frames),
            skips: false,
        });
        self.roll();
        (id, at)
    }

    pub(in crate::streams::producer) fn new_id(&mut self) -> CursorId {
        self.next_cursor += 1;
        CursorId(self.next_cursor)
    }

    /// Adds a share group's cursor, which starts at the retained frames.
    pub(in crate::streams::producer) fn join_group(&mut self) -> CursorId {
        let (id, _) = self.join(CursorStart::Retained);
        for cursor in self.cursors.iter_mut().filter(|cursor| cursor.id == id) {
            cursor.skips = true;
        }
        id
    }

    /// Takes as many frames as fit in `capacity` for a group, which becomes responsible for their
    /// delivery. Also returns the number of frames skipped before them.
    pub(in crate::streams::producer) fn pull(
        &mut self,
        id: CursorId,
        capacity: Window,
    ) -> (Vec<ShareGroupFrame>, u64) {
        let mut frames = Vec::new();
        let Some(at) = self.find(id).filter(|at| self.cursors[*at].taken != self.head) else {
            return (frames, 0);
        };
        self.cut_segment();
        let cursor = &mut self.cursors[at];
        let skipped = std::mem::take(&mut cursor.skipped);
        let skip = usize::try_from(cursor.next - self.first).unwrap_or(usize::MAX);
        let mut bytes = 0;
        'segments: for segment in self.segments.iter_mut().skip(skip) {
            let (mut rest, _) = rest_of(segment, cursor.taken);
            let before = cursor.taken.frames;
            while let Some((whole, payload_bytes)) = frames::first_length(&rest) {
                if frames.len() >= capacity.frames || bytes >= capacity.bytes {
                    mark_delivered(segment, before, cursor.taken.frames);
                    break 'segments;
                }
                let number = cursor.taken.frames;
                let frame = rest.split_to(whole);
                frames.push(ShareGroupFrame {
                    number,
                    bytes: frame,
                    payload_bytes,
                    redelivered: false,
                });
                bytes += whole;
                cursor.taken.frames += 1;
                cursor.taken.bytes += whole as u64;
            }
            mark_delivered(segment, before, cursor.taken.frames);
            cursor.next += 1;
        }
        cursor.written = cursor.taken;
        cursor.acknowledged = cursor.taken.frames;
        cursor.unacknowledged = cursor.next;
        self.roll();
        (frames, skipped)
    }

    /// Sets whether a group has no connected member. Flushes do not wait for such a group.
    pub(in crate::streams::producer) fn set_held(&mut self, id: CursorId, held: bool) {
        if let Some(at) = self.find(id) {
            self.cursors[at].held = held;
        }
    }

    /// Removes the subscriber permanently.
    pub(in crate::streams::producer) fn leave(&mut self, id: CursorId) {
        self.cursors.retain(|cursor| cursor.id != id);
        self.tidy();
    }

    /// Keeps a disconnected subscriber's unacknowledged frames. Returns false if it has no cursor.
    pub(in crate::streams::producer) fn hold(&mut self, id: CursorId) -> bool {
        self.cut_segment();
        let Some(at) = self.find(id) else { return false };
        let (next, position) = self.locate(self.cursors[at].acknowledged);
        let cursor = &mut self.cursors[at];
        cursor.held = true;
        cursor.writes.forget();
        cursor.next = next;
        cursor.unacknowledged = next;
        (cursor.taken, cursor.written) = (position, position);
        self.roll();
        true
    }

    /// Records that the subscriber's application has taken `frames` frames of the stream.
    pub(in crate::streams::producer) fn acknowledge(&mut self, id: CursorId, frames: u64) {
        let Some(at) = self.find(id) else { return };
        let cursor = &mut self.cursors[at];
        // Unsent frames cannot be acknowledged.
        let acknowledged = frames.clamp(cursor.acknowledged, cursor.taken.frames);
        if acknowledged == cursor.acknowledged {
            return;
        }
        let before = std::mem::replace(&mut cursor.acknowledged, acknowledged);
        cursor.probation.take_if(|from| acknowledged > *from);
        cursor.writes.acknowledged(acknowledged);
        let mut number = cursor.unacknowledged;
        while let Some(segment) = number
            .checked_sub(self.first)
            .and_then(|at| self.segments.get_mut(usize::try_from(at).ok()?))
        {
            mark_delivered(segment, before, acknowledged);
            if segment.end.frames > acknowledged {
                break;
            }
            number += 1;
        }
        self.cursors[at].unacknowledged = number;
        self.roll();
    }

    /// Returns true if the subscriber has yet to acknowledge some frames.
    pub(in crate::streams::producer) fn owes(&self, id: CursorId) -> bool {
        self.find(id).is_some_and(|at| self.cursors[at].acknowledged < self.head.frames)
    }

    /// Returns true if the subscriber has frames to take that are not held back for batching.
    pub(in crate::streams::producer) fn has_more(&self, id: CursorId) -> bool {
        self.find(id).is_some_and(|at| {
            let cursor = &self.cursors[at];
            cursor.taken != self.head && !self.holds_back(cursor)
        })
    }

    /// Returns true if the subscriber's remaining frames are held back until there are more.
    fn holds_back(&self, cursor: &RingCursor) -> bool {
        cursor.writes.hold_back(self.head.bytes - cursor.taken.bytes)
    }

    pub(in crate::streams::producer) fn progress(
        &self,
        id: CursorId,
    ) -> Option<SubscriberProgress> {
        let cursor = &self.cursors[self.find(id)?];
        // This covers both missing writes and missing acknowledgements.
        let holds_up = self.was_full
            && self.waits_for(cursor)
            && !self.is_half_free_up_to(self.limit_of(cursor));
        // Held-back frames that block no sender are no reason to cut an idle consumer.
        let behind = cursor.written != self.head && !self.is_gathered_for(cursor);
        Some(SubscriberProgress {
            written: cursor.written.frames,
            acknowledged: cursor.acknowledged,
            waiting: holds_up || behind,
            unsent: holds_up || behind,
        })
    }

    /// Returns true if only held-back frames remain to be written.
    fn is_gathered_for(&self, cursor: &RingCursor) -> bool {
        cursor.written == cursor.taken && self.holds_back(cursor)
    }

    /// The number of frames handed to the transport, or held back, for every connected subscriber
    /// that the producer waits for.
    pub(in crate::streams::producer) fn written(&self) -> u64 {
        let awaited = self.cursors.iter().filter(|cursor| !cursor.held && self.waits_for(cursor));
        let written = awaited.map(|cursor| match self.is_gathered_for(cursor) {
            true => self.head.frames,
            false => cursor.written.frames,
        });
        written.min().unwrap_or(u64::MAX)
    }

    /// Stops waiting for a subscriber until it takes a new frame.
    pub(in crate::streams::producer) fn put_on_probation(&mut self, id: CursorId) {
        if let Some(at) = self.find(id) {
            let cursor = &mut self.cursors[at];
            cursor.probation.get_or_insert(cursor.acknowledged);
            self.find_limits();
        }
    }

    /// Resumes waiting for a subscriber.
    pub(in crate::streams::producer) fn end_probation(&mut self, id: CursorId) {
        if let Some(at) = self.find(id)
            && self.cursors[at].probation.take().is_some()
        {
            self.find_limits();
        }
    }

    /// Returns true if the producer waits for the subscriber when it lags.
    pub(in crate::streams::producer) fn is_awaited(&self, id: CursorId) -> bool {
        self.find(id).is_some_and(|at| self.waits_for(&self.cursors[at]))
    }

    /// Marks the subscriber's previous batch as written and takes the next, unless that is held
    /// back. With `last`, nothing follows and nothing is held back.
    pub(in crate::streams::producer) fn next_batch(
        &mut self,
        id: CursorId,
        last: bool,
        batch: &mut Vec<Bytes>,
    ) -> FrameBatchSize {
        let Some(at) = self.find(id) else { return FrameBatchSize::default() };
        let moved = self.cursors[at].written != self.cursors[at].taken;
        self.cursors[at].written = self.cursors[at].taken;
        let cursor = &self.cursors[at];
        let nothing = cursor.taken == self.head || (!last && self.holds_back(cursor));
        let taken = if nothing {
            FrameBatchSize::default()
        } else {
            self.cut_segment();
            self.take(at, batch)
        };
        if moved || taken.frames > 0 {
            self.roll();
        }
        taken
    }

    /// Applies the lag policy to full subscribers that are not waited for: they skip, or are cut.
    /// Returns those that were cut.
    pub(in crate::streams::producer) fn overrun(&mut self) -> Vec<CursorId> {
        self.cut_segment();
        let mut cut = Vec::new();
        for at in (0..self.cursors.len()).rev() {
            let cursor = &self.cursors[at];
            if self.waits_for(cursor) || self.head.is_below(cursor.taken.plus(self.config.window)) {
                continue;
            }
            if self.config.on_lag == OnLag::DropOldest || cursor.skips {
                self.skip(at);
            } else {
                self.dropped += self.head.frames - cursor.taken.frames;
                cut.push(self.cursors.swap_remove(at).id);
            }
        }
        self.tidy();
        cut
    }

    /// Drops the oldest half of what a subscriber has not taken, but never the newest segment.
    fn skip(&mut self, at: usize) {
        let half = |head: u64, window: usize| head.saturating_sub(window as u64 / 2);
        let frames = half(self.head.frames, self.config.window.frames);
        let bytes = half(self.head.bytes, self.config.window.bytes);
        let mut next = self.cursors[at].next;
        let mut to = self.cursors[at].taken;
        while next + 1 < self.end()
            && (to.frames < frames || to.bytes < bytes)
            && let Some(segment) = self.segment(next)
        {
            to = segment.end;
            next += 1;
        }
        let cursor = &mut self.cursors[at];
        let skipped = to.frames - cursor.taken.frames;
        self.dropped += skipped;
        cursor.skipped += skipped;
        (cursor.next, cursor.taken) = (next, to);
        if cursor.held {
            // It has nothing under way that it could still acknowledge.
            cursor.unacknowledged = next;
            cursor.acknowledged = to.frames;
            cursor.written = to;
        }
    }

    fn find(&self, id: CursorId) -> Option<usize> {
        self.cursors.iter().position(|cursor| cursor.id == id)
    }

    fn take(&mut self, at: usize, batch: &mut Vec<Bytes>) -> FrameBatchSize {
        let cursor = &mut self.cursors[at];
        if cursor.skipped > 0 {
            batch.push(FrameMark::Skipped(std::mem::take(&mut cursor.skipped)).encode());
        }
        // A cursor never points before the first segment: `roll` keeps what it has not taken.
        let skip = usize::try_from(cursor.next - self.first).unwrap_or(usize::MAX);
        let mut sum = FrameBatchSize::default();
        let mut bytes = 0;
        for segment in self.segments.iter().skip(skip) {
            if bytes > 0 && bytes + segment.bytes.len() > BATCH_BYTES {
                break;
            }
            let (rest, taken) = rest_of(segment, cursor.taken);
            bytes += rest.len();
            sum.frames += taken.frames;
            sum.payload_bytes += taken.payload_bytes;
            batch.push(rest);
            cursor.next += 1;
            cursor.taken = segment.end;
        }
        cursor.writes.wrote(cursor.taken.frames);
        sum
    }

    /// Returns the segment number and position of frame `frames`, or of the first later one still
    /// buffered.
    fn locate(&self, frames: u64) -> (u64, RingPosition) {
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

/// The rest of a segment from position `from`, which may be inside it.
fn rest_of(segment: &Segment, from: RingPosition) -> (Bytes, FrameBatchSize) {
    let start = segment.start();
    if from.frames <= start.frames {
        return (segment.bytes.clone(), segment.taken);
    }
    let offset = usize::try_from(from.bytes - start.bytes).unwrap_or(usize::MAX);
    let rest = segment.bytes.slice(offset.min(segment.bytes.len())..);
    let payload_bytes = frames::lengths(&rest).map(|(_, length)| length).sum();
    let frames = usize::try_from(segment.end.frames - from.frames).unwrap_or(usize::MAX);
    (rest, FrameBatchSize { frames, payload_bytes })
}

/// Marks the frames `from..to` as delivered.
fn mark_delivered(segment: &mut Segment, from: u64, to: u64) {
    let start = segment.start().frames;
    let within = |frames: u64| {
        let offset = usize::try_from(frames.saturating_sub(start)).unwrap_or(usize::MAX);
        offset.min(segment.delivered.len())
    };
    let range = within(from)..within(to).max(within(from));
    segment.delivered[range].fill(true);
}
