//! Decides how far the producer may run ahead of each subscriber.

use super::{
    CursorId, FrameRing, KEPT_BYTES, OnLag, RingPosition, Window, cursor::RingCursor,
    segments::Segment,
};

/// The most frames that are kept for a subscriber while the others go on. [`KEPT_BYTES`] alone is
/// no bound on memory, because each small frame may be a segment.
const KEPT_FRAMES: usize = 500_000;

/// The result of applying the lag policy.
#[derive(Debug, Default)]
pub(in crate::streams::producer) struct Overrun {
    /// The subscribers that were removed.
    pub(in crate::streams::producer) cut: Vec<CursorId>,
    /// The number of frames that others have skipped.
    pub(in crate::streams::producer) skipped: u64,
}

impl FrameRing {
    pub(super) fn find_limits(&mut self) {
        self.limit = RingPosition::END;
        self.soft_limit = RingPosition::END;
        for at in 0..self.cursors.len() {
            self.cursors[at].slack = self.slack_of(&self.cursors[at]);

            let cursor = &self.cursors[at];
            if self.waits_for(cursor) {
                self.limit = self.limit.min(self.limit_of(cursor));
            } else {
                self.soft_limit = self.soft_limit.min(cursor.taken.plus(self.soft_window(cursor)));
            }
        }

        self.was_full = !self.has_capacity() || (self.was_full && !self.is_half_free());
    }

    /// Returns true if the producer waits for the subscriber when it lags.
    #[inline]
    pub(super) fn waits_for(&self, cursor: &RingCursor) -> bool {
        self.config.on_lag == OnLag::Block
            && !cursor.is_overdue
            && (cursor.probation.is_none() || !self.has_healthy)
    }

    pub(super) fn flush_waits_for(&self, cursor: &RingCursor) -> bool {
        !cursor.is_away() && self.waits_for(cursor)
    }

    fn slack_of(&self, cursor: &RingCursor) -> RingPosition {
        if self.has_healthy && (cursor.is_away() || cursor.probation.is_some()) {
            return RingPosition::END;
        }
        cursor.slack.min(RingPosition {
            frames: self.log.head.frames - cursor.written.frames,
            bytes: self.log.head.bytes - cursor.written.bytes,
        })
    }

    /// The largest lag of any subscriber.
    pub(in crate::streams::producer) fn largest_window(&self) -> Window {
        Window { frames: self.config.window.frames.max(KEPT_FRAMES), bytes: KEPT_BYTES }
    }

    /// The position at which the producer must wait for this subscriber.
    fn limit_of(&self, cursor: &RingCursor) -> RingPosition {
        let oldest = self.log.segment(cursor.unacknowledged).map_or(self.log.head, Segment::start);
        let kept = RingPosition { frames: cursor.written.frames, bytes: oldest.bytes };

        let end = cursor.written.plus(self.config.window);
        let end = RingPosition {
            frames: end.frames.saturating_add(cursor.slack.frames),
            bytes: end.bytes.saturating_add(cursor.slack.bytes),
        };
        end.min(kept.plus(self.largest_window()))
    }

    /// The lag at which a subscriber that is not waited for skips, or is cut.
    fn soft_window(&self, cursor: &RingCursor) -> Window {
        if self.config.on_lag == OnLag::Block && (cursor.skips || cursor.is_overdue) {
            self.largest_window()
        } else {
            self.config.window
        }
    }

    /// Returns true if senders may be waiting for capacity.
    pub(in crate::streams::producer) fn was_full(&self) -> bool {
        self.was_full
    }

    /// Returns true if senders wait for the subscriber's writes or acknowledgements.
    pub(super) fn holds_up(&self, cursor: &RingCursor) -> bool {
        self.was_full && self.waits_for(cursor) && !self.is_half_free_up_to(self.limit_of(cursor))
    }

    /// Returns true if frames are ready, and the transport has not taken them.
    pub(super) fn is_behind(&self, cursor: &RingCursor) -> bool {
        cursor.written != self.log.head && !cursor.is_gathered(self.log.head)
    }

    /// Returns true if a send waits for the subscriber, or a flush if one `is_flushing`.
    pub(in crate::streams::producer) fn blocks_senders(
        &self,
        id: CursorId,
        is_flushing: bool,
    ) -> bool {
        let Some(cursor) = self.find(id).map(|at| &self.cursors[at]) else { return false };
        self.holds_up(cursor)
            || (is_flushing && self.flush_waits_for(cursor) && self.is_behind(cursor))
    }

    /// The connected subscribers that have acknowledged every frame.
    pub(in crate::streams::producer) fn caught_up(&self) -> impl Iterator<Item = CursorId> {
        let present = self.cursors.iter().filter(|cursor| !cursor.is_away());
        present.filter(|cursor| cursor.acknowledged == self.log.head.frames).map(|cursor| cursor.id)
    }

    /// Applies the lag policy to full subscribers that are not waited for: they skip, or are cut.
    pub(in crate::streams::producer) fn overrun(&mut self) -> Overrun {
        self.log.cut_segment();
        let mut overrun = Overrun::default();
        for at in (0..self.cursors.len()).rev() {
            let cursor = &self.cursors[at];
            let window = self.soft_window(cursor);
            if self.waits_for(cursor) || self.log.head.is_below(cursor.taken.plus(window)) {
                continue;
            }

            if self.config.on_lag == OnLag::DropOldest || cursor.skips {
                overrun.skipped += self.cursors[at].skip(&self.log, window);
            } else {
                self.dropped += self.log.head.frames - cursor.taken.frames;
                self.cut.push((cursor.id, cursor.acknowledged));
                overrun.cut.push(self.cursors.swap_remove(at).id);
            }
        }

        self.dropped += overrun.skipped;
        self.tidy();
        overrun
    }
}
