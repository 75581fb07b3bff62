//! The task that commits as one batch all changes that were queued during the previous fsync.

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    future::ready,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::{
    change::{GroupChange, empty_change, size_of_all},
    folder::{StoreFolder, is_absent},
    monitor::DiskMonitor,
    writer::DiskWriter,
};
#[cfg(any(test, feature = "faults"))]
use crate::test_hooks::faults::{Fault, is_present};
use crate::{
    groups::types::error::storage::StorageError,
    system::{disk::Disk, tasks::Tasks},
    util::sync::Mutex,
};

/// The pause before a failed write is tried again.
const RETRY: Duration = Duration::from_millis(250);

/// Runs once changes are synced.
pub(super) type OnDurable = Box<dyn FnOnce() + Send>;
pub(super) type Submission = (Vec<GroupChange>, OnDurable);

/// The argument of [`DiskWriter::rewrite`], and the channel for its result.
pub(super) type RewriteStep = (Option<u64>, oneshot::Sender<Result<Option<u64>, StorageError>>);

pub(super) struct GroupCommit {
    writer: DiskWriter,
    changes: Vec<GroupChange>,
    callbacks: Vec<OnDurable>,
    /// True while the log has damage that further steps of its compaction remove.
    is_repairing: bool,
    monitor: DiskMonitor,
    garbage: Arc<Garbage>,
    /// The lock of the data directory, which a write holds until it has ended.
    _lock: Arc<dyn Any + Send + Sync>,
}

impl GroupCommit {
    pub(super) fn new(
        writer: DiskWriter,
        monitor: DiskMonitor,
        garbage: Arc<Garbage>,
        lock: Arc<dyn Any + Send + Sync>,
    ) -> Self {
        Self {
            writer,
            changes: Vec::new(),
            callbacks: Vec::new(),
            is_repairing: false,
            monitor,
            garbage,
            _lock: lock,
        }
    }

    pub(super) async fn run(
        mut self,
        mut queue: mpsc::UnboundedReceiver<Submission>,
        mut steps: mpsc::Receiver<RewriteStep>,
        folder: StoreFolder,
        tasks: Tasks,
    ) {
        let monitor = self.monitor.clone();
        let mut submissions = Vec::new();
        loop {
            let mut step = tokio::select! {
                biased;
                count = queue.recv_many(&mut submissions, usize::MAX) => match count {
                    0 => return,
                    _ => steps.try_recv().ok(),
                },
                Some(step) = steps.recv() => Some(step),
                // Each commit takes a step, and an idle node would have none.
                () = ready(()), if self.is_repairing => {
                    self.changes.push(empty_change());
                    None
                }
            };

            for (changes, callback) in submissions.drain(..) {
                self.changes.extend(changes);
                self.callbacks.push(callback);
            }

            while !self.changes.is_empty() || step.is_some() {
                let step = if self.changes.is_empty() { step.take() } else { None };
                let bytes = size_of_all(&self.changes);
                let attempt = folder.disk.run(&tasks, async move {
                    match step {
                        Some(step) => self.rewrite(step).await,
                        None => self.commit().await,
                    }
                    self
                });
                let Some(this) = monitor.time(bytes, attempt).await else {
                    // Unless the node stops, the writer has panicked, and the members must not wait for it.
                    return monitor.set_error(Some(StorageError::interrupted(&folder.path)));
                };

                self = this;
                self.garbage.delete_later(&folder, &tasks, self.writer.take_garbage());
                if !self.changes.is_empty() {
                    sleep(RETRY).await;
                }
            }

            self.acknowledge();
        }
    }

    /// Stores and acknowledges the changes, or keeps them for the next attempt.
    async fn commit(&mut self) {
        #[cfg(any(test, feature = "faults"))]
        if is_present(Fault::AcksBeforeSync) {
            // A member that starts reads back what it has written.
            let is_append =
                |(_, change): &GroupChange| matches!(change, super::StoredChange::Append(_));
            if self.changes.iter().any(is_append) {
                self.acknowledge();
            }
        }

        let committed = self.writer.commit(&mut self.changes).await;
        self.monitor.set_error(committed.err());
        if self.changes.is_empty() {
            self.acknowledge();
            self.is_repairing = self.writer.compact(&self.monitor).await;
        }
    }

    async fn rewrite(&mut self, (position, done): RewriteStep) {
        let outcome = self.writer.rewrite(position, &self.monitor).await;
        self.garbage.add(self.writer.take_garbage());
        // The member may have stopped.
        let _ = done.send(outcome);
    }

    fn acknowledge(&mut self) {
        self.callbacks.drain(..).for_each(|on_durable| on_durable());
    }
}

/// The files that are no longer needed, until they are deleted. The next start deletes those that remain.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    files: Mutex<BTreeSet<PathBuf>>,
    /// Those whose deletion has failed.
    stuck: Mutex<BTreeSet<PathBuf>>,
    /// The snapshots that this process has written. A member that stops may never name its last one.
    snapshots: Mutex<BTreeMap<PathBuf, Weak<()>>>,
}

impl Garbage {
    pub(super) fn add(&self, files: Vec<PathBuf>) {
        self.files.lock().extend(files);
    }

    /// Counts a snapshot as garbage once `usage` has no clone left. It blocks.
    pub(super) fn watch(&self, disk: &Disk, snapshot: PathBuf, usage: &Arc<()>) {
        let is_deleted = |path: &PathBuf| disk.open(path).is_err_and(|error| is_absent(&error));
        let mut snapshots = self.snapshots.lock();
        snapshots.retain(|path, usage| usage.strong_count() > 0 || !is_deleted(path));
        snapshots.insert(snapshot, Arc::downgrade(usage));
    }

    /// Returns the snapshots that no member and no queued change names.
    pub(super) fn unused_snapshots(&self) -> Vec<PathBuf> {
        let snapshots = self.snapshots.lock();
        snapshots
            .iter()
            .filter(|(_, usage)| usage.strong_count() == 0)
            .map(|(path, _)| path.clone())
            .collect()
    }

    /// Returns the last error. It blocks.
    pub(super) fn delete(&self, folder: &StoreFolder) -> Result<(), StorageError> {
        let files = self.files.lock().clone();
        self.delete_files(folder, files)
    }

    /// Logs the first failure of each file.
    fn delete_files(
        &self,
        folder: &StoreFolder,
        files: BTreeSet<PathBuf>,
    ) -> Result<(), StorageError> {
        let mut outcome = Ok(());
        for file in files {
            match folder.remove(&file) {
                Err(error) if !is_absent(&error) => {
                    let error = StorageError::io(&file)(error);
                    if self.stuck.lock().insert(file) {
                        tracing::warn!(%error, "a file that is no longer needed cannot be deleted, and keeps its space; \
                            check the disk and the folder's permissions. Each later deletion tries it again");
                    }
                    outcome = Err(error);
                }
                _ => {
                    self.files.lock().remove(&file);
                    self.stuck.lock().remove(&file);
                }
            }
        }
        outcome
    }

    /// Deletes files in the background, since that is slow for large ones. The stuck ones go with them.
    pub(super) fn delete_later(
        self: &Arc<Self>,
        folder: &StoreFolder,
        tasks: &Tasks,
        files: Vec<PathBuf>,
    ) {
        if files.is_empty() {
            return;
        }
        self.add(files.clone());
        let mut files = BTreeSet::from_iter(files);
        files.extend(self.stuck.lock().iter().cloned());

        let garbage = self.clone();
        let runner = folder.disk.clone();
        let folder = folder.clone();
        let spawned = tasks.clone();
        let delete = async move { garbage.delete_files(&folder, files) };
        tasks.spawn("groups.disk", async move { _ = runner.run(&spawned, delete).await });
    }
}
