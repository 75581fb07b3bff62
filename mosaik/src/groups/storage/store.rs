//! The store that all groups of a node share, and the task that commits their changes together.

use std::{
    any::Any,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, mpsc, oneshot, watch},
    time::sleep,
};

use super::{
    StorageError, StoredChange, StoredMember,
    names::StoredNames,
    writer::{DiskWriter, DurableMembers, GroupChange},
};
use crate::{
    id::{GroupId, PeerId},
    system::{random::Random, tasks::Tasks},
};

/// The name of the store's folder in the data directory.
const FOLDER: &str = "groups";
/// The most bytes of log entries that wait for the disk. Further appends wait in their groups.
pub(super) const QUEUED_BYTES: u32 = 64 << 20;
/// The pause before a failed write is tried again.
const RETRY: Duration = Duration::from_millis(250);

/// Holds the lock of the data directory until it is dropped.
type DirectoryLock = dyn Any + Send + Sync;
/// Runs once changes are synced.
pub(super) type OnDurable = Box<dyn FnOnce() + Send>;
type Submission = (Vec<GroupChange>, OnDurable);

/// The members that this node keeps on disk. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct DiskStore {
    pub(super) folder: Arc<Path>,
    members: DurableMembers,
    pub(super) names: StoredNames,
    queue: mpsc::UnboundedSender<Submission>,
    /// Has a permit for each byte of `QUEUED_BYTES`.
    pub(super) capacity: Arc<Semaphore>,
    /// The error of the write that is being retried.
    failure: watch::Receiver<Option<StorageError>>,
    lock: Weak<DirectoryLock>,
    pub(super) random: Random,
    tasks: Tasks,
}

impl DiskStore {
    /// Reads the store in a data directory; its folder is created by the first write. `lock` is
    /// held until `tasks` are cancelled or the store is dropped, and the last write has ended.
    pub(crate) async fn open(
        data_dir: &Path,
        lock: Arc<DirectoryLock>,
        owner: PeerId,
        random: Random,
        tasks: Tasks,
    ) -> Result<Self, StorageError> {
        let folder: Arc<Path> = data_dir.join(FOLDER).into();
        let path = folder.clone();
        let opened = tasks.blocking("groups.disk", move || DiskWriter::open(&path, owner)).await;
        let writer = opened.ok_or_else(|| interrupted(&folder))??;
        let (queue, submissions) = mpsc::unbounded_channel();
        let (failed, failure) = watch::channel(None);
        let store = Self {
            folder,
            members: writer.members.clone(),
            names: writer.names.clone(),
            queue,
            capacity: Arc::new(Semaphore::new(QUEUED_BYTES as usize)),
            failure,
            lock: Arc::downgrade(&lock),
            random,
            tasks: tasks.clone(),
        };
        let commit =
            GroupCommit { writer, changes: Vec::new(), callbacks: Vec::new(), _lock: lock };
        store
            .tasks
            .spawn("groups.disk", commit.run(submissions, failed, store.folder.clone(), tasks));
        Ok(store)
    }

    /// Reads a member as it is on disk, if the group has one. The writer waits meanwhile.
    pub(crate) fn read<R>(
        &self,
        group: &GroupId,
        read: impl FnOnce(&StoredMember) -> R,
    ) -> Option<R> {
        self.members.lock().0.get(group).map(|slot| read(&slot.member))
    }

    /// Returns the groups that have a log on disk.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        let members = self.members.lock();
        members.0.iter().filter(|it| it.1.member.last_index().is_some()).map(|it| *it.0).collect()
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

    /// Waits until a write fails. Returns `None` if the node stops. Cancel safe.
    pub(crate) async fn failed(&self) -> Option<StorageError> {
        self.failure.clone().wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Runs blocking work on the store's folder, which stays locked until the work has ended.
    pub(super) async fn in_folder<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (folder, lock) = (self.folder.clone(), self.lock.clone());
        let done =
            self.tasks.blocking("groups.disk", move || lock.upgrade().map(|_lock| work(&folder)));
        done.await.flatten().ok_or_else(|| self.interrupted())?
    }

    /// Returns the error for work that ends because the node or the member stops.
    pub(super) fn interrupted(&self) -> StorageError {
        interrupted(&self.folder)
    }
}

fn interrupted(folder: &Path) -> StorageError {
    StorageError::io(folder)(std::io::ErrorKind::Interrupted.into())
}

/// Returns a callback, and the channel that it completes.
pub(super) fn notification() -> (oneshot::Receiver<()>, OnDurable) {
    let (sender, receiver) = oneshot::channel();
    // The caller may have stopped waiting.
    (receiver, Box::new(move || sender.send(()).unwrap_or(())))
}

/// Commits as one batch all changes that were queued during the previous fsync.
struct GroupCommit {
    writer: DiskWriter,
    changes: Vec<GroupChange>,
    callbacks: Vec<OnDurable>,
    _lock: Arc<DirectoryLock>,
}

impl GroupCommit {
    async fn run(
        mut self,
        mut queue: mpsc::UnboundedReceiver<Submission>,
        failed: watch::Sender<Option<StorageError>>,
        folder: Arc<Path>,
        tasks: Tasks,
    ) {
        let mut submissions = Vec::new();
        while queue.recv_many(&mut submissions, usize::MAX).await > 0 {
            for (changes, callback) in submissions.drain(..) {
                self.changes.extend(changes);
                self.callbacks.push(callback);
            }
            loop {
                let report = failed.clone();
                // A blocking task, not a thread of its own: simulated time stands still meanwhile.
                let attempt = tasks.blocking("groups.disk", move || (self.commit(&report), self));
                let Some((is_durable, this)) = attempt.await else {
                    // Unless the node stops, the writer has panicked, and the members must not wait for it.
                    if !tasks.token().is_cancelled() {
                        failed.send_replace(Some(interrupted(&folder)));
                    }
                    return;
                };
                self = this;
                delete(&tasks, self.writer.take_garbage());
                if is_durable {
                    break;
                }
                sleep(RETRY).await;
            }
        }
    }

    fn commit(&mut self, failed: &watch::Sender<Option<StorageError>>) -> bool {
        if !self.changes.is_empty()
            && let Err(error) = self.writer.commit(&mut self.changes)
        {
            failed.send_replace(Some(error));
            return false;
        }
        failed.send_if_modified(|failure| failure.take().is_some());
        self.callbacks.drain(..).for_each(|on_durable| on_durable());
        self.writer.compact();
        true
    }
}

/// Deletes files in the background, since that is slow for large ones. The next start deletes those
/// that remain.
fn delete(tasks: &Tasks, files: Vec<PathBuf>) {
    if !files.is_empty() {
        let delete = move || files.iter().for_each(|file| drop(fs::remove_file(file)));
        let blocking = tasks.clone();
        tasks.spawn("groups.disk", async move {
            blocking.blocking("groups.disk", delete).await;
        });
    }
}
