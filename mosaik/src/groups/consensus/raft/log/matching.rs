//! Compares another member's entries with the local log.

use std::sync::atomic::Ordering;

use super::{RaftLog, RaftLogState};
use crate::groups::consensus::raft::type_config::{Entry, EntryId};

/// The relation of an append to the local log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::groups::consensus::raft) enum LogMatch {
    /// Its entries are already in the log, or extend it.
    Fits,
    /// It replaces entries that are not committed.
    Replaces,
    /// It follows an entry that is not in the log.
    Apart,
    /// It contradicts committed entries, which no valid leader does.
    Impossible,
}

/// The relation of one entry to the local log.
enum EntryMatch {
    Here,
    Another,
    Beyond,
    Impossible,
}

impl RaftLog {
    /// Compares `previous`, if given, and the `entries` after it with the log. Their indices must
    /// be consecutive, and their terms must not decrease.
    pub(in crate::groups::consensus::raft) fn compare(
        &self,
        previous: Option<EntryId>,
        entries: &[Entry],
    ) -> LogMatch {
        let inner = self.inner.lock();
        let fixed = inner.fixed(self.committed.load(Ordering::Relaxed));

        match previous.map(|id| inner.compare_entry(&id, fixed)) {
            None | Some(EntryMatch::Here) => {}
            Some(EntryMatch::Another | EntryMatch::Beyond) => return LogMatch::Apart,
            Some(EntryMatch::Impossible) => return LogMatch::Impossible,
        }

        for entry in entries {
            match inner.compare_entry(&entry.log_id, fixed) {
                EntryMatch::Here => {}
                EntryMatch::Beyond => return LogMatch::Fits,
                EntryMatch::Another => return LogMatch::Replaces,
                EntryMatch::Impossible => return LogMatch::Impossible,
            }
        }
        LogMatch::Fits
    }

    /// Returns the id of the entry at `index`, if the log still knows it.
    pub(in crate::groups::consensus::raft) fn id_at(&self, index: u64) -> Option<EntryId> {
        self.inner.lock().id_at(index)
    }
}

impl RaftLogState {
    pub(super) fn id_at(&self, index: u64) -> Option<EntryId> {
        if let Some(purged) = self.purged.filter(|purged| purged.index == index) {
            return Some(purged);
        }
        Some(self.entries.get(self.offset(index)?)?.entry.log_id)
    }

    /// Returns the number of entries that no leader can replace: the committed ones, and those up
    /// to the second last membership entry.
    fn fixed(&self, committed: u64) -> u64 {
        committed.max(self.memberships[1].map_or(0, |index| index + 1))
    }

    fn compare_entry(&self, id: &EntryId, fixed: u64) -> EntryMatch {
        match (self.id_at(id.index), self.purged) {
            (Some(here), _) if here == *id => EntryMatch::Here,
            (Some(_), _) if id.index >= fixed => EntryMatch::Another,
            (Some(_), _) => EntryMatch::Impossible,
            // A purged entry was committed, but its term is no longer known.
            (None, Some(purged)) if id.index < purged.index => match *id < purged {
                true => EntryMatch::Here,
                false => EntryMatch::Impossible,
            },
            (None, _) => EntryMatch::Beyond,
        }
    }
}
