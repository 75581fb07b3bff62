//! Writes changes to the write-ahead log, and frees its old segments. It runs in [`Disk::run`].
//!
//! [`Disk::run`]: crate::system::disk::Disk::run

use std::{
    mem,
    path::PathBuf,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use super::{
    change::{
        GroupChange, MemberSlot, StoredChange, StoredMembers, empty_change, encode_batch,
        size_of_all,
    },
    content::ContentCache,
    damage,
    folder::StoreFolder,
    monitor::DiskMonitor,
    names, refusal, snapshots,
    wal::{Wal, WalContent},
};
use crate::{groups::types::error::storage::StorageError, id::PeerId, util::sync::Mutex};

/// The size of the cache of log entries, in segments: 16 MiB. It holds the entries that a follower with a
/// short delay needs.
const CACHED_SEGMENTS: usize = 2;

/// The members as they are on disk: a change shows here only once it is synced.
pub(super) type DurableMembers = Arc<Mutex<StoredMembers>>;

#[derive(Debug)]
pub(super) struct DiskWriter {
    wal: Wal,
    cache: ContentCache,
    folder: StoreFolder,
    pub(super) members: DurableMembers,
    /// The unused files that an earlier process has left. The changes that freed them may not be on
    /// disk before the first commit.
    pub(super) leftovers: Vec<PathBuf>,
    /// The files that can be deleted.
    garbage: Vec<PathBuf>,
    /// After a rewrite has failed, the size of the log at which the next is tried.
    retry_at: u64,
    /// The position before which the log has damage, or 0.
    damage_end: u64,
    /// The size of the log at which the next warning of a member that holds it back is due.
    warn_at: u64,
}

impl DiskWriter {
    /// Reads the store. One that is damaged is set aside, and begins empty.
    pub(super) async fn open(folder: StoreFolder, owner: PeerId) -> Result<Self, StorageError> {
        damage::finish_setting_aside(&folder).await?;
        let mut content = WalContent::read(&folder)?;
        if let Some(head) = content.head {
            folder.encryption.check_key(&folder.path, head.fingerprint())?;
            if head.owner != owner {
                let path = folder.path.to_path_buf();
                return Err(StorageError::OtherNode { path, owner: head.owner });
            }
        }
        for (policy, epoch) in &content.epochs {
            folder.encryption.epochs.raise(policy, *epoch);
        }

        if !content.damage.is_empty() {
            damage::set_aside(&folder, mem::take(&mut content)).await?;
        } else if let Some(StorageError::Damaged { path, reason }) = &content.head_defect {
            tracing::warn!(path = %path.display(), reason, "a copy of the log's head is damaged, and is written again; check that disk. No acknowledged write is lost");
        }

        let members = StoredMembers::replay(mem::take(&mut content.batches));
        let wal = Wal::new(folder.clone(), owner, content);
        let leftovers = [
            wal.leftovers()?,
            names::leftovers(&folder, &members)?,
            super::formats::leftovers(&folder, &members)?,
            snapshots::leftovers(&folder, &members)?,
            refusal::leftovers(&folder, &members)?,
            super::results::leftovers(&folder, &members)?,
        ]
        .concat();

        let members = Arc::new(Mutex::new(members));
        let cache = ContentCache::new(CACHED_SEGMENTS * wal.segment_bytes() as usize);
        Ok(Self {
            wal,
            cache,
            folder,
            members,
            leftovers,
            garbage: Vec::new(),
            retry_at: 0,
            damage_end: 0,
            warn_at: 0,
        })
    }

    /// Stores all changes with one fsync and empties the list, or stores none.
    pub(super) async fn commit(
        &mut self,
        changes: &mut Vec<GroupChange>,
    ) -> Result<(), StorageError> {
        let (batch, contents) = encode_batch(changes)?;
        let position = self.wal.append(batch, &contents).await?;
        self.cache.add(changes.iter().flat_map(|(_, change)| change.added_contents()));

        self.garbage.append(&mut self.leftovers);
        let mut members = self.members.lock();
        for (group, change) in changes.drain(..) {
            if let Some(replaced) = members.apply(position, group, change) {
                self.garbage
                    .extend([replaced.path(&self.folder), replaced.provenance_path(&self.folder)]);
            }
        }
        Ok(())
    }

    /// Takes one step towards a shorter log: rewrites some members, and purges the segments that none needs.
    /// Returns true if the next step is not to wait for a commit. A failure only delays the purge.
    pub(super) async fn compact(&mut self, monitor: &DiskMonitor) -> bool {
        if self.folder.has_log_damage.swap(false, Relaxed) {
            self.damage_end = self.wal.seal();
        }
        if self.wal.oldest_end().is_none() && self.damage_end == 0 {
            return false;
        }

        let has_advanced = match self.end_to_rewrite() {
            Some(end) => self.rewrite_readable(end, monitor).await,
            None => false,
        };

        let needed = self.members.lock().0.values().map(|slot| slot.base).min();
        if needed.is_none_or(|needed| needed >= self.damage_end) {
            self.damage_end = 0;
        }
        match self.wal.purge(needed.unwrap_or(u64::MAX)).await {
            Ok(segments) => self.garbage.extend(segments),
            Err(error) => tracing::debug!(%error, "cannot purge the write-ahead log"),
        }
        has_advanced && self.damage_end > 0
    }

    /// Returns the position before which members are to be rewritten now. That is the end of the oldest segment
    /// while the log is mostly obsolete. After damage it is the end of all, since the next start would set all
    /// groups aside for a damaged segment.
    fn end_to_rewrite(&self) -> Option<u64> {
        let obsolete_end = self.wal.oldest_end().filter(|_| self.is_mostly_obsolete());
        let end = obsolete_end.unwrap_or(0).max(self.damage_end);
        (end > 0 && self.wal.size() >= self.retry_at).then_some(end)
    }

    fn is_mostly_obsolete(&self) -> bool {
        let live: u64 = self.members.lock().0.values().map(MemberSlot::size).sum();
        self.wal.size() >= 2 * (live + self.wal.segment_bytes())
    }

    /// Rewrites some members that begin before `end`. Returns true if fewer are left to try.
    async fn rewrite_readable(&mut self, end: u64, monitor: &DiskMonitor) -> bool {
        let mut rewrites = self.rewrites(end, MemberSlot::is_readable);
        if rewrites.is_empty() {
            self.warn_of_damaged_member();
            return false;
        }

        let _load = monitor.count(size_of_all(&rewrites));
        let committed = self.commit(&mut rewrites).await;
        // The next attempt leaves a damaged member out.
        let has_advanced = matches!(committed, Ok(()) | Err(StorageError::Damaged { .. }));
        self.retry_at = if has_advanced { 0 } else { self.wal.size() + self.wal.segment_bytes() };
        has_advanced
    }

    /// A running member replaces its damaged entries, but one that is not opened keeps them.
    fn warn_of_damaged_member(&mut self) {
        if self.wal.size() < self.warn_at || !self.is_mostly_obsolete() {
            return;
        }
        self.warn_at = self.wal.size() + self.wal.segment_bytes();

        for (group, _) in self.members.lock().0.iter().filter(|(_, slot)| !slot.is_readable()) {
            tracing::warn!(group = %group.fmt_short(), "the node's log keeps growing, because entries of this group are damaged; \
                open the group, or restart the node, which then rejoins all its groups");
        }
    }

    /// Takes one step towards giving up the log before `position`, which is its present end at the first.
    /// Returns the position for the next step, or `None` after the last.
    pub(super) async fn rewrite(
        &mut self,
        position: Option<u64>,
        monitor: &DiskMonitor,
    ) -> Result<Option<u64>, StorageError> {
        let position = position.unwrap_or_else(|| self.wal.seal());
        let mut rewrites = self.rewrites(position, |_| true);
        let is_last = rewrites.is_empty();
        // A purge needs a later segment that is open, even if no member is left.
        rewrites.push(empty_change());
        let _load = monitor.count(size_of_all(&rewrites));
        self.commit(&mut rewrites).await?;

        if is_last {
            self.garbage.extend(
                self.wal.purge(position).await.map_err(StorageError::io(&self.folder.path))?,
            );
        }
        Ok((!is_last).then_some(position))
    }

    /// Returns about a segment's worth of members, since all groups wait while they are written.
    fn rewrites(&self, end: u64, is_wanted: fn(&MemberSlot) -> bool) -> Vec<GroupChange> {
        let members = self.members.lock();
        let segment_bytes = self.wal.segment_bytes();

        let mut rewrites = Vec::new();
        let mut bytes = 0;
        for (group, slot) in &members.0 {
            if slot.base < end && bytes < segment_bytes && is_wanted(slot) {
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
