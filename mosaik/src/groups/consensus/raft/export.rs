//! Hands the applied log and the latest snapshot to nodes outside of Raft.

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::{RaftNode, type_config::into_item};
use crate::{
    groups::{
        replica::state::LogPayload,
        types::index::{Index, Term},
    },
    util::blob::Blob,
};

/// The most entries that are searched for one with a time.
const SEARCHED_ENTRIES: usize = 16;

/// Describes a replica after some entry. Members whose directories were all put back keep their
/// incarnation and may repeat a term, but not a time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LogMark {
    /// The index of its last command.
    pub(crate) index: Index,
    /// The latest time in its log.
    pub(crate) time_us: u64,
}

/// Consecutive entries that a member has applied. Those of Raft itself are left out.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LogPage {
    pub(crate) payloads: Vec<(Term, LogPayload)>,
    /// The Raft index of the entry after them.
    pub(crate) next: u64,
    /// True if the member has applied no further entry.
    pub(crate) is_last: bool,
}

/// An encoded snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExportedSnapshot {
    pub(crate) bytes: Blob,
    pub(crate) hash: [u8; 32],
    /// The Raft index of the entry after it.
    pub(crate) next: u64,
}

impl RaftNode {
    /// Returns up to `max_bytes` of the applied entries from index `first` on, or `None` if that one
    /// is purged or cannot be read. A larger entry is returned alone.
    pub(crate) async fn applied_page(&self, first: u64, max_bytes: usize) -> Option<LogPage> {
        let end = self.applied().entry.map_or(0, |last| last + 1);
        let entries = self.log().read(first, end, max_bytes);
        if first < end && entries.first()?.log_id.index != first {
            return None;
        }

        let next = first + entries.len() as u64;
        let entries = self.log().load(entries).await.ok()?;
        let payloads = entries.into_iter().filter_map(into_item).collect();
        Some(LogPage { payloads, next, is_last: next >= end })
    }

    /// Returns true if the applied entries before `next` cannot have led to a replica with this mark.
    pub(crate) fn contradicts(&self, next: u64, mark: LogMark) -> bool {
        let position = next.checked_sub(1).and_then(|last| self.log().position(last));
        if position.is_some_and(|position| position.index() != mark.index) {
            return true;
        }

        let latest = (0..next).rev().take(SEARCHED_ENTRIES).find_map(|index| self.time_at(index));
        latest > Some(mark.time_us)
    }

    /// Returns the time of the entry at `index`, if the log has the entry and that has a time.
    fn time_at(&self, index: u64) -> Option<u64> {
        match self.log().read(index, index + 1, 0).pop()?.payload {
            EntryPayload::Normal(data) => Some(data.time_us()).filter(|time| *time > 0),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        }
    }

    /// Returns the latest snapshot. It is empty if none has been made, and the log is whole.
    pub(crate) fn export_snapshot(&self) -> ExportedSnapshot {
        let Some(latest) = self.latest_snapshot().get() else { return ExportedSnapshot::default() };
        let next = latest.meta.last_log_id.map_or(0, |last| last.index + 1);
        ExportedSnapshot { bytes: latest.snapshot.bytes, hash: latest.snapshot.hash, next }
    }
}
