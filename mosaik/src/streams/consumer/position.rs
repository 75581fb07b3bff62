//! A subscription's position in its producer's stream. The numbers come from the producer and are
//! not trusted.

use crate::streams::{frames::FrameMark, protocol::StreamOffset};

#[derive(Debug)]
pub(in crate::streams) struct ConsumerPosition {
    /// The producer's run; `None` in a share group, which has no positions.
    epoch: Option<u64>,
    /// The number of the next item for the application; in a share group, how many it was given.
    next: u64,
    /// The number of items to skip, because an earlier subscription delivered them, or they were
    /// returned to the producer.
    skip: u64,
    /// The number of upcoming items that were first given to another member of the share group.
    redelivered: u64,
}

/// The number of items that the application misses; `None` if unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::streams) struct MissingItems(pub(in crate::streams) Option<u64>);

impl ConsumerPosition {
    /// Starts at `offset`, which is `None` in a share group.
    pub(in crate::streams) fn new(offset: Option<StreamOffset>) -> Self {
        Self {
            epoch: offset.map(|offset| offset.epoch),
            next: offset.map_or(0, |offset| offset.next),
            skip: 0,
            redelivered: 0,
        }
    }

    /// The position of the next item for the application.
    pub(in crate::streams) fn offset(&self) -> Option<StreamOffset> {
        self.epoch.map(|epoch| StreamOffset { epoch, next: self.next })
    }

    /// The number of that item; in a share group, how many the application was given.
    pub(in crate::streams) fn next(&self) -> u64 {
        self.next
    }

    /// Resumes at the application's position `offset`: skips duplicates, and returns any gap.
    pub(in crate::streams) fn follow(&mut self, offset: StreamOffset) -> Option<MissingItems> {
        let epoch = self.epoch?;
        if offset.epoch != epoch {
            return Some(MissingItems(None));
        }
        if self.next > offset.next {
            return Some(MissingItems(Some(self.next - offset.next)));
        }

        self.skip = offset.next - self.next;
        self.next = offset.next;
        None
    }

    /// Returns true if the next item is a duplicate.
    #[inline]
    pub(in crate::streams) fn has_next(&self) -> bool {
        self.skip > 0
    }

    /// Skips a duplicate item.
    pub(in crate::streams) fn skip_duplicate(&mut self) {
        self.skip = self.skip.saturating_sub(1);
        self.redelivered = self.redelivered.saturating_sub(1);
    }

    /// Skips the unread ones of a member's first `sent` items. Returns the position before them;
    /// `None` outside a share group.
    pub(in crate::streams) fn return_unread(&mut self, sent: u64) -> Option<u64> {
        if self.epoch.is_some() {
            return None;
        }

        let taken = self.next;
        self.skip = self.skip.saturating_add(sent.saturating_sub(taken));
        self.next = taken.max(sent);
        Some(taken)
    }

    /// Advances past an item that the application takes. Returns true if it was redelivered.
    #[inline]
    pub(in crate::streams) fn take(&mut self) -> bool {
        // The producer may have started at `u64::MAX`.
        self.next = self.next.saturating_add(1);
        let redelivered = self.redelivered > 0;
        self.redelivered -= u64::from(redelivered);
        redelivered
    }

    /// Applies a mark, and returns the gap that it reveals.
    #[cold]
    pub(in crate::streams) fn apply_mark(&mut self, mark: FrameMark) -> Option<MissingItems> {
        match mark {
            FrameMark::Skipped(count) => {
                let known = if self.epoch.is_some() { count.min(self.skip) } else { 0 };
                self.skip -= known;
                let missed = count - known;
                if self.epoch.is_some() {
                    self.next = self.next.saturating_add(missed);
                }
                return (missed > 0).then_some(MissingItems(Some(missed)));
            }
            FrameMark::Redelivered(count) => self.redelivered = count,
            FrameMark::Unknown => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_does_not_overflow_at_the_largest_offset() {
        let mut position = ConsumerPosition::new(Some(StreamOffset { epoch: 1, next: u64::MAX }));
        assert!(!position.take());
        assert_eq!(position.next(), u64::MAX);
        let mut position = ConsumerPosition::new(Some(StreamOffset { epoch: 1, next: 7 }));
        assert_eq!(
            position.apply_mark(FrameMark::Skipped(u64::MAX)),
            Some(MissingItems(Some(u64::MAX)))
        );
        assert!(!position.take());
        assert_eq!(position.offset(), Some(StreamOffset { epoch: 1, next: u64::MAX }));
    }

    #[test]
    fn resuming_skips_duplicates_and_reports_gaps() {
        let mut position = ConsumerPosition::new(Some(StreamOffset { epoch: 1, next: 5 }));
        assert_eq!(position.follow(StreamOffset { epoch: 1, next: 8 }), None);
        assert!(position.has_next());
        position.skip_duplicate();
        assert_eq!(position.apply_mark(FrameMark::Skipped(3)), Some(MissingItems(Some(1))));
        assert!(!position.has_next());
        assert_eq!(position.next(), 9);
        assert_eq!(
            position.follow(StreamOffset { epoch: 1, next: 4 }),
            Some(MissingItems(Some(5)))
        );
        assert_eq!(position.follow(StreamOffset { epoch: 2, next: 4 }), Some(MissingItems(None)));
    }

    #[test]
    fn returned_items_hide_no_gap_and_leave_no_mark() {
        let mut position = ConsumerPosition::new(None);
        position.take();
        assert_eq!(position.return_unread(2), Some(1));
        assert_eq!(position.apply_mark(FrameMark::Skipped(3)), Some(MissingItems(Some(3))));
        position.apply_mark(FrameMark::Redelivered(1));
        assert!(position.has_next());
        position.skip_duplicate();
        assert!(!position.has_next() && !position.take());
        assert_eq!(position.next(), 3);
    }

    #[test]
    fn share_group_marks_redelivered_items() {
        let mut position = ConsumerPosition::new(None);
        assert_eq!(position.apply_mark(FrameMark::Redelivered(1)), None);
        assert!(position.take());
        assert!(!position.take());
        assert_eq!((position.offset(), position.next()), (None, 2));
    }
}
