//! The stored state of a member, and the changes to it that the write-ahead log holds.
//!
//! The encoding of these types is the disk format: changing one needs a new format version.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{
    content::{BatchContents, ContentReader, EntryContent, EvictableContent},
    history::{DiskMark, StartHistory},
};
use crate::{
    groups::{
        replica::{format::description::MachineFormat, state::LogPayload},
        types::{
            error::storage::StorageError,
            ids::{IncarnationId, MemberId},
        },
    },
    id::GroupId,
    schema::{self, varint},
};

/// An upper bound on the encoded size of an entry, without its content.
const ENTRY_OVERHEAD: u64 = 32;

/// A log entry. Its kind and content are those of an append on the wire.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
#[serde(from = "EntryFields")]
pub(crate) struct StoredEntry {
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) kind: u8,
    pub(crate) content: EntryContent,
}

/// The term, the index, the kind and the content of an entry.
type EntryFields = (u64, u64, u8, Bytes);

impl From<EntryFields> for StoredEntry {
    fn from((term, index, kind, content): EntryFields) -> Self {
        let content = match kind {
            Self::ITEM => EntryContent::of_payload(LogPayload(content)),
            _ => EntryContent::Kept(content),
        };
        Self { term, index, kind, content }
    }
}

impl StoredEntry {
    /// The kind of an entry with a [`LogPayload`].
    pub(crate) const ITEM: u8 = 1;

    pub(super) fn size(&self) -> u64 {
        ENTRY_OVERHEAD + self.content.len() as u64
    }
}

/// Describes a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredSnapshot {
    /// Shared by all clones, so that the store finds a file that no change can name any more.
    #[serde(skip)]
    pub(super) usage: Arc<()>,
    /// The number in the file's name.
    pub(super) file: u64,
    /// The index of the last log entry that the snapshot covers.
    pub(super) index: u64,
    pub(crate) hash: [u8; 32],
    /// Raft's description of the snapshot.
    pub(crate) meta: Bytes,
}

/// All that a member needs to resume, apart from its snapshot file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
pub(crate) struct StoredMember {
    pub(crate) id: MemberId,
    pub(crate) incarnation: IncarnationId,
    /// The heartbeat interval and election timeouts, if the leader's replaced the member's own.
    pub(crate) timing: Option<[Duration; 3]>,
    pub(crate) machine: MachineFormat,
    pub(crate) history: StartHistory,
    /// The latest term, and the member that has this member's vote in it.
    pub(crate) vote: Option<(u64, MemberId)>,
    /// The index of an entry that is known to be committed; later ones may be.
    pub(crate) committed: Option<u64>,
    pub(crate) snapshot: Option<StoredSnapshot>,
    /// The log after the snapshot.
    pub(crate) entries: VecDeque<StoredEntry>,
}

impl StoredMember {
    pub(crate) fn new(id: MemberId, incarnation: IncarnationId, machine: MachineFormat) -> Self {
        Self {
            id,
            incarnation,
            timing: None,
            machine,
            history: StartHistory::default(),
            vote: None,
            committed: None,
            snapshot: None,
            entries: VecDeque::new(),
        }
    }

    /// Returns the index of the last log entry, or `None` before the first.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.entries.back().map(|entry| entry.index).or(self.snapshot_index())
    }

    pub(super) fn snapshot_index(&self) -> Option<u64> {
        self.snapshot.as_ref().map(|snapshot| snapshot.index)
    }

    /// Returns the number of stored entries up to and including `index`.
    fn count_through(&self, index: Option<u64>) -> usize {
        self.entries.partition_point(|entry| Some(entry.index) <= index)
    }
}

/// A change to the stored member of one group.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq))]
pub(crate) enum StoredChange {
    /// Replaces all earlier changes: for a new member, and to free an old segment.
    Member(Box<StoredMember>),
    Remove,
    Start {
        nonce: u64,
    },
    Vote {
        term: u64,
        candidate: MemberId,
    },
    Append(VecDeque<StoredEntry>),
    TruncateAfter(Option<u64>),
    Commit {
        term: u64,
        index: u64,
    },
    /// Replaces an older snapshot, and purges the entries that the new one covers.
    Snapshot(StoredSnapshot),
    /// Another member has reported this mark.
    Witness(MemberId, DiskMark),
    Machine(MachineFormat),
    /// Stores the member under another id, in place of the one that is there.
    MoveTo(GroupId),
}

impl StoredChange {
    /// Returns about the encoded size of the change's entries.
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Append(entries) => entries.iter().map(StoredEntry::size).sum(),
            Self::Member(member) => member.entries.iter().map(StoredEntry::size).sum(),
            _ => 0,
        }
    }

    /// Returns the entries, with which the change's encoding ends.
    fn entries_mut(&mut self) -> Option<&mut VecDeque<StoredEntry>> {
        match self {
            Self::Append(entries) => Some(entries),
            Self::Member(member) => Some(&mut member.entries),
            _ => None,
        }
    }

    /// Returns the long contents that the change adds to its member.
    pub(super) fn added_contents(&self) -> impl Iterator<Item = Arc<EvictableContent>> {
        let entries = if let Self::Append(entries) = self { Some(entries) } else { None };
        entries.into_iter().flatten().filter_map(|entry| match &entry.content {
            EntryContent::Evictable(content) => Some(content.clone()),
            EntryContent::Kept(_) => None,
        })
    }
}

pub(super) type GroupChange = (GroupId, StoredChange);

/// Returns a change without effect, since no group has that id.
pub(super) fn empty_change() -> GroupChange {
    (GroupId::zero(), StoredChange::Remove)
}

/// Returns about the encoded size of the changes' entries.
pub(super) fn size_of_all(changes: &[GroupChange]) -> u64 {
    changes.iter().map(|(_, change)| change.size()).sum()
}

/// Encodes changes, and leaves them as they were. Evicted contents are read from the disk, which blocks.
pub(super) fn encode_batch(
    changes: &mut [GroupChange],
) -> Result<(BytesMut, BatchContents), StorageError> {
    let mut batch = BytesMut::new();
    let mut contents = BatchContents::default();
    let mut reader = ContentReader::default();

    for (group, change) in changes {
        let entries = change.entries_mut().map(std::mem::take);
        schema::encode_into(&(group, &*change), &mut batch).expect("a change is plain data");
        let (Some(entries), Some(place)) = (entries, change.entries_mut()) else { continue };
        *place = entries;

        // The entries replace the empty list, one by one, so that they share the reader.
        batch.truncate(batch.len() - 1);
        varint::put(&mut batch, place.len() as u64);
        for StoredEntry { term, index, kind, content } in &*place {
            let fields: EntryFields = (*term, *index, *kind, reader.read(content)?);
            schema::encode_into(&fields, &mut batch).expect("an entry is plain data");
        }
        locate_contents(place, batch.len(), &mut contents);
    }
    Ok((batch, contents))
}

pub(super) fn decode_batch(batch: &[u8]) -> Option<(Vec<GroupChange>, BatchContents)> {
    let mut changes = Vec::new();
    let mut contents = BatchContents::default();
    let mut rest = batch;
    while !rest.is_empty() {
        let mut change: GroupChange;
        (change, rest) = schema::take(rest).ok()?;
        if let Some(entries) = change.1.entries_mut() {
            locate_contents(entries, batch.len() - rest.len(), &mut contents);
        }
        changes.push(change);
    }
    changes.shrink_to_fit();
    Some((changes, contents))
}

/// Adds the evictable contents of the entries whose encoding ends at this offset.
fn locate_contents(entries: &VecDeque<StoredEntry>, mut end: usize, contents: &mut BatchContents) {
    for StoredEntry { term, index, kind, content } in entries.iter().rev() {
        let start = end - content.len();
        if let EntryContent::Evictable(content) = content {
            contents.0.push((content.clone(), start));
        }
        let numbers = [*term, *index, content.len() as u64];
        end = start - size_of_val(kind) - numbers.map(varint::len).iter().sum::<usize>();
    }
}

/// A stored member, and its share of the write-ahead log.
#[derive(Debug)]
pub(super) struct MemberSlot {
    pub(super) member: StoredMember,
    /// The position of the batch with the last [`StoredChange::Member`].
    pub(super) base: u64,
    entry_bytes: u64,
}

impl MemberSlot {
    /// Returns about the number of bytes that rewriting the member takes.
    pub(super) fn size(&self) -> u64 {
        self.entry_bytes + self.member.history.size()
    }

    /// Returns false if a read has found that the member cannot be rewritten.
    pub(super) fn is_readable(&self) -> bool {
        !self.member.entries.iter().any(|entry| entry.content.is_lost())
    }

    /// Returns the snapshot that is no longer needed, if there is one.
    fn apply(&mut self, change: StoredChange) -> Option<StoredSnapshot> {
        let Self { member, entry_bytes, .. } = self;
        match change {
            StoredChange::Member(_) | StoredChange::Remove | StoredChange::MoveTo(_) => {}
            StoredChange::Start { nonce } => member.history.start(nonce),
            StoredChange::Vote { term, candidate } => {
                member.history.count_write();
                member.vote = Some((term, candidate));
            }
            StoredChange::Append(entries) => {
                member.history.count_write();
                *entry_bytes += entries.iter().map(StoredEntry::size).sum::<u64>();
                member.entries.extend(entries);
            }
            StoredChange::TruncateAfter(index) => {
                let dropped = member.entries.drain(member.count_through(index)..);
                *entry_bytes -= dropped.map(|entry| entry.size()).sum::<u64>();
            }
            StoredChange::Commit { term, index } => {
                // The entry may be in a snapshot that is not stored yet, and the log may differ.
                let found = member.entries.binary_search_by_key(&index, |entry| entry.index);
                if found.is_ok_and(|at| member.entries[at].term == term) {
                    member.committed = member.committed.max(Some(index));
                }
            }
            StoredChange::Snapshot(snapshot) if Some(snapshot.index) <= member.snapshot_index() => {
                return Some(snapshot);
            }
            StoredChange::Snapshot(snapshot) => {
                member.history.count_write();
                let dropped = member.entries.drain(..member.count_through(Some(snapshot.index)));
                *entry_bytes -= dropped.map(|entry| entry.size()).sum::<u64>();
                member.committed = member.committed.max(Some(snapshot.index));
                return member.snapshot.replace(snapshot);
            }
            StoredChange::Witness(other, mark) => member.history.witness(other, mark),
            StoredChange::Machine(machine) => member.machine = machine,
        }
        None
    }
}

/// The result of all changes in the write-ahead log.
#[derive(Debug, Default)]
pub(super) struct StoredMembers(pub(super) BTreeMap<GroupId, MemberSlot>);

impl StoredMembers {
    /// Applies batches, each at its position.
    pub(super) fn replay(batches: Vec<(u64, Vec<GroupChange>)>) -> Self {
        let mut members = Self::default();
        for (position, changes) in batches {
            for (group, change) in changes {
                members.apply(position, group, change);
            }
        }
        members
    }

    /// Applies a change of the batch at `position`. Returns the snapshot that is no longer needed.
    pub(super) fn apply(
        &mut self,
        position: u64,
        group: GroupId,
        change: StoredChange,
    ) -> Option<StoredSnapshot> {
        match change {
            StoredChange::Member(member) => {
                let entry_bytes = member.entries.iter().map(StoredEntry::size).sum();
                let kept = member.snapshot.clone();
                let slot = MemberSlot { member: *member, base: position, entry_bytes };
                self.0.insert(group, slot)?.member.snapshot.filter(|old| Some(old) != kept.as_ref())
            }
            StoredChange::Remove => self.0.remove(&group)?.member.snapshot,
            StoredChange::MoveTo(other) => {
                let slot = self.0.remove(&group)?;
                self.0.insert(other, slot)?.member.snapshot
            }
            // Without a slot, the member's base was purged because a later one follows.
            change => self.0.get_mut(&group)?.apply(change),
        }
    }
}
