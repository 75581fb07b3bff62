//! A subscription's position in its producer's stream. The numbers come from the producer and are
//! not trusted.

use crate::streams::{frames::FrameMark, protocol::StreamOffset};

#[derive(Debug)]
pub(in crate::streams) struct ConsumerPosition {
    /// The producer's run; `None` in a share group, which has no positions.
    epoch: Option<u64>,
    /// The number of the next datum for the application; in a share group, how many it was given.
    next: u64,
    /// The number of datums to skip, because an earlier subscription delivered them.
    skip: u64,
    /// The number of upcoming datums that were first given to another member of the share group.
    redelivered: u64,
}

/// The number of datums that the application misses; `None` if unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::streams) struct MissingDatums(pub(in crate::streams) Option<u64>);

impl ConsumerPosition {
    /// Starts at `place`, which is `None` in a share group.
    pub(in crate::streams) fn new(place: Option<StreamOffset>) -> Self {
        Self {
            epoch: place.map(|place| place.epoch),
            next: place.map_or(0, |place| place.next),
            skip: 0,
            redelivered: 0,
        }
    }

    /// The position of the next datum for the application.
    pub(in crate::streams) fn place(&self) -> Option<StreamOffset> {
        self.epoch.map(|epoch| StreamOffset { epoch, next: self.next })
    }

    /// The number of that datum; in a share group, how many the application was given.
    pub(in crate::streams) fn next(&self) -> u64 {
        self.next
    }

    /// Resumes at the application's position `place`: skips duplicates, and returns any gap.
    pub(in crate::streams) fn follow(&mut self, place: StreamOffset) -> Option<MissingDatums> {
        let epoch = self.epoch?;
        if place.epoch != epoch {
            return Some(MissingDatums(None));
        }
        if self.next > place.next {
            return Some(MissingDatums(Some(self.next - place.next)));
        }
        self.skip = place.next - self.next;
        self.next = place.next;
        None
    }

    /// Returns true if the next datum is a duplicate.
    #[inline]
    pub(in crate::streams) fn has_next(&self) -> bool {
        self.skip > 0
    }

    /// Skips a duplicate datum.
    pub(in crate::streams) fn pass_over(&mut self) {
        self.skip = self.skip.saturating_sub(1);
    }

    /// Advances past a datum that the application takes. Returns true if it was redelivered.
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
    pub(in crate::streams) fn heed(&mut self, mark: FrameMark) -> Option<MissingDatums> {
        match mark {
            FrameMark::Skipped(count) => {
                let known = count.min(self.skip);
                self.skip -= known;
                let missed = count - known;
                if self.epoch.is_some() {
                    self.next = self.next.saturating_add(missed);
                }
                return (missed > 0).then_some(MissingDatums(Some(missed)));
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
    fn a_producer_may_begin_at_the_last_number_there_is() {
        let mut position = ConsumerPosition::new(Some(StreamOffset { epoch: 1, next: u64::MAX }));
        assert!(!position.take());
        assert_eq!(position.next(), u64::MAX);
        let mut position = ConsumerPosition::new(Some(StreamOffset { epoch: 1, next: 7 }));
        assert_eq!(
            position.heed(FrameMark::Skipped(u64::MAX)),
            Some(MissingDatums(Some(u64::MAX)))
        );
        assert!(!position.take());
        assert_eq!(position.place(), Some(StreamOffset { epoch: 1, next: u64::MAX }));
    }

    #[test]
    fn what_the_application_has_is_passed_over_and_what_it_lacks_is_told() {
        let mut position = ConsumerPosition::new(Some(StreamOffset { epoch: 1, next: 5 }));
        assert_eq!(position.follow(StreamOffset { epoch: 1, next: 8 }), None);
        assert!(position.has_next());
        position.pass_over();
        assert_eq!(position.heed(FrameMark::Skipped(3)), Some(MissingDatums(Some(1))));
        assert!(!position.has_next());
        assert_eq!(position.next(), 9);
        assert_eq!(
            position.follow(StreamOffset { epoch: 1, next: 4 }),
            Some(MissingDatums(Some(5)))
        );
        assert_eq!(position.follow(StreamOffset { epoch: 2, next: 4 }), Some(MissingDatums(None)));
    }

    #[test]
    fn in_a_share_group_redelivered_datums_are_marked() {
        let mut position = ConsumerPosition::new(None);
        assert_eq!(position.heed(FrameMark::Redelivered(1)), None);
        assert!(position.take());
        assert!(!position.take());
        assert_eq!((position.place(), position.next()), (None, 2));
    }
}
