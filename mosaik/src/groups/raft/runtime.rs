//! Openraft's tasks and timers on tokio, its random numbers from a seed.

use std::{cell::Cell, fmt, future::Future, time::Duration};

use openraft::{AsyncRuntime, Instant, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioMutex, TokioOneshot, TokioRuntime, TokioWatch};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::channel::BoxedChannel;
use super::ending::Silence;

/// So long openraft waits before it tells itself what was stored, to tell more at once.
const MOMENT: Duration = Duration::from_micros(1);
/// So often in a row a task may pass over such a moment.
const MOMENTS: u32 = 100;

tokio::task_local! {
    static TASK: Task;
}

/// What is known of the running task.
struct Task {
    /// What its next random number is made of.
    seed: Cell<u64>,
    started: TokioInstant,
    /// How many moments it has passed over since it last slept.
    moments: Cell<u32>,
    /// That of its node.
    silence: Silence,
}

impl Task {
    fn new(seed: u64, silence: Silence) -> Self {
        let (seed, moments) = (Cell::new(seed), Cell::new(0));
        Self { seed, started: TokioInstant::now(), moments, silence }
    }

    /// Tokio's timers know milliseconds: a moment would be a thousand times as long, for each entry
    /// when there are many. So it is passed over; but not for ever, as in simulations time stands
    /// still until all tasks sleep.
    fn wake_at(&self, deadline: TokioInstant) -> TokioInstant {
        let moments =
            if deadline <= TokioInstant::now() + MOMENT { self.moments.get() + 1 } else { 0 };
        self.moments.set(moments % MOMENTS);
        if self.moments.get() == 0 { deadline } else { self.started }
    }
}

/// Tokio, with election times that are a function of the node's seed. A task that is started within
/// [`Runtime::seeded`], or by one that was, has a seed made of its parent's; any other has one from
/// the system.
pub(super) struct Runtime(TokioRuntime);

impl Runtime {
    /// Runs `future` with a seed. What is started within it is silent when its node ends.
    pub(super) async fn seeded<F: Future>(seed: u64, silence: Silence, future: F) -> F::Output {
        TASK.scope(Task::new(seed, silence), future).await
    }
}

/// The running task's next seed.
fn next_seed() -> u64 {
    let next = TASK.try_with(|Task { seed, .. }| {
        // A number and the next state, from one step of a generator: each task has its own.
        let mut random = StdRng::seed_from_u64(seed.get());
        seed.set(random.random());
        random.random()
    });
    next.unwrap_or_else(|_| rand::rng().random())
}

impl fmt::Debug for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Runtime")
    }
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
        // Boxed: the future around it would hold it twice.
        TokioRuntime::spawn(TASK.scope(task, silence.over(Box::pin(future))))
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
        TokioRuntime::timeout(duration, future)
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
