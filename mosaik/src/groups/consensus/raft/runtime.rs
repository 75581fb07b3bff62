//! Openraft's runtime: tokio's tasks and timers, with seeded random numbers.

use std::{cell::Cell, future::Future, time::Duration};

use openraft::{AsyncRuntime, Instant, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioMutex, TokioOneshot, TokioRuntime, TokioWatch};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    channel::BoxedChannel, limits::SYNC_LIMIT, log_filter::filtered, shutdown::LogSilencer,
};
use crate::system::panics::{confidential_future, is_confidential};

/// The time that openraft sleeps to batch its notifications of stored entries.
const MOMENT: Duration = Duration::from_micros(1);
/// Of this many consecutive sleeps of one `MOMENT`, a task skips all but the last.
const MOMENTS: u32 = 100;

tokio::task_local! {
    static TASK: Task;
}

/// The task-local state of an openraft task.
struct Task {
    /// The seed of the task's next random number.
    seed: Cell<u64>,
    started: TokioInstant,
    /// The number of sleeps skipped since the task last slept.
    moments: Cell<u32>,
    /// True if the task had to wait for the last message that it received.
    has_waited: Cell<bool>,
    /// Shared by all tasks of the node.
    silence: LogSilencer,
}

impl Task {
    fn new(seed: u64, silence: LogSilencer) -> Self {
        let seed = Cell::new(seed);
        let moments = Cell::new(0);
        let has_waited = Cell::new(false);
        Self { seed, started: TokioInstant::now(), moments, has_waited, silence }
    }

    /// Returns the deadline to use, skipping sleeps of one `MOMENT`. Tokio would round each up to a
    /// millisecond, which under load delays every entry. Not all are skipped, because simulated
    /// time advances only when all tasks sleep.
    fn wake_at(&self, deadline: TokioInstant) -> TokioInstant {
        let moments =
            if deadline <= TokioInstant::now() + MOMENT { self.moments.get() + 1 } else { 0 };
        self.moments.set(moments % MOMENTS);
        if self.moments.get() == 0 { deadline } else { self.started }
    }
}

/// Tokio, with election timeouts that are a function of the node's seed. A task spawned within
/// [`Self::seeded`], directly or not, derives its seed from its parent's. Any other task gets one
/// from the system.
#[derive(Debug)]
pub(super) struct Runtime(TokioRuntime);

impl Runtime {
    /// Runs `future` with a seed. `silence` applies to the tasks that it spawns.
    pub(super) async fn seeded<F: Future>(seed: u64, silence: LogSilencer, future: F) -> F::Output {
        TASK.scope(Task::new(seed, silence), filtered(Box::pin(future))).await
    }

    pub(super) fn record_receipt(has_waited: bool) {
        let _ = TASK.try_with(|task| task.has_waited.set(has_waited));
    }

    /// Returns true, once, if this task was idle until its last message. All tasks that it had woken
    /// before have then had their turn.
    pub(super) fn take_was_idle() -> bool {
        TASK.try_with(|task| task.has_waited.take()).unwrap_or(false)
    }
}

/// The running task's next seed.
fn next_seed() -> u64 {
    let next = TASK.try_with(|Task { seed, .. }| {
        // One generator yields both the task's next state and the result.
        let mut random = StdRng::seed_from_u64(seed.get());
        seed.set(random.random());
        random.random()
    });
    next.unwrap_or_else(|_| rand::rng().random())
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = StdRng;
    type Mpsc = BoxedChannel;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let silence = TASK.try_with(|task| task.silence.clone()).unwrap_or_default();
        let task = Task::new(next_seed(), silence.clone());
        // Boxed for the reasons given at `Tasks`. The group's task starts the node, and so passes its zone on.
        let future = confidential_future(is_confidential(), Box::pin(future));
        TokioRuntime::spawn(TASK.scope(task, silence.over(filtered(future))))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        let wake_at = TASK.try_with(|task| task.wake_at(deadline));
        TokioRuntime::sleep_until(wake_at.unwrap_or(deadline))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        // Openraft would warn of a vote that takes longer than an election timeout, and has no setting for
        // that. Its tasks time only requests, to each of which `network.rs` gives its own timeout.
        let extra = TASK.try_with(|_| 2 * SYNC_LIMIT).unwrap_or_default();
        TokioRuntime::timeout(duration + extra, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        StdRng::seed_from_u64(next_seed())
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
