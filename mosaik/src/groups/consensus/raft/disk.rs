//! Translates between Raft's types and those of the disk store.

use bytes::Bytes;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{
    RaftServeError,
    append::{decode_payload, encode_payload},
    log::RaftLog,
    messages::{WireEntryId, WireMembership, decode, encode},
    snapshot::{LatestSnapshot, RaftSnapshot, SnapshotBody},
    type_config::{Entry, EntryData, SnapshotMeta, StoredMembership, Vote, entry_id, term_of},
};
use crate::groups::{
    storage::{EntryContent, Spool, SpoolPurpose, StoredEntry, StoredLog, StoredMember},
    types::{
        error::storage::StorageError,
        index::{Index, Term},
        log_end::LogEndTracker,
    },
};

/// The stored description of a snapshot; part of the disk format.
#[derive(Serialize, Deserialize)]
struct StoredSnapshotMeta {
    last: WireEntryId,
    membership_at: Option<WireEntryId>,
    membership: WireMembership,
    /// The index of the last command.
    index: Index,
}

/// Returns an entry for the store, and makes it share its content with that.
pub(super) fn stored_entry(entry: &mut Entry) -> StoredEntry {
    let (kind, content) = encode_payload(&entry.payload);
    let mut stored =
        StoredEntry::from((term_of(&entry.log_id).0, entry.log_id.index, kind, content));

    if let EntryPayload::Normal(logged) = &mut entry.payload {
        // A slice of an append would keep the evicted contents beside it in memory.
        if let EntryContent::Kept(bytes) = &mut stored.content {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        let appended = logged.appended.take();
        *logged = EntryData { appended, ..EntryData::of_stored(stored.content.clone()) };
    }
    stored
}

fn loaded_entry(stored: StoredEntry) -> Result<Entry, RaftServeError> {
    let payload = match stored.content {
        EntryContent::Kept(content) => decode_payload(stored.kind, content)?,
        content => EntryPayload::Normal(EntryData::of_stored(content)),
    };
    Ok(Entry { log_id: entry_id(stored.term, stored.index), payload })
}

/// Returns the number of voters in a stored member's last membership.
pub(crate) fn stored_voters(member: &StoredMember) -> usize {
    let logged = member.entries.iter().rev().find_map(|entry| match loaded_entry(entry.clone()) {
        Ok(Entry { payload: EntryPayload::Membership(membership), .. }) => Some(membership),
        _ => None,
    });

    let membership = logged.or_else(|| {
        let meta: StoredSnapshotMeta = decode(&member.snapshot.as_ref()?.meta).ok()?;
        meta.membership.try_into().ok()
    });
    membership.map_or(0, |membership| membership.voter_ids().count())
}

/// Returns the entries that a stored member's replica would apply after its snapshot.
pub(crate) fn stored_items(
    member: &StoredMember,
) -> impl DoubleEndedIterator<Item = (Term, &EntryContent)> {
    let items = member.entries.iter().filter(|entry| entry.kind == StoredEntry::ITEM);
    items.map(|entry| (Term(entry.term), &entry.content))
}

/// Returns the log and the snapshot that a member has stored, or empty ones for a member in memory.
pub(super) fn load(
    stored: Option<StoredLog>,
    page_bytes: usize,
    logged: watch::Sender<LogEndTracker>,
) -> Result<(RaftLog, LatestSnapshot), RaftServeError> {
    let mut log = RaftLog::new(page_bytes, logged);
    let latest = LatestSnapshot::default();
    let Some(StoredLog { disk, member, snapshot, .. }) = stored else { return Ok((log, latest)) };

    let mut purged = None;
    if let Some((stored, bytes)) = member.snapshot.zip(snapshot) {
        let StoredSnapshotMeta { last, membership_at, membership, index } = decode(&stored.meta)?;
        let last_membership =
            StoredMembership::new(membership_at.map(Into::into), membership.try_into()?);
        let meta = SnapshotMeta { last_log_id: Some(last.into()), last_membership };
        latest.offer(RaftSnapshot {
            meta,
            snapshot: SnapshotBody { bytes, hash: stored.hash, index },
        });
        purged = Some((last.into(), index));
    }
    let entries = member.entries.into_iter().map(loaded_entry).collect::<Result<_, _>>()?;

    // Never a committed vote: a former leader would serve reads from its stale commit index.
    let vote = member.vote.map(|(term, candidate)| Vote::new(term, candidate));
    #[cfg(any(test, feature = "faults"))]
    let vote = {
        use crate::test_hooks::faults::{Fault, is_present};
        if vote.is_some() && is_present(Fault::ForgetsVotes) { None } else { vote }
    };

    log.resume(Some(disk), vote, purged, entries, member.committed);
    Ok((log, latest))
}

pub(super) fn stored_meta(snapshot: &RaftSnapshot, last: super::type_config::EntryId) -> Bytes {
    let membership = &snapshot.meta.last_membership;
    encode(&StoredSnapshotMeta {
        last: last.into(),
        membership_at: membership.log_id().map(Into::into),
        membership: membership.membership().into(),
        index: snapshot.snapshot.index,
    })
}

impl RaftLog {
    /// Returns a spool that uses the log's disk, if it has one.
    pub(super) fn spool(&self, purpose: SpoolPurpose) -> Spool {
        Spool::new(self.disk().map(|disk| disk.store().clone()), purpose)
    }

    /// Stores a snapshot if the log is on disk, and leaves its bytes there. That also purges the log there.
    pub(super) async fn save_snapshot(
        &self,
        snapshot: &mut RaftSnapshot,
        provenance: Bytes,
    ) -> Result<(), StorageError> {
        let (Some(disk), Some(last)) = (self.disk(), snapshot.meta.last_log_id) else {
            return Ok(());
        };
        let meta = stored_meta(snapshot, last);
        let SnapshotBody { bytes, hash, .. } = &mut snapshot.snapshot;
        *bytes = Box::pin(disk.save_snapshot(last.index, meta, *hash, bytes.clone(), provenance))
            .await?;
        Ok(())
    }
}
