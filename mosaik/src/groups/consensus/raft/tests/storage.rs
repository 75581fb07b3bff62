//! Openraft's suite for storages.

use futures::future::OptionFuture;
use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};

use super::Sums;
use crate::{
    groups::{
        consensus::raft::{
            RaftLimits, disk,
            log::RaftLog,
            machine::{ApplyChannels, Machine},
            type_config::Types,
            view::AppliedPosition,
        },
        storage::tests::{new_log, read_member},
    },
    system::tasks::Tasks,
};

struct Builder {
    is_on_disk: bool,
}

/// Compares the files with the log when a case ends, since the suite reads only from memory.
struct FileCheck {
    directory: TempDir,
    log: RaftLog,
}

impl Drop for FileCheck {
    fn drop(&mut self) {
        let stored = read_member(self.directory.path());
        assert_eq!(
            stored.vote,
            self.log.vote().map(|vote| (vote.leader_id.term, vote.leader_id.voted_for))
        );
        let mut entries = self.log.read(0, u64::MAX, usize::MAX);
        // The suite purges without a snapshot, which leaves the entries on disk.
        assert!(
            Vec::from(stored.entries)
                .ends_with(&entries.iter_mut().map(disk::stored_entry).collect::<Vec<_>>())
        );
    }
}

impl StoreBuilder<Types, RaftLog, Machine, Option<FileCheck>> for Builder {
    async fn build(&self) -> Result<(Option<FileCheck>, RaftLog, Machine), StorageError<Types>> {
        let (limits, directory) = (RaftLimits::default(), tempfile::tempdir().unwrap());
        let stored = OptionFuture::from(self.is_on_disk.then(|| new_log(directory.path()))).await;
        let (log, current) =
            disk::load(stored, limits.page_bytes, watch::Sender::default()).unwrap();
        let check = self.is_on_disk.then(|| FileCheck { directory, log: log.clone() });
        let outlets = ApplyChannels {
            applied: watch::Sender::new(AppliedPosition::default()),
            snapshots: mpsc::channel(1).0,
            failed: watch::Sender::new(None),
            calls: Default::default(),
        };
        let replicated = Box::new(Sums::default());
        let machine = Machine::new(replicated, log.clone(), current, limits, Tasks::new(), outlets);
        Ok((check, log, machine))
    }
}

#[tokio::test(start_paused = true)]
async fn the_memory_store_passes_the_suite_of_openraft() {
    Suite::test_all(Builder { is_on_disk: false }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_disk_store_passes_the_suite_of_openraft() {
    Suite::test_all(Builder { is_on_disk: true }).await.unwrap();
}
