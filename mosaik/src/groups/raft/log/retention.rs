//! The retention of log entries that a snapshot covers.

use std::sync::atomic::Ordering;

use super::{RaftLog, RaftLogState, Slot};
use crate::groups::raft::{limits::RaftLimits, type_config::EntryId};

impl RaftLog {
    /// Returns the last index to purge so that the remaining entries up to and including `end` take
    /// at most `keep_bytes`, or `None` if they already do.
    pub(in crate::groups::raft) fn surplus(&self, end: u64, keep_bytes: usize) -> Option<u64> {
        let inner = self.lock();
        let kept = inner.offset(end)?;
        let mut sum = 0;
        let first_kept = inner.entries.iter().take(kept + 1).rposition(|slot| {
            sum += slot.size();
            sum > keep_bytes
        })?;
        Some(inner.entries.get(first_kept)?.entry.log_id.index)
    }

    /// Records that a snapshot allows a purge up to `upto`, once no member needs those entries. If
    /// a member still delays the previous purge, beyond the lag limits, those entries are given up
    /// and the member gets the snapshot.
    pub(in crate::groups::raft) fn expect_purge(&self, upto: u64, limits: &RaftLimits) {
        let mut inner = self.lock();
        let Some(before) = inner.due.replace(upto) else { return };
        if inner.holds_too_much(before, limits) {
            self.given_up.fetch_max(before.saturating_add(1), Ordering::Relaxed);
        }
    }

    /// Returns true if the entries after `matched` are no longer kept for a lagging member.
    pub(in crate::groups::raft) fn has_given_up(&self, matched: Option<EntryId>) -> bool {
        let next = matched.map_or(0, |id| id.index.saturating_add(1));
        next < self.given_up.load(Ordering::Relaxed)
    }
}

impl RaftLogState {
    /// Returns true if the entries up to `upto` exceed the lag limits.
    fn holds_too_much(&self, upto: u64, limits: &RaftLimits) -> bool {
        let Some(last) = self.offset(upto) else { return false };
        let bytes: usize = self.entries.range(..=last).map(Slot::size).sum();
        last >= limits.lag_entries || bytes > limits.lag_bytes
    }
}
