//! A simulated network that a program builds its nodes on.

use std::{future::Future, time::Duration};

use futures::future::LocalBoxFuture;
use jiff::{SignedDuration, Timestamp};
use tokio::{
    runtime::{Builder, Runtime},
    time::Instant,
};

use super::nodes::connected;
use crate::{
    Network,
    id::NetworkId,
    network::NetworkBuilder,
    system::clock::{Clock, ClockScope},
    transport::sim::{SimConfig, SimNet, Traffic},
};

/// The date at which simulations begin, in days since 1970: 1 January 2026.
const FIRST_DAY: i64 = 20_454;

/// A network in memory and in virtual time, whose faults a seed decides.
///
/// `#[mosaik::network_test(sim)]` makes one for each run; programs that need as many nodes as they
/// please, or nodes with options of their own, use [`simulate`].
#[derive(Clone, derive_more::Debug)]
pub struct Simulation {
    #[debug(skip)]
    net: SimNet,
    #[debug(skip)]
    date: Clock,
    seed: u64,
    #[debug(skip)]
    started: Instant,
}

/// Runs `body` on a simulated network, on one thread and in virtual time. The time jumps forward
/// whenever all tasks are idle.
///
/// ```
/// use mosaik::testing::{Faults, simulate};
///
/// let elapsed = simulate(7, async |simulation| {
///     let mut nodes = simulation.nodes(3).await;
///     nodes.crash(2);
///     while nodes[0].discovery().catalog().peers_count() > 1 {
///         tokio::time::sleep(std::time::Duration::from_secs(1)).await;
///     }
///     nodes.restart(2).await;
///     simulation.elapsed()
/// });
/// assert!(elapsed.as_secs() > 60);
/// ```
///
/// # Panics
/// If `body` panics, or if called within a tokio runtime.
pub fn simulate<F, Fut>(seed: u64, body: F) -> Fut::Output
where
    F: FnOnce(Simulation) -> Fut,
    Fut: Future,
{
    let mut output = None;
    simulate_boxed(Box::pin(async {
        let simulation = Simulation::new(seed);
        let _date = simulation.set_date();
        output = Some(body(simulation).await);
    }));
    output.expect("the body has returned")
}

/// Not generic, so that the runtime's code is not compiled again for each body.
fn simulate_boxed(body: LocalBoxFuture<'_, ()>) {
    let runtime = paused_runtime();
    runtime.block_on(body);
    // Do not wait for threads that the body left blocked.
    runtime.shutdown_background();
}

pub(super) fn paused_runtime() -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_all().start_paused(true);
    builder.build().expect("the operating system gives a simulation its runtime")
}

impl Simulation {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            net: SimNet::new(seed, SimConfig::default()),
            date: Clock::starting_at(
                Timestamp::UNIX_EPOCH + SignedDuration::from_hours(FIRST_DAY * 24),
            ),
            seed,
            started: Instant::now(),
        }
    }

    /// Makes code outside the nodes use the simulated clock on this thread.
    pub(super) fn set_date(&self) -> ClockScope {
        self.date.set_for_thread()
    }

    /// Returns a builder for a node on this network. Each clone builds a node with its own key.
    pub fn builder(&self) -> NetworkBuilder {
        // The id depends only on the seed, because it enters every hash and signature of the run.
        let id = NetworkId::from(format!("simulated {}", self.seed).as_str());
        Network::builder(id).simulated(&self.net, self.date.clone())
    }

    /// Like [`Self::builder`], for a node that keeps its groups on a simulated disk of its own; see
    /// [`DiskFaults`](super::DiskFaults).
    pub fn builder_with_disk(&self) -> NetworkBuilder {
        self.builder().with_simulated_disk()
    }

    /// Like [`Self::nodes`], with [`Self::builder_with_disk`].
    pub async fn nodes_with_disks(&self, count: usize) -> Vec<Network> {
        connected(vec![self.builder_with_disk(); count]).await
    }

    /// Starts `count` nodes and waits until each has discovered all others.
    pub async fn nodes(&self, count: usize) -> Vec<Network> {
        connected(vec![self.builder(); count]).await
    }

    /// Returns the virtual time since the simulation began.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the traffic that a node has sent so far.
    #[must_use]
    pub fn traffic(&self, node: &Network) -> Traffic {
        self.net.traffic(&node.local().id())
    }

    /// Returns a hash of all traffic so far, including senders, receivers and times. Runs with
    /// equal digests behaved identically.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.net.digest()
    }
}
