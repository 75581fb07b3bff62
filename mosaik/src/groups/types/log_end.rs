//! Tracks the end of a log for the tasks that wait on it.

use std::collections::VecDeque;

use super::index::{Cursor, Index};

/// The number of log truncations that are remembered. Beyond it, the oldest is forgotten.
const MAX_CUTS: usize = 16;

/// The end of a log, and its recent truncations. A waiting task needs those because the log may
/// have grown again by the time it wakes.
#[derive(Debug, Default)]
pub(crate) struct LogEndTracker {
    end: Cursor,
    /// The number of truncations so far.
    cuts: u64,
    /// The ordinal and the new end of each recent truncation, except those superseded by a later
    /// one that went at least as far back.
    lowest: VecDeque<(u64, Index)>,
}

impl LogEndTracker {
    /// Returns the position of the last command.
    pub(crate) fn end(&self) -> Cursor {
        self.end
    }

    /// Returns the number of truncations so far.
    pub(crate) fn cuts(&self) -> u64 {
        self.cuts
    }

    /// Sets the end of the log. Returns true if it changed.
    pub(crate) fn set(&mut self, end: Cursor) -> bool {
        if end == self.end {
            return false;
        }

        let index = end.index();
        if index < self.end.index() {
            self.cuts += 1;
            while self.lowest.back().is_some_and(|(_, other)| *other >= index) {
                self.lowest.pop_back();
            }
            if self.lowest.len() >= MAX_CUTS {
                self.lowest.pop_front();
            }
            self.lowest.push_back((self.cuts, index));
        }

        self.end = end;
        true
    }

    /// Returns true if a truncation after the first `cuts` removed the command at `index`.
    pub(crate) fn was_before(&self, index: Index, cuts: u64) -> bool {
        let mut since = self.lowest.iter().filter(|(number, _)| *number > cuts);
        since.any(|(_, lowest)| *lowest < index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::types::index::Term;

    fn at(term: u64, index: u64) -> Cursor {
        Cursor(Term(term), Index(index))
    }

    #[test]
    fn late_watcher_detects_a_replaced_tail() {
        let mut log = LogEndTracker::default();
        assert!(log.set(at(1, 9)) && !log.set(at(1, 9)));
        let before = (log.end().index(), log.cuts());
        // A leader's first entry is no command.
        assert!(log.set(at(2, 9)));
        assert!(!log.was_before(before.0, before.1));
        assert!(log.set(at(2, 7)) && log.set(at(3, 20)));
        assert!(log.was_before(before.0, before.1));
        assert!(!log.was_before(Index(7), before.1));
        // A waiter that starts now does not see the earlier truncation.
        assert!(!log.was_before(log.end().index(), log.cuts()));
    }

    #[test]
    fn lowest_truncation_counts_and_history_is_bounded() {
        let mut log = LogEndTracker::default();
        for low in [5, 3, 8] {
            log.set(at(1, 10));
            log.set(at(1, low));
        }
        assert_eq!(log.lowest, [(2, Index(3)), (3, Index(8))]);
        assert!(log.was_before(Index(4), 1) && !log.was_before(Index(4), 2));
        for low in 10..100 {
            log.set(at(2, low + 1));
            log.set(at(2, low));
        }
        assert_eq!(log.lowest.len(), MAX_CUTS);
        log.set(Cursor::zero());
        assert_eq!(log.lowest, [(log.cuts(), Index(0))]);
    }
}
