//! The handle of a running node.

use std::{fmt, sync::Arc};

use super::{
    DrainGuard, Error, LocalNode, NetworkBuilder, Readiness, Roles, SimulatedNode, admission,
    goodbye,
};
use crate::{
    discovery::Discovery,
    functions::Functions,
    groups::Groups,
    id::{NetworkId, PeerId},
    inspect::Inspector,
    lifecycle::Shutdown,
    pipelines::Pipelines,
    shards::Shards,
    streams::Streams,
    system::tasks::Tasks,
    tickets::Zones,
};

/// A node's membership in one network.
///
/// Nodes that are built with the same name find each other on one machine without any configuration. With a
/// [secret or a random id](crate::guide::networks#who-can-join) they also do on one LAN, over the internet
/// through the DHT, and anywhere through a bootstrap node. A node that takes part in several networks has one
/// `Network`, and one socket, for each.
///
/// Clones share the node, so a task can own one. Dropping the last ends everything that was created from the
/// node, and tells the other nodes; [`Network::shutdown`] does the same for all clones, and waits until that is
/// done. So does a drop in `main` under a runtime with worker threads, since the runtime may end right after it.
/// A node that ends with its runtime counts as crashed, may lose what it sent last, and warns.
///
/// It is built in a tokio runtime, runs there, and ends with it. It and all that is created from it can
/// be used and dropped on any thread, with or without a runtime.
///
/// ```
/// # async fn example() -> Result<(), mosaik::network::Error> {
/// use mosaik::Network;
///
/// let network = Network::builder("my-app").offline().build().await?;
/// println!("I am {}", network.local().id());
/// network.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Network {
    pub(super) leave_guard: Arc<goodbye::LeaveGuard>,
    pub(super) group_key: crate::groups::GroupKey,
    pub(super) name: Arc<str>,
    pub(super) local: LocalNode,
    pub(super) discovery: Discovery,
    pub(super) streams: Streams,
    pub(super) functions: Functions,
    pub(super) groups: Groups,
    pub(super) pipelines: Pipelines,
    pub(super) shards: Shards,
    pub(super) inspector: Inspector,
    pub(super) admission: Arc<admission::NetworkAdmission>,
    pub(super) zones: Zones,
    /// All of the node's tasks. The shutdown task cancels them when it finishes.
    pub(super) tasks: Tasks,
    /// Cancelled to begin a graceful shutdown.
    pub(super) leaving: Tasks,
    pub(super) shutdown: Shutdown,
    pub(super) sim: Option<SimulatedNode>,
    #[cfg(feature = "tee")]
    pub(super) tee: super::tee::Tee,
    #[cfg(feature = "prometheus")]
    pub(super) prometheus_addr: Option<std::net::SocketAddr>,
}

impl Network {
    /// A node of the network `id`, with the defaults of [`NetworkBuilder`].
    ///
    /// Returns when its socket is bound and other nodes can reach it; it never waits for the
    /// internet.
    ///
    /// # Errors
    /// As [`NetworkBuilder::build`].
    pub async fn new(id: impl Into<NetworkId>) -> Result<Self, Error> {
        NetworkBuilder::default().with_network_id(id).build().await
    }

    /// Builds a node of the network `id`, option by option.
    pub fn builder(id: impl Into<NetworkId>) -> NetworkBuilder {
        NetworkBuilder::default().with_network_id(id)
    }

    /// The network's id: `blake3` of its name, and of its secret if it has one.
    #[must_use]
    pub fn network_id(&self) -> &NetworkId {
        self.local.network_id()
    }

    /// The network's name, as logs have it: the first digits of its id if it was built with an id, or
    /// with a name of more than 64 bytes.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns true if the node stays on its machine, because its network is
    /// [unguarded](crate::guide::networks#who-can-join).
    #[must_use]
    pub fn is_confined(&self) -> bool {
        self.discovery.is_confined()
    }

    /// This node: its id, addresses and key.
    #[must_use]
    pub fn local(&self) -> &LocalNode {
        &self.local
    }

    /// The node's readiness, which `/readyz` reports.
    #[must_use]
    pub fn readiness(&self) -> &Readiness {
        self.groups.readiness()
    }

    /// The [roles](crate::guide::roles) of the program, and those that this node runs.
    #[must_use]
    pub fn roles(&self) -> &Roles {
        self.groups.roles()
    }

    /// Peer discovery and the catalog of known peers.
    #[must_use]
    pub fn discovery(&self) -> &Discovery {
        &self.discovery
    }

    /// Typed streams to and from other nodes.
    #[must_use]
    pub fn streams(&self) -> &Streams {
        &self.streams
    }

    /// Typed calls to whichever node serves them.
    #[must_use]
    pub fn functions(&self) -> &Functions {
        &self.functions
    }

    /// Consensus groups: replicated state machines.
    #[must_use]
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Pipelines: items that pass through functions into a group.
    #[must_use]
    pub fn pipelines(&self) -> &Pipelines {
        &self.pipelines
    }

    /// Sharded services: state machines that are split over many nodes.
    #[must_use]
    pub fn shards(&self) -> &Shards {
        &self.shards
    }

    /// Introspection: what this node and its peers declare and do.
    #[must_use]
    pub fn inspector(&self) -> &Inspector {
        &self.inspector
    }

    /// The trust zones that this node knows by their names.
    ///
    /// ```
    /// # async fn example(network: mosaik::Network) {
    /// use mosaik::tickets::{SharedKey, TrustZone};
    ///
    /// let key = SharedKey::new("9f86d081884c7d659a2feaa0c55ad015");
    /// network.zones().define(TrustZone::new("billing").require(key));
    /// let invoices = network.streams().consumer::<String>().zone("billing").build();
    /// # }
    /// ```
    #[must_use]
    pub fn zones(&self) -> &Zones {
        &self.zones
    }

    /// Returns the exporter's address, if [`NetworkBuilder::with_prometheus_addr`] set one. Port 0
    /// is replaced by the port that was bound.
    #[cfg(feature = "prometheus")]
    #[must_use]
    pub fn prometheus_addr(&self) -> Option<std::net::SocketAddr> {
        self.prometheus_addr
    }

    /// Begins the shutdown: the node turns unready, and takes no new calls or jobs. Returns when
    /// those in progress have finished and all [drain guards](Network::drain_guard) are dropped, or
    /// with a warning after two thirds of the [shutdown timeout](NetworkBuilder::with_shutdown_timeout).
    /// With a [delay](NetworkBuilder::with_shutdown_delay), all but the first step wait for that.
    ///
    /// Call [`Network::shutdown`] next; it gets the rest of the timeout, and at least a third.
    /// `#[mosaik::main]` does both at SIGTERM and Ctrl-C.
    ///
    /// Cancel safe: once the future is polled, the drain continues in the background.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// network.drain().await;
    /// network.shutdown().await;
    /// # Ok(()) }
    /// ```
    pub fn drain(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        let shutdown = self.shutdown.clone();
        let tasks = self.tasks.clone();
        async move {
            tasks.entered(async { shutdown.announce(&tasks) }).await;
            tasks.token().run_until_cancelled(shutdown.drained()).await;
        }
    }

    /// Returns a guard that a [drain](Network::drain) waits for, and that says when the shutdown
    /// starts. Take it before the work that it protects.
    ///
    /// ```
    /// # async fn example(network: mosaik::Network) {
    /// let drain = network.drain_guard();
    /// drain.started().await;
    /// // Groups, streams and calls to other nodes still work here.
    /// drop(drain);
    /// # }
    /// ```
    pub fn drain_guard(&self) -> DrainGuard {
        self.shutdown.guard()
    }

    /// Leaves the network: hands its groups over, brings what was sent on streams to its consumers,
    /// ends everything that was created from this node, tells the other nodes, and returns when no
    /// task of it is left. That usually takes a few milliseconds, and at most the [shutdown
    /// timeout](NetworkBuilder::with_shutdown_timeout). Calls and jobs in progress are cut off, unless
    /// a [drain](Network::drain) has begun. The items of the node's pipelines get the time of a drain.
    ///
    /// Items whose `send` has returned are brought to the connected consumers, even if they read them later:
    /// their nodes buffer up to 32 MiB for each consumer. That ends when all remaining consumers have been
    /// silent for the departure window (`graceful_departure_window`, 500 ms; eight round trips, and a second
    /// more with TCP lanes, if that is longer). It ends a second before the shutdown timeout at the
    /// latest. Items that have not arrived by then are lost.
    ///
    /// A node with the only current copy of a group in memory first sends it to a connected member that
    /// is no observer. If there is none, it dials its missing bootstrap nodes and remembered peers
    /// again, and waits 2 s for one. In a strict group, this works only while most voters are
    /// reachable. If it fails, the node logs that the state is lost.
    ///
    /// If the node is dialling an unresponsive peer, its port may stay bound for another second.
    ///
    /// Cancel safe: if the future is dropped, the shutdown continues in the background.
    pub async fn shutdown(self) {
        self.leave_guard.disarm();
        self.leave().await;
    }

    /// Waits until the node has stopped: `Ok` when it was shut down or dropped. The future may
    /// outlive the network. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Superseded`] if it has stopped by itself, because another node with the same key has
    /// started later. Everything that was created from the network has ended then.
    pub fn closed(&self) -> impl Future<Output = Result<(), Error>> + Send + 'static + use<> {
        let tasks = self.tasks.clone();
        let superseded = self.discovery.superseded().clone();
        async move {
            tasks.token().cancelled().await;
            tasks.ended().await;
            if superseded.is_cancelled() { Err(Error::Superseded) } else { Ok(()) }
        }
    }

    /// Keeps `handles` open until the node stops. It is the whole body of a role or a `main` that only serves.
    ///
    /// ```
    /// use mosaik::{Network, collections::Map};
    ///
    /// async fn server(network: Network) -> anyhow::Result<()> {
    ///     network.run(Map::<String, u64>::new(&network, "scores")).await
    /// }
    /// ```
    ///
    /// # Errors
    /// A [`GroupFailure`](crate::groups::GroupFailure) as soon as a group or collection fails that the node has
    /// opened before this call, and the [`Error`] of [`closed`](Self::closed). They end a program, so they share
    /// one type; `downcast_ref` tells them apart. A [host](Self::host) counts with the shards that it gets later.
    pub async fn run<T>(&self, handles: T) -> anyhow::Result<()> {
        let _handles = handles;
        tokio::select! {
            biased;
            Some(failure) = self.groups.first_failure() => Err(failure.into()),
            Some(failure) = self.shards.first_failure() => Err(failure.into()),
            closed = self.closed() => Ok(closed?),
        }
    }

    /// Like [`Network::shutdown`], but by reference. It begins when the future is first polled.
    pub(crate) fn leave(&self) -> impl Future<Output = ()> + use<> {
        let leaving = self.leaving.clone();
        let tasks = self.tasks.clone();
        async move {
            leaving.cancel();
            tasks.ended().await;
        }
    }

    #[cfg(feature = "main")]
    pub(crate) fn shutdown_state(&self) -> &Shutdown {
        &self.shutdown
    }

    /// Returns a peer that has refused this node for lack of a valid ticket, and has not admitted it
    /// since.
    #[must_use]
    pub fn refused_by(&self) -> Option<PeerId> {
        self.admission.refused_by()
    }

    /// Returns the tasks that end with the node.
    #[cfg(any(feature = "axum", feature = "console"))]
    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Cancels all tasks at once, without notifying peers.
    pub(crate) fn die(&self) {
        self.tasks.cancel();
    }

    /// Waits until no task is left.
    pub(crate) async fn ended(&self) {
        self.tasks.ended().await;
    }

    #[cfg(test)]
    pub(crate) fn sim(&self) -> Option<&crate::transport::sim::SimNet> {
        self.sim.as_ref().map(SimulatedNode::net)
    }

    pub(crate) fn simulated(&self) -> Option<&SimulatedNode> {
        self.sim.as_ref()
    }

    /// Returns the number of the node's running tasks.
    #[doc(hidden)]
    #[must_use]
    pub fn running_tasks(&self) -> usize {
        self.tasks.running()
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network")
            .field("name", &self.name)
            .field("local", &self.local)
            .finish_non_exhaustive()
    }
}
