//! A node's shutdown: the work that a drain waits for, and the share of each step in the time limit.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use super::Readiness;
use crate::system::tasks::Tasks;

/// The most time that is kept for notifying peers and closing connections.
const CLOSING: Duration = Duration::from_secs(1);

/// Marks a call, a job or work of the program as in progress until it is dropped.
pub(crate) type WorkGuard = TaskTrackerToken;

/// The shutdown of one node. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Shutdown(Arc<ShutdownState>);

#[derive(Debug)]
struct ShutdownState {
    limit: Duration,
    delay: Duration,
    is_announced: AtomicBool,
    started_at: OnceLock<Instant>,
    leaves_at: OnceLock<Instant>,
    started: CancellationToken,
    drained: CancellationToken,
    work: TaskTracker,
    leaving: CancellationToken,
    /// The work that is done after the drain, while the node is still in its groups.
    last_work: TaskTracker,
    readiness: Readiness,
}

impl Shutdown {
    /// Fits into the 10 s after which `docker stop` kills a process.
    pub(crate) const DEFAULT_LIMIT: Duration = Duration::from_secs(9);
    const LONGEST_LIMIT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

    pub(crate) fn new(limit: Duration, delay: Duration, readiness: &Readiness) -> Self {
        Self(Arc::new(ShutdownState {
            limit: limit.min(Self::LONGEST_LIMIT),
            delay: delay.min(Self::LONGEST_LIMIT),
            is_announced: AtomicBool::new(false),
            started_at: OnceLock::new(),
            leaves_at: OnceLock::new(),
            started: CancellationToken::new(),
            drained: CancellationToken::new(),
            work: TaskTracker::new(),
            leaving: CancellationToken::new(),
            last_work: TaskTracker::new(),
            readiness: readiness.clone(),
        }))
    }

    /// Makes the node unready, and [starts](Self::start) after the delay, in which load balancers notice that.
    pub(crate) fn announce(&self, tasks: &Tasks) {
        if self.0.delay.is_zero() {
            return self.start();
        }

        self.0.is_announced.store(true, Relaxed);
        self.0.readiness.leave();
        let shutdown = self.clone();
        tasks.spawn("shutdown.delay", async move {
            sleep(shutdown.0.delay).await;
            shutdown.start();
        });
    }

    #[cfg(all(feature = "main", unix))]
    pub(crate) fn is_announced(&self) -> bool {
        self.0.is_announced.load(Relaxed) || self.has_started()
    }

    pub(crate) fn limit(&self) -> Duration {
        self.0.limit
    }

    #[cfg(feature = "main")]
    pub(crate) fn delay(&self) -> Duration {
        self.0.delay
    }

    /// Makes the node unready, and refuses new work. The time limit counts from the first call.
    pub(crate) fn start(&self) {
        self.0.started_at.get_or_init(Instant::now);
        self.0.readiness.leave();
        self.0.work.close();
        self.0.started.cancel();
    }

    /// Begins the step after the drain, which gets a third of the limit however late it begins.
    /// Returns its end.
    pub(crate) fn start_leaving(&self) -> Instant {
        self.0.leaves_at.get_or_init(Instant::now);
        self.end()
    }

    /// Begins to leave, and waits for the guards of [`Shutdown::leaving`].
    pub(crate) async fn leave(&self) {
        self.start_leaving();
        let now = Instant::now();
        self.0.leaving.cancel();
        self.0.last_work.close();
        // A group without a quorum cannot do that work, and must not use up the time of the others.
        let _ = timeout_at(now + CLOSING.min(self.0.limit / 9), self.0.last_work.wait()).await;
    }

    /// Waits until the node begins to leave. It stays in its groups while the guard is held.
    pub(crate) fn leaving(&self) -> impl Future<Output = WorkGuard> + use<> {
        let leaving = self.0.leaving.clone();
        let work = self.last_work();
        async move {
            leaving.cancelled().await;
            work
        }
    }

    /// Returns the guard of [`Shutdown::leaving`] at once.
    pub(crate) fn last_work(&self) -> WorkGuard {
        self.0.last_work.token()
    }

    pub(crate) fn has_started(&self) -> bool {
        self.0.started_at.get().is_some()
    }

    pub(crate) async fn started(&self) {
        self.0.started.cancelled().await;
    }

    /// Counts new work as in progress, or returns `None` if the node takes no more.
    pub(crate) fn admit(&self) -> Option<WorkGuard> {
        // Counted first, so that a drain which starts now waits for it.
        let work = self.0.work.token();
        if self.has_started() {
            return None;
        }
        Some(work)
    }

    pub(crate) fn guard(&self) -> DrainGuard {
        DrainGuard { started: self.0.started.clone(), _work: self.0.work.token() }
    }

    /// Waits for the work in progress, for two thirds of the limit at most.
    pub(crate) async fn drain(&self) {
        let ShutdownState { work, drained, .. } = &*self.0;
        let share = self.drain_end() - self.start_time();
        if timeout_at(self.drain_end(), work.wait()).await.is_err() {
            tracing::warn!(
                "{} calls, jobs or drain guards have not finished within {share:.1?}, and are cut \
                 off; raise --shutdown-timeout to give them more time",
                work.len()
            );
        }
        drained.cancel();
    }

    /// Returns the time at which the work in progress is cut off.
    pub(crate) fn drain_end(&self) -> Instant {
        self.start_time() + self.0.limit * 2 / 3
    }

    /// Waits until [`Shutdown::drain`] has returned.
    pub(crate) async fn drained(&self) {
        self.0.drained.cancelled().await;
    }

    /// Returns the time by which a group or a stream that begins to leave now must be gone.
    pub(crate) fn leave_by(&self) -> Instant {
        self.end() - CLOSING.min(self.0.limit / 9)
    }

    /// Returns the end of the time limit.
    pub(crate) fn end(&self) -> Instant {
        let start = self.start_time();
        let limit = self.0.limit;
        (start + limit).max(*self.0.leaves_at.get().unwrap_or(&start) + limit / 3)
    }

    pub(crate) fn start_time(&self) -> Instant {
        self.0.started_at.get().copied().unwrap_or_else(Instant::now)
    }
}

/// Makes a draining node wait for work of the program until the guard is dropped. Returned by
/// [`Network::drain_guard`](crate::Network::drain_guard).
#[derive(Clone, Debug)]
#[must_use = "a draining node waits only as long as this is held"]
pub struct DrainGuard {
    started: CancellationToken,
    _work: WorkGuard,
}

impl DrainGuard {
    /// Waits until the node begins to shut down. Cancel safe.
    pub fn started(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.started.clone().cancelled_owned()
    }
}
