//! The simulated network: its nodes, paths and counters.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::RangeInclusive,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{sync::mpsc, time::Instant};

use super::{
    connection::{SimConnection, SimConnectionState},
    path::Path,
    quality::LinkQuality,
    traffic::{Event, EventDigest, Traffic, TrafficCounters},
};
use crate::{
    id::{PeerId, UniqueId},
    system::{random::Random, tasks::Tasks},
    transport::connection::LaneKind,
    util::sync::Mutex,
};

/// The configuration of the simulated network.
#[derive(Clone, Debug)]
pub(crate) struct SimConfig {
    /// One-way latency; drawn once for each pair of nodes. Default 1 to 5 ms.
    pub(crate) latency: RangeInclusive<Duration>,
    /// A connection closes after this much silence. Default 5 s.
    pub(crate) idle_timeout: Duration,
}

impl Default for SimConfig {
    fn default() -> Self {
        Self {
            latency: Duration::from_millis(1)..=Duration::from_millis(5),
            idle_timeout: Duration::from_secs(5),
        }
    }
}

/// One simulated network, shared by the nodes on it.
#[derive(Clone, derive_more::Debug)]
#[debug("SimNet {{ config: {config:?}, .. }}")]
pub(crate) struct SimNet {
    pub(super) world: Arc<Mutex<SimNetState>>,
    digest: Arc<Mutex<EventDigest>>,
    config: Arc<SimConfig>,
    seed: u64,
    begun: Instant,
    /// Randomness for a node's key, which is drawn before the node has an id.
    keys: Random,
    /// Delayed effects that outlive the node that caused them.
    tasks: Tasks,
}

/// A node's registration on the network.
#[derive(Debug)]
pub(super) struct SimRegistration {
    /// Distinguishes this node from a later one with the same id.
    number: u64,
    incoming: mpsc::UnboundedSender<(LaneKind, SimConnection)>,
}

#[derive(Default)]
pub(super) struct SimNetState {
    joined: u64,
    /// The number of starts of each node. `dials` counts the dials of each pair.
    starts: BTreeMap<PeerId, u64>,
    dials: BTreeMap<(PeerId, PeerId), u64>,
    nodes: BTreeMap<PeerId, SimRegistration>,
    pub(super) paths: HashMap<(PeerId, PeerId), Arc<Mutex<Path>>>,
    /// The default link quality.
    pub(super) quality: LinkQuality,
    counters: BTreeMap<PeerId, Arc<TrafficCounters>>,
    connections: Vec<Weak<SimConnectionState>>,
    /// See [`SimNet::count_with`].
    counted: BTreeMap<UniqueId, BTreeSet<PeerId>>,
}

impl SimNetState {
    /// The connections that are still in use by somebody.
    pub(super) fn connections(&mut self) -> Vec<Arc<SimConnectionState>> {
        self.connections.retain(|connection| connection.strong_count() > 0);
        self.connections.iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn add(&mut self, connection: &Arc<SimConnectionState>) {
        // Amortised: the list is swept each time it has doubled.
        if self.connections.len().is_power_of_two() {
            self.connections.retain(|connection| connection.strong_count() > 0);
        }
        self.connections.push(Arc::downgrade(connection));
    }
}

impl SimNet {
    /// Counts a node under an id, and returns the number of all that ever were, whether they are in reach or not.
    pub(crate) fn count_with(&self, id: UniqueId, node: PeerId) -> usize {
        let mut world = self.world.lock();
        let nodes = world.counted.entry(id).or_default();
        nodes.insert(node);
        nodes.len()
    }

    pub(crate) fn new(seed: u64, config: SimConfig) -> Self {
        Self {
            world: Arc::default(),
            digest: Arc::default(),
            config: Arc::new(config),
            seed,
            begun: Instant::now(),
            keys: Random::from_seed(seed),
            tasks: Tasks::new(),
        }
    }

    /// The random source of node keys, drawn in the order in which nodes are built.
    pub(crate) fn keys(&self) -> &Random {
        &self.keys
    }

    /// Creates the random source of a starting node. It is independent of other nodes and differs
    /// for each start.
    pub(crate) fn node_random(&self, id: PeerId) -> Random {
        let start = count(&mut self.world.lock().starts, id);
        Random::from_seed(self.seed_of(b"node", id, id).wrapping_add(start))
    }

    /// Derives the shared secret of a new connection.
    pub(super) fn binding(&self, near: PeerId, far: PeerId) -> [u8; 32] {
        let dial = count(&mut self.world.lock().dials, (near, far));
        Random::from_seed(self.seed_of(b"binding", near, far).wrapping_add(dial)).bytes()
    }

    /// A node's outgoing traffic over all of its runs.
    pub(crate) fn traffic(&self, node: &PeerId) -> Traffic {
        self.world.lock().counters.get(node).map(|counters| counters.traffic()).unwrap_or_default()
    }

    /// A hash of everything that happened so far, and when.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.lock().value()
    }

    pub(super) fn record(&self, from: &PeerId, to: &PeerId, event: Event) {
        let mut digest = self.digest.lock();
        digest.add(self.begun.elapsed(), from, to, event);
    }

    pub(super) fn config(&self) -> &SimConfig {
        &self.config
    }

    pub(super) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// The path from one node to another, created on first use.
    pub(super) fn path(&self, from: PeerId, to: PeerId) -> Arc<Mutex<Path>> {
        let mut world = self.world.lock();
        if let Some(path) = world.paths.get(&(from, to)) {
            return path.clone();
        }

        let counters = world.counters.entry(from).or_default().clone();
        let path = Path::new(
            self.draw_latency(from, to),
            world.quality.clone(),
            Random::from_seed(self.seed_of(b"path", from, to)),
            counters,
            Instant::now(),
        );
        let path = Arc::new(Mutex::new(path));
        world.paths.insert((from, to), path.clone());
        path
    }

    /// Draws a symmetric latency from the seed, independent of the order in which nodes connect.
    fn draw_latency(&self, a: PeerId, b: PeerId) -> Duration {
        let (a, b) = if a <= b { (a, b) } else { (b, a) };
        let low = *self.config.latency.start();
        let high = *self.config.latency.end();
        let spread = high.saturating_sub(low).as_micros() as u64 + 1;
        low + Duration::from_micros(self.seed_of(b"latency", a, b) % spread)
    }

    fn seed_of(&self, what: &[u8], a: PeerId, b: PeerId) -> u64 {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.seed.to_le_bytes()).update(what);
        hasher.update(a.as_bytes()).update(b.as_bytes());
        let mut seed = [0; 8];
        hasher.finalize_xof().fill(&mut seed);
        u64::from_le_bytes(seed)
    }

    /// Adds a node, and returns its registration number and its incoming connections.
    pub(super) fn join(
        &self,
        id: PeerId,
    ) -> (u64, mpsc::UnboundedReceiver<(LaneKind, SimConnection)>) {
        let (incoming, receiver) = mpsc::unbounded_channel();
        self.record(&id, &id, Event::Joined);
        let mut world = self.world.lock();
        world.joined += 1;
        let number = world.joined;
        world.nodes.insert(id, SimRegistration { number, incoming });
        (number, receiver)
    }

    /// Removes a node, unless a later one with the same id has replaced it.
    pub(super) fn leave(&self, id: PeerId, number: u64) {
        if self.remove(&id, |node| node.number == number) {
            self.record(&id, &id, Event::Left);
        }
    }

    /// Takes a node off the network.
    pub(super) fn remove(&self, id: &PeerId, is_meant: impl Fn(&SimRegistration) -> bool) -> bool {
        let mut world = self.world.lock();
        let is_there = world.nodes.get(id).is_some_and(is_meant);
        // Dropped without the lock: connections in it close.
        let node = is_there.then(|| world.nodes.remove(id));
        drop(world);
        drop(node);
        is_there
    }

    /// Hands the far end of a new connection to the dialled node; false if that node is absent.
    pub(super) fn deliver(&self, to: PeerId, lane: LaneKind, far: SimConnection) -> bool {
        let mut world = self.world.lock();
        let Some(incoming) = world.nodes.get(&to).map(|node| node.incoming.clone()) else {
            return false;
        };
        world.add(far.shared());
        let counters = world.counters.entry(far.remote_id()).or_default();
        counters.dialled();
        drop(world);

        self.record(&far.remote_id(), &to, Event::Dialled);
        incoming.send((lane, far)).is_ok()
    }
}

/// Increments a counter and returns its previous value.
fn count<K: Ord>(counts: &mut BTreeMap<K, u64>, key: K) -> u64 {
    let count = counts.entry(key).or_default();
    *count += 1;
    *count - 1
}
