//! Whole discoveries over the simulated network, in virtual time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use iroh::{EndpointAddr, SecretKey};
use jiff::Timestamp;
use tokio::time::{Instant, sleep, timeout};

mod clocks;
mod departures;
#[cfg(feature = "dht")]
pub(super) mod dht;
mod healing;
mod records;
mod requests;
mod sources;
mod syncs;
mod twins;

use super::*;
use crate::{
    id::{GroupId, NetworkId, PeerId, StreamId, Tag},
    system::{clock::Clock, random::Random, tasks::Tasks},
    transport::{
        Admission, CloseReason, Config as TransportConfig, StreamKind, Transport, TransportSetup,
        sim::{SimConfig, SimNet},
    },
};

/// The hello with nothing but discovery's sections.
struct Hello(HelloSections);

impl Admission for Hello {
    fn offer(&self, peer: PeerId) -> Bytes {
        self.0.offer(&peer)
    }

    fn bodies(&self, _peer: PeerId, offer: &[u8]) -> Result<Bytes, CloseReason> {
        self.0.bodies(offer)
    }

    fn newer_run(&self, peer: PeerId) -> Bytes {
        self.0.newer_run(&peer)
    }

    fn on_newer_run(&self, proof: &[u8]) {
        self.0.on_newer_run(proof);
    }

    fn admit(&self, peer: PeerId, offer: &[u8], bodies: &[u8]) -> Result<(), CloseReason> {
        self.0.admit(&peer, offer, bodies)
    }
}

struct Node {
    discovery: Discovery,
    transport: Transport,
    tasks: Tasks,
    /// The transport's: they outlive those of discovery, to carry its goodbye.
    transport_tasks: Tasks,
    key: SecretKey,
}

/// A simulated network with its date.
struct World {
    net: SimNet,
    clock: Clock,
}

impl World {
    fn new(seed: u64) -> Self {
        let date: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        Self { net: SimNet::new(seed, SimConfig::default()), clock: Clock::starting_at(date) }
    }

    /// The same network, as seen by nodes whose clocks are behind.
    fn set_back(&self, by: Duration) -> Self {
        let clock = self.clock.clone();
        Self { net: self.net.clone(), clock: Clock::from_fn(move || clock.now() - by) }
    }

    /// The same network, as seen by nodes whose clocks are ahead.
    fn set_forward(&self, by: Duration) -> Self {
        let clock = self.clock.clone();
        Self { net: self.net.clone(), clock: Clock::from_fn(move || clock.now() + by) }
    }

    /// The same network with another clock, and what sets that ahead by so many seconds.
    fn with_a_clock_that_jumps(&self) -> (Self, impl Fn(i64) + use<>) {
        let ahead = Arc::new(AtomicI64::new(0));
        let clock = self.clock.skewed(ahead.clone());
        let world = Self { net: self.net.clone(), clock };
        (world, move |seconds: i64| ahead.store(seconds * 1_000_000, Ordering::Relaxed))
    }

    fn node(&self, seed: u8, config: ConfigBuilder) -> Node {
        self.node_of("net", SecretKey::from_bytes(&[seed; 32]), config)
    }

    fn node_of(&self, network: &str, key: SecretKey, config: ConfigBuilder) -> Node {
        self.node_started(crate::system::clock::micros(self.clock.now()), network, key, config)
    }

    fn node_started(
        &self,
        start: u64,
        network: &str,
        key: SecretKey,
        config: ConfigBuilder,
    ) -> Node {
        let network_id = NetworkId::from(network);
        let random = Random::from_seed(u64::from(key.public().as_bytes()[0]));
        let (tasks, transport_tasks) = (Tasks::new(), Tasks::new());
        let parts = TransportSetup {
            keyring: Default::default(),
            network: network_id,
            secret_key: key.clone(),
            start,
            config: TransportConfig::default(),
            clock: self.clock.clone(),
            random: random.clone(),
            tasks: transport_tasks.clone(),
        };
        let transport = Transport::simulated(parts, &self.net);
        let discovery = crate::discovery::start(DiscoveryParts {
            network_id,
            network_name: network.into(),
            secret_key: key.clone(),
            transport: transport.clone(),
            clock: self.clock.clone(),
            random,
            tasks: tasks.clone(),
            config: config.with_local(false).with_dht(false).build().unwrap(),
            gate: None,
        })
        .unwrap();
        transport.set_admission(Arc::new(Hello(discovery.hello())));
        transport.listen();
        discovery.start_sources(Default::default(), &Random::from_seed(0));
        Node { discovery, transport, tasks, transport_tasks, key }
    }

    /// `count` nodes of which all but the first know the first.
    fn nodes(&self, count: u8) -> Vec<Node> {
        let first = self.node(1, Config::builder());
        let id = first.id();
        let others = (2..=count).map(|seed| self.node(seed, Config::builder().with_bootstrap(id)));
        std::iter::once(first).chain(others.collect::<Vec<_>>()).collect()
    }
}

impl Node {
    fn id(&self) -> PeerId {
        self.key.public()
    }

    fn knows(&self, other: &Node) -> bool {
        self.discovery.catalog().get(&other.id()).is_some()
    }

    /// Waits until the catalog satisfies a condition.
    async fn until(&self, limit: Duration, condition: impl Fn(&Catalog) -> bool) {
        let mut catalog = self.discovery.catalog_watch();
        let holds = catalog.wait_for(condition);
        let outcome = timeout(limit, holds).await.map(|_| ());
        assert!(outcome.is_ok(), "{} at the limit: {:?}", self.id(), self.discovery.catalog());
    }

    async fn leave(self) {
        self.discovery.depart(Duration::from_millis(500)).await;
        self.kill().await;
    }

    /// Stops without a goodbye from discovery.
    async fn kill(self) {
        self.tasks.cancel();
        self.transport.close().await;
        self.transport_tasks.cancel();
        self.tasks.ended().await;
    }
}

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

async fn converged(nodes: &[Node], limit: Duration) {
    for node in nodes {
        node.until(limit, |catalog| catalog.peers_count() == nodes.len() - 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn twenty_nodes_converge_from_one_bootstrap() {
    let world = World::new(1);
    let begun = Instant::now();
    let nodes = world.nodes(20);
    converged(&nodes, 5 * SECOND).await;
    let took = begun.elapsed();
    assert!(took < SECOND, "{took:?}");
    for node in &nodes {
        let refusals = node.discovery.refusals();
        assert_eq!(refusals.of(Refusal::Forged) + refusals.of(Refusal::Malformed), 0);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_hundred_nodes_converge_from_one_bootstrap() {
    let world = World::new(18);
    let begun = Instant::now();
    let nodes = world.nodes(100);
    converged(&nodes, 10 * SECOND).await;
    println!("100 simulated nodes converged in {:?} of virtual time", begun.elapsed());
}
