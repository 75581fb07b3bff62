//! The version of a record: when its owner started, and when it last changed the record.

use std::{fmt, time::Duration};

use crate::system::clock;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Orders the records of one peer: the later start wins, then the later change.
///
/// Both are dates in microseconds since 1970, by the owner's clock.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct PeerEntryVersion {
    start: u64,
    update: u64,
}

impl PeerEntryVersion {
    pub(crate) const fn new(start: u64, update: u64) -> Self {
        Self { start, update }
    }

    pub(crate) const fn start(&self) -> u64 {
        self.start
    }

    pub(crate) const fn update(&self) -> u64 {
        self.update
    }

    /// The next version of the same run: dated `now`, and later than this one in any case.
    pub(crate) fn next(self, now: u64) -> Self {
        Self { start: self.start, update: now.max(self.update.saturating_add(1)) }
    }

    /// Returns the next version after the clock was set back to `now`. Peers refuse dates after
    /// `latest`, so the run keeps its start only if it is not later than that.
    pub(crate) fn redated(self, now: u64, latest: u64) -> Self {
        let start = if self.start > latest { now } else { self.start };
        let next = self.next(now).update;
        Self { start, update: if next > latest { now.max(start) } else { next } }
    }

    /// When the owner of the record started, by its own clock.
    pub fn started_at(&self) -> Timestamp {
        clock::from_micros(self.start)
    }

    /// When the owner last changed the record, by its own clock.
    pub fn updated_at(&self) -> Timestamp {
        clock::from_micros(self.update)
    }
}

/// `start.update`, both in microseconds since 1970.
impl fmt::Display for PeerEntryVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.start, self.update)
    }
}

/// A span in microseconds, cut to what 64 bits hold.
pub(crate) fn span_micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_start_wins_whatever_the_update() {
        assert!(PeerEntryVersion::new(2, 2) > PeerEntryVersion::new(1, 9));
        assert!(PeerEntryVersion::new(2, 3) > PeerEntryVersion::new(2, 2));
        assert_eq!(PeerEntryVersion::new(1, 2).to_string(), "1.2");
    }

    #[test]
    fn the_next_version_is_later_even_when_the_clock_is_not() {
        let version = PeerEntryVersion::new(5, 10);
        assert_eq!(version.next(20), PeerEntryVersion::new(5, 20));
        assert_eq!(version.next(3), PeerEntryVersion::new(5, 11));
    }

    #[test]
    fn a_version_from_the_future_is_dated_anew_and_others_are_counted_up() {
        let redated = |start, update| PeerEntryVersion::new(start, update).redated(100, 150);
        assert_eq!(redated(5, 10), PeerEntryVersion::new(5, 100));
        assert_eq!(redated(5, 120), PeerEntryVersion::new(5, 121));
        assert_eq!(redated(5, 3600), PeerEntryVersion::new(5, 100));
        assert_eq!(redated(140, 3600), PeerEntryVersion::new(140, 140));
        assert_eq!(redated(3500, 3600), PeerEntryVersion::new(100, 100));
    }
}
