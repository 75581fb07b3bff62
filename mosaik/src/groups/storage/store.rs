//! The store that all groups of a node share.

use std::{
    any::Any,
    collections::BTreeMap,
    io,
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::timeout,
};

use super::{
    StoredChange, StoredMember,
    commit::{Garbage, GroupCommit, OnDurable, RewriteStep, Submission},
    damage::{self, LOST},
    folder::{FOLDER, StoreFolder, number_of},
    monitor::DiskMonitor,
    names,
    writer::{DiskWriter, DurableMembers},
};
use crate::{
    groups::types::{encryption::Encryption, error::storage::StorageError},
    id::{GroupId, PeerId},
    system::{disk::Disk, random::Random, tasks::Tasks},
    tickets::PolicyEpochs,
    util::sync::Mutex,
};

/// The most bytes of log entries that wait for the disk. Further appends wait in their groups.
pub(super) const QUEUED_BYTES: u32 = 64 << 20;
/// The time for which a node that ends waits for its last writes, after its members have stopped or
/// counted the disk as hung. It then abandons them.
const LAST_WRITES: Duration = Duration::from_secs(10);

/// Holds the lock of the data directory until it is dropped.
pub(crate) type DirectoryLock = dyn Any + Send + Sync;

/// The members that this node keeps on disk. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct DiskStore {
    pub(super) folder: StoreFolder,
    members: DurableMembers,
    /// The names of the stored groups, by their numbers.
    pub(super) names: Arc<Mutex<BTreeMap<u64, String>>>,
    /// The damage by which groups have lost their logs, by their numbers.
    losses: Arc<Mutex<BTreeMap<u64, StorageError>>>,
    queue: mpsc::UnboundedSender<Submission>,
    pub(super) rewrites: mpsc::Sender<RewriteStep>,
    pub(super) garbage: Arc<Garbage>,
    /// Has a permit for each byte of `QUEUED_BYTES`.
    pub(super) capacity: Arc<Semaphore>,
    monitor: DiskMonitor,
    lock: Weak<DirectoryLock>,
    pub(super) random: Random,
    /// Counts the work on the disk apart from the node's tasks, since it may never end.
    pub(super) disk_tasks: Tasks,
}

impl DiskStore {
    /// Reads the store in a data directory; its folder is created by the first write. `lock` is
    /// held until `tasks` are cancelled or the store is dropped, and the last write has ended.
    pub(crate) async fn open(
        disk: Disk,
        data_dir: &Path,
        lock: Arc<DirectoryLock>,
        owner: PeerId,
        encryption: Encryption,
        random: Random,
        tasks: Tasks,
    ) -> Result<Self, StorageError> {
        let folder = StoreFolder::new(disk, &data_dir.join(FOLDER), encryption);
        let disk_tasks = Tasks::new();
        let read = folder.clone();
        let opened = folder.disk.run(&disk_tasks, async move {
            let writer = DiskWriter::open(read.clone(), owner).await?;
            let names = names::read(&read, &writer.members.lock());
            Ok((writer, names, damage::read_losses(&read)?))
        });
        let interrupted = || Err(StorageError::interrupted(&folder.path));
        let (writer, names, losses) = opened.await.unwrap_or_else(interrupted)?;

        let (queue, submissions) = mpsc::unbounded_channel();
        let (rewrites, steps) = mpsc::channel(1);
        let store = Self {
            folder: folder.clone(),
            members: writer.members.clone(),
            names: Arc::new(Mutex::new(names)),
            losses: Arc::new(Mutex::new(losses)),
            queue,
            rewrites,
            garbage: Arc::default(),
            capacity: Arc::new(Semaphore::new(QUEUED_BYTES as usize)),
            monitor: DiskMonitor::default(),
            lock: Arc::downgrade(&lock),
            random,
            disk_tasks: disk_tasks.clone(),
        };

        let commit = GroupCommit::new(writer, store.monitor.clone(), store.garbage.clone(), lock);
        let commit = commit.run(submissions, steps, folder, disk_tasks.clone());
        let token = tasks.token().clone();
        tasks.spawn_uncancelled("groups.disk", async move {
            token.run_until_cancelled(Box::pin(commit)).await;
            disk_tasks.cancel();
            if timeout(LAST_WRITES, disk_tasks.ended()).await.is_err() {
                tracing::warn!("the node ends while its disk hangs in a write; check that disk. No acknowledged write is lost");
            }
        });
        Ok(store)
    }

    pub(crate) fn epochs(&self) -> &PolicyEpochs {
        &self.folder.encryption.epochs
    }

    /// Reads a member as it is on disk, if the group has one. The writer waits meanwhile.
    pub(crate) fn read<R>(
        &self,
        group: &GroupId,
        read: impl FnOnce(&StoredMember) -> R,
    ) -> Option<R> {
        self.members.lock().0.get(group).map(|slot| read(&slot.member))
    }

    /// Returns the groups that have a member on disk, whose log may be empty.
    pub(super) fn members(&self) -> Vec<GroupId> {
        self.members.lock().0.keys().copied().collect()
    }

    /// Returns the groups that have a log on disk.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        let members = self.members.lock();
        let with_log = members.0.iter().filter(|(_, slot)| slot.member.last_index().is_some());
        with_log.map(|(group, _)| *group).collect()
    }

    /// Returns the damage by which a group has lost its log, until [`Self::forget_loss`].
    pub(crate) fn loss_of(&self, group: &GroupId) -> Option<StorageError> {
        self.losses.lock().get(&number_of(group)).cloned()
    }

    /// Lets this node found the group again. If the disk refuses, that lasts until the next start.
    pub(crate) async fn forget_loss(&self, group: &GroupId) {
        let number = number_of(group);
        if self.losses.lock().remove(&number).is_some() {
            let removed = self.write_file(0, move |folder| async move {
                let path = folder.file(number, LOST);
                folder.disk.remove(&path).map_err(StorageError::io(&path))?;
                folder.sync().await
            });
            let _ = removed.await;
        }
    }

    /// Queues changes. They are stored together, and after all that were queued before.
    pub(super) fn submit(&self, group: GroupId, changes: Vec<StoredChange>, on_durable: OnDurable) {
        let changes = changes.into_iter().map(|change| (group, change)).collect();
        // Fails only when the node stops.
        let _ = self.queue.send((changes, on_durable));
    }

    /// Stores changes, and waits while the disk refuses them. Returns `None` if the node stops.
    pub(crate) async fn write(&self, group: GroupId, changes: Vec<StoredChange>) -> Option<()> {
        let (durable, on_durable) = notification();
        self.submit(group, changes, on_durable);
        durable.await.ok()
    }

    /// Waits until a write fails, or takes `limit` longer than on a slow disk. Cancel safe.
    pub(crate) async fn failed(&self, limit: Duration) -> StorageError {
        self.monitor.failed(limit).await.unwrap_or_else(|| {
            let reason = format!("a write has not ended within {limit:.1?}");
            StorageError::io(&self.folder.path)(io::Error::new(io::ErrorKind::TimedOut, reason))
        })
    }

    /// Waits until all queued changes are stored, and no write is overdue. Returns `None` if the node
    /// stops.
    pub(crate) async fn recovered(&self) -> Option<()> {
        self.write(GroupId::zero(), Vec::new()).await?;
        self.monitor.recovered().await;
        Some(())
    }

    /// Runs work on the store's folder, which stays locked until the work has ended.
    pub(super) async fn in_folder<T: Send + 'static, Work>(
        &self,
        work: impl FnOnce(StoreFolder) -> Work,
    ) -> Result<T, StorageError>
    where
        Work: Future<Output = Result<T, StorageError>> + Send + 'static,
    {
        let lock = self.lock.upgrade().ok_or_else(|| self.interrupted())?;
        let work = work(self.folder.clone());
        let done = self.folder.disk.run(&self.disk_tasks, async move {
            let _lock = lock;
            work.await
        });
        done.await.ok_or_else(|| self.interrupted())?
    }

    /// Like [`Self::in_folder`], for a write of this many bytes, which is timed.
    pub(super) async fn write_file<T: Send + 'static, Work>(
        &self,
        bytes: usize,
        work: impl FnOnce(StoreFolder) -> Work,
    ) -> Result<T, StorageError>
    where
        Work: Future<Output = Result<T, StorageError>> + Send + 'static,
    {
        self.monitor.time_file(bytes as u64, Box::pin(self.in_folder(work))).await
    }

    /// Returns the error for work that ends because the node or the member stops.
    pub(super) fn interrupted(&self) -> StorageError {
        StorageError::interrupted(&self.folder.path)
    }
}

/// Returns a callback, and the channel that it completes.
pub(super) fn notification() -> (oneshot::Receiver<()>, OnDurable) {
    let (sender, receiver) = oneshot::channel();
    // The caller may have stopped waiting.
    (receiver, Box::new(move || sender.send(()).unwrap_or(())))
}
