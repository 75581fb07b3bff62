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
/// The number of quick runs in a row after which a kind counts as quick.
const QUICK_RUNS: u32 = 100;
/// The longest pause between the runs of a busy kind. Beside a longer one, a change of threads costs little.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// The place in which a query runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueryThread {
    /// The task of its caller.
    Task,
    Blocking,
}

/// The recent runs of one kind of query.
struct RecentRuns {
    /// The number of quick runs that it still needs after a slow one.
    needed: u32,
    /// The number of quick runs since its last pause.
    without_pause: u32,
    ended: Instant,
    /// True if no time has passed during the last run, as in a simulation, which a thread would disturb.
    is_clock_paused: bool,
}

impl RecentRuns {
    /// Any run may be the first slow one, so only a kind that needs the speed goes without a thread.
    fn may_run_in_task(&self) -> bool {
        let is_busy = self.without_pause >= QUICK_RUNS && self.ended.elapsed() < BUSY_PAUSE;
        self.needed == 0 && (is_busy || self.is_clock_paused)
    }
}

#[derive(Default)]
pub(super) struct QueryTimes(Mutex<BTreeMap<u64, RecentRuns>>);

impl QueryTimes {
    pub(super) fn thread_for(&self, kinds: impl IntoIterator<Item = u64>) -> QueryThread {
        let all = self.0.lock();
        let may_run_in_task = |kind| all.get(&kind).is_some_and(RecentRuns::may_run_in_task);
        if kinds.into_iter().all(may_run_in_task) {
            QueryThread::Task
        } else {
            QueryThread::Blocking
        }
    }

    pub(super) fn was_slow(&self, kind: u64) -> bool {
        self.0.lock().get(&kind).is_some_and(|runs| runs.needed > 0)
    }

    pub(super) fn record(&self, kind: u64, started: Instant) {
        let ended = Instant::now();
        let mut all = self.0.lock();
        let new = RecentRuns { needed: 0, without_pause: 0, ended, is_clock_paused: false };
        let runs = all.entry(kind).or_insert(new);

        let has_paused = started - runs.ended >= BUSY_PAUSE;
        runs.without_pause = if has_paused { 1 } else { runs.without_pause.saturating_add(1) };
        runs.needed =
            if ended - started >= SLOW { QUICK_RUNS } else { runs.needed.saturating_sub(1) };
        runs.ended = ended;
        runs.is_clock_paused = ended == started;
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

    #[tokio::test(start_paused = true)]
    async fn quick_kind_gets_a_blocking_thread_unless_it_is_busy() {
        let times = QueryTimes::default();
        for _ in 0..2 {
            for _ in 0..QUICK_RUNS {
                assert_eq!(times.thread_for([1]), QueryThread::Blocking);
                let started = Instant::now();
                tokio::time::advance(Duration::from_millis(1)).await;
                times.record(1, started);
            }
            assert_eq!(times.thread_for([1]), QueryThread::Task);

            tokio::time::advance(BUSY_PAUSE).await;
        }
    }
}
