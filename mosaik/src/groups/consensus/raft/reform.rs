//! Takes the log out of a stopped Raft node, and starts a new log from a state.

use std::collections::BTreeSet;

use super::{
    disk::stored_meta,
    log::RaftLog,
    node::RaftNode,
    snapshot::{LatestSnapshot, RaftSnapshot, SnapshotBody},
    type_config::{
        EntryId, RaftMembership, SnapshotMeta, StoredMembership, Vote, entry_id, into_item, term_of,
    },
};
use crate::{
    groups::{
        replica::state::retained::RetainedLog,
        storage::{DiskStore, StoredMember},
        types::{
            error::storage::StorageError,
            ids::MemberId,
            index::{Cursor, Term},
        },
    },
    util::{blob::Blob, rope::Rope},
};

/// The snapshot that the log of a reformed incarnation begins with. Its only voter is the founder.
pub(crate) struct InitialSnapshot {
    founder: MemberId,
    last: EntryId,
    snapshot: RaftSnapshot,
}

impl InitialSnapshot {
    /// Hashes a state whose log ended at `end`. Call it on a blocking thread.
    pub(crate) fn new(founder: MemberId, bytes: Rope, end: Cursor) -> Self {
        // Index 0 and term 0 belong to the entry that initializes a log.
        let last = entry_id(end.term().max(Term::one()).0, 1);
        let membership = RaftMembership::new_with_defaults(vec![BTreeSet::from([founder])], []);
        let last_membership = StoredMembership::new(Some(last), membership);
        let body =
            SnapshotBody { hash: bytes.hash(), bytes: Blob::Memory(bytes), index: end.index() };
        let meta = SnapshotMeta { last_log_id: Some(last), last_membership };
        Self { founder, last, snapshot: RaftSnapshot { meta, snapshot: body } }
    }

    pub(crate) fn index(&self) -> crate::groups::Index {
        self.snapshot.snapshot.index
    }

    /// Writes the snapshot's file, and adds it to a member that is not stored yet.
    pub(crate) async fn store(
        self,
        store: &DiskStore,
        member: &mut StoredMember,
    ) -> Result<(), StorageError> {
        let meta = stored_meta(&self.snapshot, self.last);
        let SnapshotBody { bytes, hash, .. } = self.snapshot.snapshot;
        let written = store.write_snapshot(self.last.index, meta, hash, bytes, Default::default());
        member.snapshot = Some(written.await?.0);
        member.vote = Some((term_of(&self.last).0, self.founder));
        member.committed = Some(self.last.index);
        Ok(())
    }

    /// Fills an empty log in memory.
    pub(super) fn load(self, log: &mut RaftLog, latest: &LatestSnapshot) {
        let vote = Vote::new(term_of(&self.last).0, self.founder);
        let purged = (self.last, self.snapshot.snapshot.index);
        log.resume(None, Some(vote), Some(purged), Vec::new(), Some(self.last.index));
        latest.offer(self.snapshot);
    }
}

impl RaftNode {
    /// Returns the log of a node that has stopped: all of it, or its committed part.
    pub(crate) async fn retain(&self, with_uncommitted: bool) -> RetainedLog {
        let snapshot = self.latest_snapshot().get();
        let after = |last: Option<EntryId>| last.map_or(0, |id| id.index + 1);
        let start = after(snapshot.as_ref().and_then(|kept| kept.meta.last_log_id));
        let end = if with_uncommitted { u64::MAX } else { after(self.log().committed_id()) };

        let entries = self.log().read(start, end, usize::MAX).into_iter().zip(start..);
        // The log has a hole if the node stopped while it installed a snapshot.
        let entries = entries.take_while(|(entry, index)| entry.log_id.index == *index);
        let loaded = self.log().load(entries.map(|(entry, _)| entry).collect()).await;

        RetainedLog {
            incarnation: self.incarnation(),
            term: self.last().term(),
            snapshot: snapshot.map(|kept| kept.snapshot.bytes),
            error: loaded.as_ref().err().map(ToString::to_string),
            entries: loaded.into_iter().flatten().filter_map(into_item).collect(),
            committed: self.log().committed().index(),
        }
    }
}
