//! Openraft's suite for storages.

use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use tokio::sync::{mpsc, watch};

use super::Sums;
use crate::{
    groups::raft::{
        RaftLimits,
        log::RaftLog,
        machine::{ApplyChannels, Machine},
        snapshot::LatestSnapshot,
        type_config::Types,
        view::AppliedPosition,
    },
    tasks::Tasks,
};

struct Builder;

impl StoreBuilder<Types, RaftLog, Machine, ()> for Builder {
    async fn build(&self) -> Result<((), RaftLog, Machine), StorageError<Types>> {
        let limits = RaftLimits::default();
        let log = RaftLog::new(limits.page_bytes, watch::Sender::default());
        let outlets = ApplyChannels {
            applied: watch::Sender::new(AppliedPosition::default()),
            drafts: mpsc::channel(1).0,
            failed: watch::Sender::new(None),
        };
        let replicated = Box::new(Sums::default());
        let (current, tasks) = (LatestSnapshot::default(), Tasks::new());
        let machine = Machine::new(replicated, log.clone(), current, limits, tasks, outlets);
        Ok(((), log, machine))
    }
}

#[tokio::test(start_paused = true)]
async fn the_memory_store_passes_the_suite_of_openraft() {
    Suite::test_all(Builder).await.unwrap();
}
