//! The task that commits as one batch all changes that were queued during the previous fsync.

use std::{any::Any, path::PathBuf, sync::Arc, time::Duration};

use tokio::{sync::mpsc, time::sleep};

use super::{
    change::{GroupChange, size_of_all},
    folder::StoreFolder,
    monitor::DiskMonitor,
    writer::DiskWriter,
};
use crate::{
    groups::types::error::storage::StorageError,
    system::{disk::Disk, tasks::Tasks},
};

#[cfg(any(test, feature = "faults"))]
use crate::test_hooks::faults::{Fault, is_present};

/// The pause before a failed write is tried again.
const RETRY: Duration = Duration::from_millis(250);

/// Runs once changes are synced.
pub(super) type OnDurable = Box<dyn FnOnce() + Send>;
pub(super) type Submission = (Vec<GroupChange>, OnDurable);

pub(super) struct GroupCommit {
    writer: DiskWriter,
    changes: Vec<GroupChange>,
    callbacks: Vec<OnDurable>,
    monitor: DiskMonitor,
    /// The lock of the data directory, which a write holds until it has ended.
    _lock: Arc<dyn Any + Send + Sync>,
}

impl GroupCommit {
    pub(super) fn new(
        writer: DiskWriter,
        monitor: DiskMonitor,
        lock: Arc<dyn Any + Send + Sync>,
    ) -> Self {
        Self { writer, changes: Vec::new(), callbacks: Vec::new(), monitor, _lock: lock }
    }

    pub(super) async fn run(
        mut self,
        mut queue: mpsc::UnboundedReceiver<Submission>,
        folder: StoreFolder,
        tasks: Tasks,
    ) {
        let monitor = self.monitor.clone();
        let mut submissions = Vec::new();
        while queue.recv_many(&mut submissions, usize::MAX).await > 0 {
            for (changes, callback) in submissions.drain(..) {
                self.changes.extend(changes);
                self.callbacks.push(callback);
            }
            while !self.changes.is_empty() {
                let bytes = size_of_all(&self.changes);
                let attempt = folder.disk.run(&tasks, async move {
                    self.commit().await;
                    self
                });
                let Some(this) = monitor.time(bytes, attempt).await else {
                    // Unless the node stops, the writer has panicked, and the members must not wait for it.
                    return monitor.set_error(Some(StorageError::interrupted(&folder.path)));
                };
                self = this;
                delete(&folder.disk, &tasks, self.writer.take_garbage());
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
            let is_append = |it: &GroupChange| matches!(it.1, super::StoredChange::Append(_));
            if self.changes.iter().any(is_append) {
                self.acknowledge();
            }
        }
        let committed = self.writer.commit(&mut self.changes).await;
        self.monitor.set_error(committed.err());
        if self.changes.is_empty() {
            self.acknowledge();
            self.writer.compact(&self.monitor).await;
        }
    }

    fn acknowledge(&mut self) {
        self.callbacks.drain(..).for_each(|on_durable| on_durable());
    }
}

/// Deletes files in the background, since that is slow for large ones. The next start deletes those
/// that remain.
fn delete(disk: &Disk, tasks: &Tasks, files: Vec<PathBuf>) {
    if !files.is_empty() {
        let (disk, runner, spawned) = (disk.clone(), disk.clone(), tasks.clone());
        let delete = async move { files.iter().for_each(|file| _ = disk.remove(file)) };
        tasks.spawn("groups.disk", async move { _ = runner.run(&spawned, delete).await });
    }
}
