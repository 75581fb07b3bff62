//! Members of groups over the simulated network, in virtual time, without Raft.

mod appends;
pub(super) mod double;
mod establish;
mod hostile;
mod quic;
mod raft;
mod traffic;

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, SinkExt, StreamExt};
use iroh::{EndpointAddr, SecretKey};
use jiff::Timestamp;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{samples::agreement, *};
use crate::{
    groups::{
        consensus::raft::{Heartbeat, LeaseStamp, Timing, Wire, WireError},
        types::ids::MemberId,
    },
    id::{GroupId, NetworkId, PeerId, UniqueId},
    system::{clock::Clock, random::Random, tasks::Tasks},
    transport::{
        Admission, CloseReason, Config, Link, Transport, TransportSetup,
        sim::{SimConfig, SimNet},
    },
};

/// Lets everybody in.
#[derive(Debug)]
struct Open;

impl Admission for Open {
    fn offer(&self, _: PeerId) -> Bytes {
        Bytes::new()
    }

    fn bodies(&self, _: PeerId, _: &[u8]) -> Result<Bytes, CloseReason> {
        Ok(Bytes::new())
    }

    fn admit(&self, _: PeerId, _: &[u8], _: &[u8]) -> Result<(), CloseReason> {
        Ok(())
    }
}

struct Node {
    id: PeerId,
    transport: Transport,
    bonds: BondRegistry,
    tasks: Tasks,
}

impl Node {
    fn new(net: &SimNet, seed: u8) -> Self {
        let parts = parts(seed);
        let (tasks, random) = (parts.tasks.clone(), parts.random.clone());
        Self::on(Transport::simulated(parts, net), tasks, random)
    }

    fn on(transport: Transport, tasks: Tasks, random: Random) -> Self {
        transport.set_admission(Arc::new(Open));
        let bonds = BondRegistry::start(BondRegistryParts {
            clock: crate::system::clock::Clock::system(),
            transport: transport.clone(),
            tasks: tasks.child(),
            random,
            handshake_timeout: STEP,
        });
        transport.listen();
        Self { id: transport.id(), transport, bonds, tasks }
    }

    fn join(&self, spec: GroupSpec) -> Member {
        let (bonds, events) = self.bonds.join(spec).unwrap();
        Member { id: self.id, bonds, events }
    }

    async fn link(&self, to: &Self) -> Link {
        soon(self.transport.connect(EndpointAddr::new(to.id))).await.unwrap()
    }
}

fn parts(seed: u8) -> TransportSetup {
    TransportSetup {
        keyring: Default::default(),
        network: NetworkId::from("bonds"),
        secret_key: SecretKey::from_bytes(&[seed; 32]),
        start: 1,
        config: Config::default(),
        clock: Clock::starting_at(Timestamp::UNIX_EPOCH),
        random: Random::from_seed(u64::from(seed)),
        tasks: Tasks::new(),
    }
}

/// Nodes in the order of their ids.
fn nodes(net: &SimNet, count: u8) -> Vec<Node> {
    let mut nodes: Vec<_> = (1..=count).map(|seed| Node::new(net, seed)).collect();
    nodes.sort_by_key(|node| node.id);
    nodes
}

fn net(seed: u64) -> SimNet {
    SimNet::new(seed, SimConfig::default())
}

fn spec(session: u64) -> GroupSpec {
    spec_of("group", session)
}

fn spec_of(name: &str, session: u64) -> GroupSpec {
    GroupSpec {
        dry_runs: Vec::new(),
        keyring: Default::default(),
        types: Box::new(Vec::new),
        witness: None,
        formats: None,
        id: GroupId::from(name),
        secret: UniqueId::from("key"),
        agreement: agreement(),
        session,
        observer: false,
        status: Bytes::from(format!("status {session}")),
        check_tickets: Arc::new(|_| std::future::ready(true).boxed()),
        handler: Box::new(|from, request| {
            let response = format!("{} bytes of {}", request.len(), from.session());
            std::future::ready((!request.is_empty()).then(|| response.into())).boxed()
        }),
    }
}

/// Returns the first message of an opener that has only the group's original key.
fn opener_claim(version: u16, group: GroupId, proofs: &handshake::Proofs) -> handshake::Claim {
    let proof = proofs.of(handshake::HandshakeSide::Opener);
    handshake::Claim { version, group, proof, newer_proof: None, rotation_proof: None }
}

struct Member {
    id: PeerId,
    bonds: GroupBonds,
    events: mpsc::Receiver<Box<BondEvent>>,
}

impl Member {
    async fn event(&mut self) -> BondEvent {
        *soon(self.events.recv()).await.expect("the worker is told")
    }

    async fn up(&mut self) -> BondHandle {
        match self.event().await {
            BondEvent::Up(bond) => bond,
            other => panic!("{other:?}"),
        }
    }

    async fn down(&mut self) -> (BondHandle, CloseReason) {
        match self.event().await {
            BondEvent::Down { bond, reason } => (bond, reason),
            other => panic!("{other:?}"),
        }
    }

    async fn message(&mut self) -> (MemberId, Bytes) {
        match self.event().await {
            BondEvent::Message { from, message } => (from, message),
            other => panic!("{other:?}"),
        }
    }

    async fn mismatch(&mut self) -> Mismatch {
        match self.event().await {
            BondEvent::Mismatch { mismatch, .. } => *mismatch,
            other => panic!("{other:?}"),
        }
    }

    fn set_peers(&self, peers: &[PeerId]) {
        self.bonds.set_peers(&peers.iter().copied().collect());
    }

    /// Nothing happens for a while.
    async fn stays_silent(&mut self, span: Duration) {
        if let Ok(event) = timeout(span, self.events.recv()).await {
            panic!("{event:?}");
        }
    }
}

/// Two members that are bonded; the first is the smaller one.
struct Pair {
    nodes: Vec<Node>,
    a: Member,
    b: Member,
    /// The bond with `b`, and that with `a`.
    to_b: BondHandle,
    to_a: BondHandle,
}

async fn pair() -> Pair {
    pair_on(&net(1)).await
}

async fn pair_on(net: &SimNet) -> Pair {
    let nodes = nodes(net, 2);
    let (mut a, mut b) = (nodes[0].join(spec(1)), nodes[1].join(spec(2)));
    a.set_peers(&[b.id]);
    b.set_peers(&[a.id]);
    let (to_b, to_a) = (a.up().await, b.up().await);
    Pair { nodes, a, b, to_b, to_a }
}

/// Awaits a future that must complete soon.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(30), future).await.expect("it takes too long")
}

const LIMIT: Duration = Duration::from_secs(1);
/// The timeout for one step of the handshake; not the default.
const STEP: Duration = Duration::from_millis(1700);

/// Answers with what it is asked, a while later; echoes appends; keeps snapshots.
#[derive(Debug, Default)]
pub(crate) struct Toy {
    delay: Duration,
    gone: bool,
    /// The member to which it sends heartbeats.
    follower: Option<MemberId>,
    stamp: Mutex<Option<LeaseStamp>>,
    /// Counts the calls that heartbeats make.
    visits: AtomicUsize,
    streams: AtomicUsize,
    snapshot: Arc<Mutex<Option<(Bytes, Bytes)>>>,
}
