//! Decides on which thread a query runs. A slow one must not block the tasks that keep the leader.

use std::{any::Any, collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use crate::{groups::MemberState, util::sync::Mutex};

/// The time from which a run counts as slow.
const SLOW: Duration = Duration::from_millis(20);
/// The number of quick runs in a row after which a kind counts as quick. After as many without a
/// `BUSY_PAUSE` it is busy, and runs in the task of its caller, which saves the change of threads.
const QUICK_RUNS: u32 = 100;
/// The longest pause between the runs of a busy kind. Beside a longer one, a change of threads costs little.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// The place in which a query runs. Queries that run together take the last place that any of them needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueryThread {
    /// The task of its caller.
    Task,
    /// A blocking thread, which does not count towards the limit on slow queries.
    QuickBlocking,
    SlowBlocking,
}

/// The recent runs of one kind of query.
struct RecentRuns {
    /// The number of quick runs that it still needs after a slow one.
    needed: u32,
    /// The number of runs since its last pause.
    without_pause: u32,
    ended: Instant,
}

impl RecentRuns {
    /// Any run may be the first slow one, so only a kind that needs the speed goes without a thread.
    fn thread(&self) -> QueryThread {
        if self.needed > 0 {
            QueryThread::SlowBlocking
        } else if self.without_pause >= QUICK_RUNS && self.ended.elapsed() < BUSY_PAUSE {
            QueryThread::Task
        } else {
            QueryThread::QuickBlocking
        }
    }
}

#[derive(Default)]
pub(super) struct QueryTimes(Mutex<BTreeMap<u64, RecentRuns>>);

impl QueryTimes {
    fn thread_for(&self, kinds: impl IntoIterator<Item = u64>) -> QueryThread {
        let all = self.0.lock();
        let thread = |kind| all.get(&kind).map_or(QueryThread::SlowBlocking, RecentRuns::thread);
        kinds.into_iter().map(thread).max().unwrap_or(QueryThread::Task)
    }

    pub(super) fn was_slow(&self, kind: u64) -> bool {
        self.0.lock().get(&kind).is_some_and(|runs| runs.needed > 0)
    }

    pub(super) fn record(&self, kind: u64, started: Instant) {
        let ended = Instant::now();
        let mut all = self.0.lock();
        let new = RecentRuns { needed: 0, without_pause: 0, ended };
        let runs = all.entry(kind).or_insert(new);

        let has_paused = started - runs.ended >= BUSY_PAUSE;
        runs.without_pause = if has_paused { 1 } else { runs.without_pause.saturating_add(1) };
        runs.needed =
            if ended - started >= SLOW { QUICK_RUNS } else { runs.needed.saturating_sub(1) };
        runs.ended = ended;
    }
}

pub(super) fn choose_thread(
    core: &MemberState,
    kinds: impl IntoIterator<Item = u64>,
) -> QueryThread {
    match core.service::<QueryTimes>().thread_for(kinds) {
        // A query takes no simulated time, and a thread would make the run less repeatable.
        QueryThread::QuickBlocking if core.discovery().is_simulated() => QueryThread::Task,
        thread => thread,
    }
}

/// Runs queries on a blocking thread. Returns `None` if they cannot begin within `limit`, or the node has ended.
pub(super) async fn run_blocking<T: Send + 'static>(
    core: &Arc<MemberState>,
    thread: QueryThread,
    limit: Duration,
    queries: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let output = run_boxed(core, thread, limit, Box::new(|| Box::new(queries()))).await?;
    output.downcast().ok().map(|output| *output)
}

/// The part of [`run_blocking`] that is compiled once for all state machines.
async fn run_boxed(
    core: &Arc<MemberState>,
    thread: QueryThread,
    limit: Duration,
    queries: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
) -> Option<Box<dyn Any + Send>> {
    let member = core.clone();
    let (mut sender, result) = oneshot::channel();

    // A caller that stopped polling while it waited for the gate would hold it, and stop the applier.
    core.tasks().spawn("groups.query", async move {
        let entering = member.query_gate().enter(thread == QueryThread::SlowBlocking);
        let entered = tokio::select! {
            biased;
            () = sender.closed() => return,
            entered = timeout(limit, entering) => entered,
        };
        let Ok(guard) = entered else { return };

        let run = move || {
            let output = queries();
            drop(guard);
            sender.send(output).ok();
        };
        member.tasks().blocking("groups.query", run).await;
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
        assert_eq!(times.thread_for([1]), QueryThread::QuickBlocking);
        assert_eq!(times.thread_for([1, 2]), QueryThread::SlowBlocking);

        times.record(1, Instant::now() - SLOW);
        for _ in 0..QUICK_RUNS {
            assert_eq!(times.thread_for([1]), QueryThread::SlowBlocking);
            times.record(1, Instant::now());
        }
        assert_eq!(times.thread_for([1]), QueryThread::Task);
    }

    #[tokio::test(start_paused = true)]
    async fn quick_kind_runs_in_its_task_only_while_it_is_busy() {
        let times = QueryTimes::default();
        for _ in 0..2 {
            for _ in 0..QUICK_RUNS {
                assert_ne!(times.thread_for([1]), QueryThread::Task);
                times.record(1, Instant::now());
            }
            assert_eq!(times.thread_for([1]), QueryThread::Task);

            tokio::time::advance(BUSY_PAUSE).await;
        }
    }
}
