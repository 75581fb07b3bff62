//! Writes changes to the write-ahead log, and frees its old segments. All its methods block.

use std::{
    mem,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::BytesMut;

use super::{
    StorageError,
    change::{MemberSlot, StoredChange, StoredMembers},
    names::StoredNames,
    refusal, snapshots,
    wal::{SEGMENT_BYTES, Wal},
};
use crate::{
    id::{GroupId, PeerId},
    schema,
    util::sync::Mutex,
};

pub(super) type GroupChange = (GroupId, StoredChange);

/// The members as they are on disk: a change shows here only once it is synced.
pub(super) type DurableMembers = Arc<Mutex<StoredMembers>>;

#[derive(Debug)]
pub(super) struct DiskWriter {
    wal: Wal,
    folder: PathBuf,
    pub(super) members: DurableMembers,
    pub(super) names: StoredNames,
    /// The files that can be deleted.
    garbage: Vec<PathBuf>,
    /// After a rewrite has failed, the size of the log at which the next is tried.
    retry_at: u64,
}

impl DiskWriter {
    pub(super) fn open(folder: &Path, owner: PeerId) -> Result<Self, StorageError> {
        let (wal, batches) = Wal::open(folder, owner, decode_batch)?;
        let members = replay(batches);
        let (names, unused_names) = StoredNames::read(folder, &members)?;
        let garbage = [
            unused_names,
            wal.leftovers()?,
            snapshots::leftovers(folder, &members)?,
            refusal::leftovers(folder, &members)?,
        ]
        .concat();
        let members = Arc::new(Mutex::new(members));
        Ok(Self { wal, folder: folder.to_owned(), members, names, garbage, retry_at: 0 })
    }

    /// Stores all changes with one fsync and empties the list, or stores none.
    pub(super) fn commit(&mut self, changes: &mut Vec<GroupChange>) -> Result<(), StorageError> {
        let mut batch = BytesMut::new();
        for change in changes.iter() {
            schema::encode_into(change, &mut batch).expect("a change is plain data");
        }
        let position = self.wal.append(&batch)?;
        let mut members = self.members.lock();
        for (group, change) in changes.drain(..) {
            let replaced = members.apply(position, group, change);
            self.garbage.extend(replaced.map(|snapshot| snapshot.path(&self.folder)));
        }
        Ok(())
    }

    /// Purges the segments that no member needs. While more than half of the log is obsolete, first
    /// rewrites members that begin in the oldest segment. A failure only delays the purge.
    pub(super) fn compact(&mut self) {
        let Some(oldest_end) = self.wal.oldest_end() else { return };
        let mut rewrites = self.rewrites(oldest_end);
        if !rewrites.is_empty() {
            let rewritten = self.commit(&mut rewrites);
            self.retry_at = rewritten.map_or(self.wal.size() + SEGMENT_BYTES, |()| 0);
        }
        let needed = self.members.lock().0.values().map(|slot| slot.base).min();
        match self.wal.purge(needed.unwrap_or(u64::MAX)) {
            Ok(segments) => self.garbage.extend(segments),
            Err(error) => tracing::debug!(%error, "cannot purge the write-ahead log"),
        }
    }

    /// Returns about a segment's worth of members, since all groups wait while they are written.
    fn rewrites(&self, oldest_end: u64) -> Vec<GroupChange> {
        let members = self.members.lock();
        let live: u64 = members.0.values().map(MemberSlot::size).sum();
        if self.wal.size() < self.retry_at.max(2 * (live + SEGMENT_BYTES)) {
            return Vec::new();
        }
        let (mut rewrites, mut bytes) = (Vec::new(), 0);
        for (group, slot) in &members.0 {
            if slot.base < oldest_end && bytes < SEGMENT_BYTES {
                bytes += slot.size();
                rewrites.push((*group, StoredChange::Member(Box::new(slot.member.clone()))));
            }
        }
        rewrites
    }

    pub(super) fn take_garbage(&mut self) -> Vec<PathBuf> {
        mem::take(&mut self.garbage)
    }
}

pub(super) fn decode_batch(mut batch: &[u8]) -> Option<Vec<GroupChange>> {
    let mut changes = Vec::new();
    while !batch.is_empty() {
        let (change, rest) = schema::take(batch).ok()?;
        changes.push(change);
        batch = rest;
    }
    changes.shrink_to_fit();
    Some(changes)
}

/// Applies batches, each at its position.
pub(super) fn replay(batches: Vec<(u64, Vec<GroupChange>)>) -> StoredMembers {
    let mut members = StoredMembers::default();
    for (position, changes) in batches {
        for (group, change) in changes {
            members.apply(position, group, change);
        }
    }
    members
}
