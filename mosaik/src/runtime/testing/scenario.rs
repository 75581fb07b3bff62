//! A test as its attribute describes it, and how it is run.

use std::{
    cell::Cell,
    env,
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    time::Duration,
};

use futures::future::LocalBoxFuture;
use tokio::{
    runtime::{Builder, Runtime},
    time::timeout,
};

use super::{
    nodes::{FromNodes, Nodes},
    simulation::paused_runtime,
};

/// The timeout of a test on loopback, multiplied by `TIME_FACTOR`. A slower test fails.
const LIMIT: Duration = Duration::from_secs(30);

/// The timeout of a simulated test, in virtual time. A slower test fails.
const SIMULATED_LIMIT: Duration = Duration::from_secs(600);

/// The environment variable that restricts simulated tests to one seed.
const SEED: &str = "MOSAIK_SEED";

/// The options of a network test.
#[derive(Debug, Clone, Default)]
pub struct Scenario {
    /// The package and the path of the test, which begins with the name of its crate.
    test: Option<(&'static str, &'static str)>,
    nodes: usize,
    limit: Option<Duration>,
    simulation: Option<SeedRange>,
    has_disks: bool,
}

#[derive(Debug, Clone, Copy)]
struct SeedRange {
    first_seed: u64,
    runs: u64,
}

impl Scenario {
    /// A test on loopback, without nodes yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the test's package and path, so that a failure can print the command to rerun it.
    #[must_use]
    pub fn of(mut self, package: Option<&'static str>, path: &'static str) -> Self {
        self.test = package.map(|package| (package, path));
        self
    }

    /// On the simulated transport instead, once for each seed from `first_seed` on.
    #[must_use]
    pub fn simulated(mut self, first_seed: u64, runs: u64) -> Self {
        self.simulation = Some(SeedRange { first_seed, runs });
        self
    }

    /// Gives each simulated node a simulated disk.
    #[must_use]
    pub fn with_disks(mut self) -> Self {
        self.has_disks = true;
        self
    }

    /// Sets the test's timeout. Default: 30 s, or 10 minutes of simulated time.
    #[must_use]
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Adds the nodes of one parameter.
    #[must_use]
    pub fn nodes<P: FromNodes>(mut self) -> Self {
        self.nodes += P::COUNT;
        self
    }

    /// The command that runs the test with this seed alone.
    fn command(&self, seed: u64) -> String {
        let (package, path) = self.test.unwrap_or_default();
        // Test filters match the path without the crate's name.
        let (_, path) = path.split_once("::").unwrap_or_default();
        match path {
            "" => format!("{SEED}={seed} cargo test"),
            path => format!("{SEED}={seed} cargo test -p {package} {path} -- --exact"),
        }
    }
}

/// Runs a test to its end.
///
/// # Panics
/// When `body` panics, or does not end within the time limit.
pub fn run<Fut>(scenario: Scenario, body: impl Fn(&mut Nodes) -> Fut) -> Fut::Output
where
    Fut: Future<Output: TestReturn>,
{
    let output = Cell::new(None);
    run_boxed(&scenario, &|nodes| {
        let test = body(nodes);
        Box::pin(async {
            let returned = test.await;
            let has_failed = returned.failed();
            output.set(Some(returned));
            has_failed
        })
    });
    output.into_inner().expect("a test runs at least once")
}

/// A test whose future returns true if it has failed. It is boxed so that the runtime's code is not
/// compiled again for each test.
type BoxedTest<'a> = dyn Fn(&mut Nodes) -> LocalBoxFuture<'a, bool> + 'a;

fn run_boxed(scenario: &Scenario, body: &BoxedTest<'_>) {
    let Some(SeedRange { first_seed, runs }) = scenario.simulation else {
        let factor = time_factor(env::var("TIME_FACTOR").ok().as_deref());
        let limit = scenario.limit.unwrap_or(LIMIT).mul_f64(factor);
        let runtime = build(Builder::new_multi_thread().worker_threads(2));
        run_once(runtime, limit, Nodes::on_loopback(scenario.nodes), body);
        return;
    };

    let limit = scenario.limit.unwrap_or(SIMULATED_LIMIT);
    let (first_seed, runs) = match requested_seed(env::var(SEED).ok().as_deref()) {
        Some(seed) => (seed, 1),
        None => (first_seed, runs.max(1)),
    };

    for seed in (0..runs).map(|run| first_seed.wrapping_add(run)) {
        let nodes = Nodes::simulated(scenario.nodes, seed, scenario.has_disks);
        let run = AssertUnwindSafe(|| run_once(paused_runtime(), limit, nodes, body));
        let has_failed = catch_unwind(run).unwrap_or_else(|panic| {
            report(scenario, seed);
            resume_unwind(panic)
        });
        if has_failed {
            return report(scenario, seed);
        }
    }
}

fn report(scenario: &Scenario, seed: u64) {
    eprintln!(
        "the test failed with `seed = {seed}`; to run that alone:\n{}",
        scenario.command(seed)
    );
}

/// Returns the seed that the environment sets.
fn requested_seed(text: Option<&str>) -> Option<u64> {
    text.map(|text| text.parse().unwrap_or_else(|_| panic!("{SEED} is a number, not `{text}`")))
}

fn build(builder: &mut Builder) -> Runtime {
    builder.enable_all().build().expect("the operating system gives a test its runtime")
}

fn run_once(
    runtime: Runtime,
    limit: Duration,
    nodes: impl Future<Output = Nodes>,
    body: &BoxedTest<'_>,
) -> bool {
    let output = runtime.block_on(async {
        let whole = async {
            let mut nodes = nodes.await;
            body(&mut nodes).await
        };
        timeout(limit, whole)
            .await
            .unwrap_or_else(|_| panic!("the test took longer than {limit:?}"))
    });

    // Do not wait for threads that the test left blocked.
    runtime.shutdown_background();
    output
}

/// The factor that slow machines set; anything but a positive number is 1.
fn time_factor(text: Option<&str>) -> f64 {
    text.and_then(|text| text.parse().ok())
        .filter(|factor: &f64| factor.is_finite() && *factor > 0.0)
        .unwrap_or(1.0)
}

/// A valid return type of a network test.
#[diagnostic::on_unimplemented(
    message = "a `#[mosaik::network_test]` cannot return `{Self}`",
    label = "expected `()` or a `Result` with an error that is `Debug`"
)]
pub trait TestReturn {
    /// Returns true if the test failed, in which case the remaining seeds are skipped.
    fn failed(&self) -> bool;
}

impl TestReturn for () {
    fn failed(&self) -> bool {
        false
    }
}

impl<T: TestReturn, E> TestReturn for Result<T, E> {
    fn failed(&self) -> bool {
        self.as_ref().is_ok_and(TestReturn::failed) || self.is_err()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_message_shows_how_to_rerun_its_seed() {
        let scenario = Scenario::new().of(Some("shop"), "shop::orders::tests::they_arrive");
        let command = "MOSAIK_SEED=7 cargo test -p shop orders::tests::they_arrive -- --exact";
        assert_eq!(scenario.command(7), command);
        assert_eq!(Scenario::new().of(None, "x::y").command(1), "MOSAIK_SEED=1 cargo test");
        assert_eq!(requested_seed(Some("7")), Some(7));
        assert_eq!(requested_seed(None), None);
    }

    #[test]
    fn invalid_time_factor_defaults_to_one() {
        assert_eq!(time_factor(Some("2.5")), 2.5);
        for wrong in [None, Some(""), Some("fast"), Some("-1"), Some("0"), Some("inf")] {
            assert_eq!(time_factor(wrong), 1.0, "{wrong:?}");
        }
    }
}
