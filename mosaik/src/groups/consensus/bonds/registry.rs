//! The bond registry of a node: its groups by id, and its bonds by peer and number.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::mpsc;

use super::{
    ServedNode,
    bond::BondEvent,
    establish,
    group::{BondGroup, GroupSpec},
    handle::GroupBonds,
    heartbeats::{self, ReceivedList},
    peer::SharedPeerState,
    requests,
};
use crate::{
    groups::consensus::{pacing::PACED_GROUPS, raft::Heartbeat},
    id::{GroupId, PeerId},
    system::{clock::Clock, random::Random, tasks::Tasks},
    transport::{StreamKind, Transport},
    util::sync::Mutex,
};

/// The most events queued for a group's worker; beyond it the streams of its bonds are not read.
const EVENTS: usize = 1024;

/// The dependencies of [`BondRegistry`].
#[derive(Debug)]
pub(crate) struct BondRegistryParts {
    /// Not yet listening: the handlers of bonds, requests and heartbeats are registered on it.
    pub(crate) transport: Transport,
    /// Cancelled before the connections are closed.
    pub(crate) tasks: Tasks,
    pub(crate) random: Random,
    pub(crate) clock: Clock,
    /// The timeout for one step of the handshake.
    pub(crate) handshake_timeout: Duration,
}

/// The bonds of a node. Clones share them.
#[derive(Clone, derive_more::Debug)]
#[debug("BondRegistry({} groups)", _0.groups.lock().len())]
pub(crate) struct BondRegistry(Arc<BondRegistryState>);

pub(super) struct BondRegistryState {
    pub(super) transport: Transport,
    pub(super) tasks: Tasks,
    pub(super) random: Random,
    pub(super) handshake_timeout: Duration,
    clock: Clock,
    peers: Mutex<BTreeMap<PeerId, Weak<SharedPeerState>>>,
    groups: Mutex<BTreeMap<GroupId, Weak<BondGroup>>>,
    /// The bonds by their peers and numbers.
    pub(super) numbers: Mutex<BTreeMap<(PeerId, u64), NumberedBond>>,
    next_number: AtomicU64,
    /// Counts the changes of bonds, Raft nodes and their views.
    changes: AtomicU64,
    /// The heartbeat intervals for which a task runs.
    intervals: Mutex<BTreeSet<Duration>>,
}

type ServedGroup = (Arc<BondGroup>, Arc<ServedNode>);

/// The state that a bond number in a request or heartbeat refers to.
pub(super) struct NumberedBond {
    pub(super) group: Weak<BondGroup>,
    /// The peer's last heartbeat for the group, and the list that had it.
    pub(super) heartbeat: Option<(Arc<ReceivedList>, Heartbeat)>,
}

/// This node is in the group already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node is in the group already")]
pub(crate) struct AlreadyJoined;

impl BondRegistry {
    /// Registers the handlers for incoming handshakes, heartbeats and requests.
    pub(crate) fn start(parts: BondRegistryParts) -> Self {
        let BondRegistryParts { transport, tasks, random, clock, handshake_timeout } = parts;
        let shared = Arc::new(BondRegistryState {
            transport: transport.clone(),
            tasks,
            random,
            handshake_timeout,
            clock,
            peers: Mutex::default(),
            groups: Mutex::default(),
            numbers: Mutex::default(),
            next_number: AtomicU64::new(1),
            changes: AtomicU64::new(0),
            intervals: Mutex::default(),
        });

        // The transport never drops its handlers, so a strong reference would form a cycle.
        let known = Arc::downgrade(&shared);
        transport.serve(StreamKind::Bond, move |link, send, recv| {
            establish::accept(known.clone(), link, send, recv)
        });
        let known = Arc::downgrade(&shared);
        transport.serve(StreamKind::Heartbeat, move |link, send, recv| {
            heartbeats::serve(known.clone(), link, send, recv)
        });
        let known = Arc::downgrade(&shared);
        transport.serve(StreamKind::Group, move |link, send, recv| {
            requests::serve(known.clone(), link, send, recv)
        });

        Self(shared)
    }

    /// Registers a group: peers that prove its key are bonded from now on. The events are for the
    /// group's worker; when it drops their receiver, all bonds end.
    pub(crate) fn join(
        &self,
        spec: GroupSpec,
    ) -> Result<(GroupBonds, mpsc::Receiver<Box<BondEvent>>), AlreadyJoined> {
        let mut groups = self.0.groups.lock();
        if groups.get(&spec.id).is_some_and(|group| group.strong_count() > 0) {
            return Err(AlreadyJoined);
        }

        let (events, receiver) = mpsc::channel(EVENTS);
        let tasks = self.0.tasks.for_group(&spec.id).child();
        let group = Arc::new(BondGroup::new(spec, self.0.clone(), tasks, events));
        groups.insert(group.id, Arc::downgrade(&group));
        Ok((GroupBonds::new(group), receiver))
    }
}

impl BondRegistryState {
    pub(super) fn group(&self, id: &GroupId) -> Option<Arc<BondGroup>> {
        self.groups.lock().get(id)?.upgrade()
    }

    /// Returns this node's clock, in milliseconds since 1970.
    pub(super) fn clock_ms(&self) -> u64 {
        u64::try_from(self.clock.now().as_millisecond()).unwrap_or(0)
    }

    pub(super) fn peer(&self, peer: PeerId) -> Arc<SharedPeerState> {
        let mut peers = self.peers.lock();
        peers.get(&peer).and_then(Weak::upgrade).unwrap_or_else(|| {
            let state = Arc::new(SharedPeerState::default());
            peers.retain(|_, state| state.strong_count() > 0);
            peers.insert(peer, Arc::downgrade(&state));
            state
        })
    }

    pub(super) fn group_count(&self) -> usize {
        self.groups.lock().len()
    }

    pub(super) fn is_paced(&self) -> bool {
        self.group_count() >= PACED_GROUPS
    }

    /// Unregisters a group that the node leaves.
    pub(super) fn forget(&self, group: &BondGroup) {
        let mut groups = self.groups.lock();
        if groups.get(&group.id).is_some_and(|known| std::ptr::eq(known.as_ptr(), group)) {
            groups.remove(&group.id);
        }
    }

    /// Allocates the number by which a peer names a new bond in requests and heartbeats.
    pub(super) fn number(self: &Arc<Self>, peer: PeerId, group: Weak<BondGroup>) -> BondNumber {
        let number = self.next_number();
        self.numbers.lock().insert((peer, number), NumberedBond { group, heartbeat: None });
        BondNumber { peer, number, shared: Arc::downgrade(self) }
    }

    /// Makes the next heartbeats look at each group again. Call it after the change.
    pub(super) fn count_change(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// Returns a number that this node has not used before.
    pub(super) fn next_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the group that this peer names by `number`.
    pub(super) fn numbered(&self, number: u64, peer: &PeerId) -> Option<Arc<BondGroup>> {
        self.numbers.lock().get(&(*peer, number))?.group.upgrade()
    }

    /// Starts the heartbeat task for a group's interval, if the group needs one and none runs.
    pub(super) fn start_heartbeats(self: &Arc<Self>, group: &BondGroup) {
        self.count_change();
        if let Some(interval) = group.heartbeat_handler().map(|served| served.timing().heartbeat)
            && self.intervals.lock().insert(interval)
        {
            self.tasks.spawn("groups.heartbeats", heartbeats::run(self.clone(), interval));
        }
    }

    /// Returns the groups that have this heartbeat interval. On `None`, the interval's task must
    /// end.
    pub(super) fn groups_with(&self, interval: Duration) -> Option<Vec<ServedGroup>> {
        let mut intervals = self.intervals.lock();
        let groups: Vec<_> = self.groups.lock().values().filter_map(Weak::upgrade).collect();
        let served = groups
            .into_iter()
            .filter_map(|group| group.heartbeat_handler().map(|served| (group, served)));
        let found: Vec<_> =
            served.filter(|(_, served)| served.timing().heartbeat == interval).collect();

        if found.is_empty() {
            intervals.remove(&interval);
            return None;
        }
        Some(found)
    }
}

/// The number by which a peer names a bond. Dropping it unregisters the number.
pub(super) struct BondNumber {
    peer: PeerId,
    number: u64,
    shared: Weak<BondRegistryState>,
}

impl BondNumber {
    pub(super) fn get(&self) -> u64 {
        self.number
    }
}

impl Drop for BondNumber {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.numbers.lock().remove(&(self.peer, self.number));
        }
    }
}
