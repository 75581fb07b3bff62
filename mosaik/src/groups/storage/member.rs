//! One member's access to the store, from its start until it stops.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    DiskMark, DiskStore, StoredChange, StoredEntry, StoredMember,
    commit::OnDurable,
    content::{ContentReader, EvictableContent},
    store::{QUEUED_BYTES, notification},
};
use crate::{
    groups::types::{error::storage::StorageError, ids::MemberId},
    id::GroupId,
    util::{blob::Blob, sync::Mutex},
};

/// All that a Raft node on disk starts from.
pub(crate) struct StoredLog {
    pub(crate) disk: Arc<MemberDisk>,
    pub(crate) member: StoredMember,
    /// The verified content of the member's snapshot file.
    pub(crate) snapshot: Option<Blob>,
    /// The encoded provenance of that snapshot; empty if it has none.
    pub(crate) provenance: Bytes,
    pub(crate) has_stopped_in_order: bool,
}

/// Writes the changes of one member.
#[derive(Debug)]
pub(crate) struct MemberDisk {
    store: DiskStore,
    group: GroupId,
    deferred: Mutex<DeferredChanges>,
    closed: CancellationToken,
    failure: ArcSwapOption<StorageError>,
}

/// Changes that are not worth an fsync of their own, and go with the next write.
#[derive(Debug, Default)]
struct DeferredChanges {
    commit: Option<StoredChange>,
    marks: BTreeMap<MemberId, DiskMark>,
}

impl DiskStore {
    /// Counts a start of the group's stored member, or of a `new` one that replaces it.
    pub(crate) async fn start(
        &self,
        group: GroupId,
        new: Option<StoredMember>,
    ) -> Result<StoredLog, StorageError> {
        let start = StoredChange::Start { nonce: u64::from_le_bytes(self.random.bytes()) };
        let new = new.map(|member| StoredChange::Member(Box::new(member)));
        let written = self.write(group, new.into_iter().chain([start]).collect()).await;
        let member = written.and_then(|()| self.read(&group, StoredMember::clone));
        let member = member.ok_or_else(|| self.interrupted())?;

        let (snapshot, provenance) = match member.snapshot.clone() {
            Some(stored) => {
                let tasks = self.disk_tasks.clone();
                self.in_folder(|folder| async move {
                    Ok((Some(stored.open(&folder, &tasks)?), stored.read_provenance(&folder)?))
                })
                .await?
            }
            None => (None, Bytes::new()),
        };
        let has_stopped_in_order =
            member.last_index().is_some() && self.take_stopped(member.id).await?;

        let disk = Arc::new(MemberDisk {
            store: self.clone(),
            group,
            deferred: Mutex::default(),
            closed: CancellationToken::new(),
            failure: ArcSwapOption::empty(),
        });
        Ok(StoredLog { disk, member, snapshot, provenance, has_stopped_in_order })
    }
}

impl MemberDisk {
    /// Reads the member as it is on disk.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&StoredMember) -> R) -> Option<R> {
        self.store.read(&self.group, read)
    }

    fn submit(&self, change: Option<StoredChange>, on_durable: OnDurable) {
        // Held until the changes are queued, so that none follows `close`.
        let mut deferred = self.deferred.lock();
        let DeferredChanges { commit, marks } = std::mem::take(&mut *deferred);
        let marks = marks.into_iter().map(|(member, mark)| StoredChange::Witness(member, mark));
        let changes: Vec<_> = marks.chain(commit).chain(change).collect();
        if !changes.is_empty() && !self.closed.is_cancelled() {
            self.store.submit(self.group, changes, on_durable);
        }
    }

    /// Stores a change, and waits until it is synced. Fails only if the member stops.
    pub(crate) async fn write(&self, change: StoredChange) -> Result<(), StorageError> {
        let (durable, on_durable) = notification();
        self.submit(Some(change), on_durable);
        let written = self.closed.run_until_cancelled(durable).await;
        written.and_then(Result::ok).ok_or_else(|| self.store.interrupted())
    }

    /// Queues log entries; waits only while the store's queue is full.
    pub(crate) async fn append(
        &self,
        entries: VecDeque<StoredEntry>,
        on_durable: impl FnOnce() + Send + 'static,
    ) {
        let change = StoredChange::Append(entries);
        let bytes = change.size().min(QUEUED_BYTES.into());
        let permits = self.store.capacity.clone().acquire_many_owned(bytes as u32);
        let permits = self.closed.run_until_cancelled(permits).await;

        let on_durable = move || {
            drop(permits);
            on_durable();
        };
        self.submit(Some(change), Box::new(on_durable));
    }

    pub(crate) fn store(&self) -> &DiskStore {
        &self.store
    }

    /// Reads contents on a thread that may block.
    pub(crate) async fn read_contents(
        &self,
        contents: Vec<Arc<EvictableContent>>,
    ) -> Result<Vec<Bytes>, StorageError> {
        let read = |_| async move {
            let mut reader = ContentReader::default();
            contents.iter().map(|content| reader.read_evictable(content)).collect()
        };
        self.store.in_folder(read).await
    }

    /// Watches the reads that find damage in the files of any member.
    pub(crate) fn damage(&self) -> watch::Receiver<()> {
        self.store.folder.damage.subscribe()
    }

    /// Stores a snapshot of the log up to `index`, unless the stored one covers as much. Returns the bytes to
    /// keep in its place.
    pub(crate) async fn save_snapshot(
        &self,
        index: u64,
        meta: Bytes,
        hash: [u8; 32],
        bytes: Blob,
        provenance: Bytes,
    ) -> Result<Blob, StorageError> {
        if self.read(StoredMember::snapshot_index).flatten() >= Some(index) {
            return Ok(bytes);
        }

        let (stored, bytes) =
            self.store.write_snapshot(index, meta, hash, bytes, provenance).await?;
        self.write(StoredChange::Snapshot(stored)).await.map(|()| bytes)
    }

    /// Records the error that stops the Raft node, of which openraft passes on only the text.
    pub(crate) fn set_failure(&self, error: StorageError) {
        self.failure.store(Some(Arc::new(error)));
    }

    pub(crate) fn failure(&self) -> Option<StorageError> {
        self.failure.load().as_deref().cloned()
    }

    /// Stores the commit index with the next write.
    pub(crate) fn defer_commit(&self, term: u64, index: u64) {
        self.deferred.lock().commit = Some(StoredChange::Commit { term, index });
    }

    /// Stores another member's mark with the next write.
    pub(crate) fn defer_mark(&self, member: MemberId, mark: DiskMark) {
        self.deferred.lock().marks.insert(member, mark);
    }

    /// Queues the deferred changes, if there are any.
    pub(crate) fn flush(&self) {
        self.submit(None, Box::new(|| {}));
    }

    /// Refuses all further changes, so that late ones cannot reach the member's successor.
    pub(crate) fn close(&self) {
        self.flush();
        let _submitting = self.deferred.lock();
        self.closed.cancel();
    }
}
