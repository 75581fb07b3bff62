//! Decides on which thread a query runs. A slow one must not block the tasks that keep the leader.

use std::{collections::BTreeMap, time::Duration};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use crate::{
    groups::{MemberState, member::query_gate::QueryGate},
    util::sync::Mutex,
};

/// The time from which a run counts as slow.
const SLOW: Duration = Duration::from_millis(20);
/// The number of quick runs in a row after which a slow kind counts as quick again.
const QUICK_RUNS: u32 = 100;

/// The place in which a query runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueryThread {
    /// The task of its caller.
    Task,
    Blocking,
}

/// For each kind of query that has run, the number of quick runs that it still needs.
#[derive(Default)]
pub(super) struct QueryTimes(Mutex<BTreeMap<u64, u32>>);

impl QueryTimes {
    pub(super) fn thread_for(&self, kinds: impl IntoIterator<Item = u64>) -> QueryThread {
        let needed = self.0.lock();
        let are_quick = kinds.into_iter().all(|kind| needed.get(&kind) == Some(&0));
        if are_quick { QueryThread::Task } else { QueryThread::Blocking }
    }

    pub(super) fn was_slow(&self, kind: u64) -> bool {
        self.0.lock().get(&kind).is_some_and(|runs| *runs > 0)
    }

    pub(super) fn record(&self, kind: u64, started: Instant) {
        let is_slow = started.elapsed() >= SLOW;
        let mut needed = self.0.lock();
        let runs = needed.entry(kind).or_default();
        *runs = if is_slow { QUICK_RUNS } else { runs.saturating_sub(1) };
    }
}

/// Runs queries on a blocking thread. Returns `None` if they cannot begin within `limit`, or the node has ended.
pub(super) async fn run_blocking<T: Send + 'static>(
    core: &MemberState,
    limit: Duration,
    queries: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let gate = core.service::<QueryGate>().0.clone();
    let tasks = core.tasks().clone();
    let (mut sender, result) = oneshot::channel();

    // A caller that stopped polling while it waited for the gate would hold it, and stop the applier.
    core.tasks().spawn("groups.query", async move {
        let acquired = tokio::select! {
            biased;
            () = sender.closed() => return,
            acquired = timeout(limit, gate.read_owned()) => acquired,
        };
        let Ok(guard) = acquired else { return };
        let run = move || {
            let output = queries();
            drop(guard);
            sender.send(output).ok();
        };
        tasks.blocking("groups.query", run).await;
    });
    result.await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn new_and_recently_slow_kinds_get_a_blocking_thread() {
        let times = QueryTimes::default();
        times.record(1, Instant::now());
        assert_eq!(times.thread_for([1]), QueryThread::Task);
        assert_eq!(times.thread_for([1, 2]), QueryThread::Blocking);

        times.record(1, Instant::now() - SLOW);
        for _ in 0..QUICK_RUNS {
            assert_eq!(times.thread_for([1]), QueryThread::Blocking);
            times.record(1, Instant::now());
        }
        assert_eq!(times.thread_for([1]), QueryThread::Task);
    }
}
