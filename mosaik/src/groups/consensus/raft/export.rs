//! Hands the applied log and the latest snapshot to nodes outside of Raft.

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::{
    RaftNode,
    type_config::{Entry, term_of},
};
use crate::{
    groups::{replica::state::LogPayload, types::index::Term},
    util::rope::Rope,
};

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
    pub(crate) bytes: Rope,
    pub(crate) hash: [u8; 32],
    /// The Raft index of the entry after it.
    pub(crate) next: u64,
}

impl RaftNode {
    /// Returns up to `max_bytes` of the applied entries from index `first` on, or `None` if that one
    /// is purged. A larger entry is returned alone.
    pub(crate) fn applied_page(&self, first: u64, max_bytes: usize) -> Option<LogPage> {
        let end = self.applied().entry.map_or(0, |last| last + 1);
        let entries = self.log().read(first, end, max_bytes);
        if first < end && entries.first()?.log_id.index != first {
            return None;
        }
        let next = first + entries.len() as u64;
        let payload = |entry: Entry| match entry.payload {
            EntryPayload::Normal(data) => Some((term_of(&entry.log_id), data.item)),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        let payloads = entries.into_iter().filter_map(payload).collect();
        Some(LogPage { payloads, next, is_last: next >= end })
    }

    /// Returns the latest snapshot. It is empty if none has been made, and the log is whole.
    pub(crate) fn export_snapshot(&self) -> ExportedSnapshot {
        self.latest_snapshot().get().map_or_else(ExportedSnapshot::default, |latest| {
            let next = latest.meta.last_log_id.map_or(0, |last| last.index + 1);
            ExportedSnapshot { bytes: latest.snapshot.bytes, hash: latest.snapshot.hash, next }
        })
    }
}
