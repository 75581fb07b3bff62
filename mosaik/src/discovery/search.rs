//! Tracks the evidence that a starting node has peers which it has not met yet.
//!
//! A node that sees nobody may be the first of its network, or may have restarted. The sources report
//! here what they still expect, and groups wait for that before they go on alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use crate::{
    id::{GroupId, PeerId},
    transport::Transport,
    util::sync::Mutex,
};

/// The time after its start for which a node waits for peers. It outlasts a DNS cache of 30 s.
pub(crate) const SEARCH_LIMIT: Duration = Duration::from_secs(45);
/// The time that a first peer gets to connect and send its catalog. Its connection to this node's
/// previous run may have to time out first.
const CONTACT_LIMIT: Duration = Duration::from_secs(10);
/// The same for an address that a source has found, which may be that of a stopped node.
const FOUND_LIMIT: Duration = Duration::from_secs(3);

/// The time in which its former peers find a bootstrap node that has restarted. New nodes may be quicker.
const REDIAL_TIME: Duration = Duration::from_secs(1);

/// The evidence of a peer that this node has not met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExpectedPeer {
    /// No bootstrap node has responded. Holds the name of one.
    Bootstrap(String),
    /// The first lookup in the DHT has not ended.
    Dht,
    /// A first peer is known, and its catalog has not arrived.
    Connecting,
    /// This node has just met a peer by a bootstrap address, at which either may have restarted.
    Redial,
}

/// Completes "waits for".
impl fmt::Display for ExpectedPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bootstrap(name) => write!(f, "the bootstrap node {name}"),
            Self::Dht => f.write_str("the first lookup in the DHT"),
            Self::Connecting => f.write_str("the catalog of a first peer"),
            Self::Redial => f.write_str("the bootstrap node's other peers"),
        }
    }
}

/// The progress of a node's search for its network.
pub(crate) struct PeerSearch {
    transport: Transport,
    deadline: Instant,
    state: Mutex<SearchState>,
    retries: watch::Sender<()>,
    /// Notified when [`Self::take_shared_groups`] has news.
    pub(super) has_shared: Notify,
}

#[derive(Default)]
struct SearchState {
    /// The bootstrap nodes other than this node, each with true while it is reached.
    bootstrap: BTreeMap<String, bool>,
    has_reached_bootstrap: bool,
    awaits_dht: bool,
    /// The end of the wait for the first peer's catalog.
    contact_deadline: Option<Instant>,
    has_synced: bool,
    /// The time at which a bootstrap address first led to another node.
    identified_at: Option<Instant>,
    /// The groups that the previous run shared with peers that local discovery does not find.
    remembered_groups: BTreeSet<GroupId>,
    /// The groups that are yet to be stored, by their other members. `None` without a data directory.
    shared_groups: Option<BTreeMap<PeerId, BTreeSet<GroupId>>>,
}

impl PeerSearch {
    pub(super) fn new(transport: Transport) -> Self {
        Self {
            transport,
            deadline: Instant::now() + SEARCH_LIMIT,
            state: Mutex::default(),
            retries: watch::Sender::default(),
            has_shared: Notify::new(),
        }
    }

    /// Returns true once [`SEARCH_LIMIT`] has passed.
    pub(crate) fn is_over(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Returns the reason to expect a peer that the catalog lacks.
    pub(crate) fn expected_peer(&self) -> Option<ExpectedPeer> {
        let state = self.state.lock();
        if !state.has_reached_bootstrap
            && let Some(name) = state.bootstrap.keys().next()
        {
            return Some(ExpectedPeer::Bootstrap(name.clone()));
        }

        if state.has_synced {
            let met_at = state.identified_at.or(self.transport.first_id_request())?;
            return (met_at.elapsed() < REDIAL_TIME).then_some(ExpectedPeer::Redial);
        }

        let requested = self.transport.first_id_request().map(|at| at + CONTACT_LIMIT);
        if state.contact_deadline.max(requested) > Some(Instant::now()) {
            return Some(ExpectedPeer::Connecting);
        }
        state.awaits_dht.then_some(ExpectedPeer::Dht)
    }

    /// Returns true if the previous run shared the group with a peer that local discovery does not find.
    pub(crate) fn remembers(&self, group: &GroupId) -> bool {
        self.state.lock().remembered_groups.contains(group)
    }

    /// Records for the next run that a peer holds a copy of the group.
    pub(crate) fn on_shared_group(&self, group: GroupId, peer: PeerId) {
        if let Some(shared) = &mut self.state.lock().shared_groups {
            shared.entry(peer).or_default().insert(group);
            self.has_shared.notify_one();
        }
    }

    /// Makes the sources dial the bootstrap nodes and the remembered peers now. Returns true if that
    /// may find a peer.
    pub(crate) fn retry(&self) -> bool {
        self.retries.send_replace(());

        let is_alone = self.transport.links().is_empty();
        let state = self.state.lock();
        state.bootstrap.values().any(|is_reached| !is_reached)
            || is_alone && !state.remembered_groups.is_empty()
    }

    /// Returns a receiver that is notified of each [`Self::retry`].
    pub(super) fn retries(&self) -> watch::Receiver<()> {
        self.retries.subscribe()
    }

    pub(super) fn expect_bootstrap(&self, name: String) {
        self.state.lock().bootstrap.insert(name, false);
    }

    /// Stops expecting a bootstrap node that has turned out to be this node.
    pub(super) fn on_own_bootstrap(&self, name: &str) {
        self.state.lock().bootstrap.remove(name);
    }

    pub(super) fn set_bootstrap_reached(&self, name: &str, is_reached: bool) {
        if is_reached {
            self.on_connected();
        }

        let mut state = self.state.lock();
        state.has_reached_bootstrap |= is_reached;
        if let Some(known) = state.bootstrap.get_mut(name) {
            *known = is_reached;
        }
    }

    #[cfg(feature = "dht")]
    pub(super) fn awaits_dht(&self) -> bool {
        let state = self.state.lock();
        state.awaits_dht && !state.has_synced
    }

    pub(super) fn set_awaits_dht(&self, awaits: bool) {
        self.state.lock().awaits_dht = awaits;
    }

    /// Only the first address counts, because sources report those of stopped nodes again and again.
    pub(super) fn on_found(&self) {
        self.state.lock().contact_deadline.get_or_insert(Instant::now() + FOUND_LIMIT);
    }

    pub(super) fn on_identified(&self) {
        self.state.lock().identified_at.get_or_insert_with(Instant::now);
    }

    pub(super) fn on_connected(&self) {
        self.state.lock().contact_deadline = Some(Instant::now() + CONTACT_LIMIT);
    }

    pub(super) fn on_synced(&self) {
        self.state.lock().has_synced = true;
    }

    /// Sets the groups of the previous run, and begins to collect those of this one.
    pub(super) fn set_remembered_groups(&self, groups: BTreeSet<GroupId>) {
        let mut state = self.state.lock();
        state.remembered_groups = groups;
        state.shared_groups = Some(BTreeMap::new());
    }

    /// Returns what [`Self::on_shared_group`] has recorded since the last call.
    pub(super) fn take_shared_groups(&self) -> BTreeMap<PeerId, BTreeSet<GroupId>> {
        self.state.lock().shared_groups.as_mut().map(std::mem::take).unwrap_or_default()
    }
}
