//! Tracks the handlers that a node cannot reach, for all of its callers.
//!
//! The record of a killed node stays in the catalog for minutes, so only a connection shows that a
//! handler runs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use jiff::Timestamp;
use tokio::{
    sync::{
        Semaphore,
        broadcast::{self, error::RecvError},
    },
    time::Instant,
};

use crate::{
    discovery::{Discovery, PeerEntry},
    id::PeerId,
    system::tasks::Tasks,
    transport::{CloseReason, LinkEvent, Transport},
    util::{backoff::Backoff, sync::Mutex},
};

/// A running peer connects within this many round trips, plus [`DIAL_MARGIN`].
const DIAL_ROUND_TRIPS: u32 = 4;
const DIAL_MARGIN: Duration = Duration::from_millis(250);
/// The cap on that time, and its value for a peer whose round trip was never measured.
const LONGEST_DIAL: Duration = Duration::from_secs(1);
/// The pauses between the probes of one peer.
const PROBE_PAUSES: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(30));
/// The most probes at once, so that dead peers leave most of the node's dials to others.
const MAX_PROBES: usize = 8;

/// A peer that has not connected since a call wanted it, or since its connection timed out.
struct SilentPeer {
    /// Identifies the run of the peer.
    started_at: Timestamp,
    /// The time from which it counts as unreachable.
    deadline: Instant,
    next_probe: Instant,
    pauses: Backoff,
}

/// Knows which handlers are connected or unreachable, and probes them in the background.
pub(in crate::functions) struct HandlerLiveness {
    transport: Transport,
    discovery: Discovery,
    tasks: Tasks,
    /// Bounded by the catalog.
    silent: Mutex<BTreeMap<PeerId, SilentPeer>>,
    probes: Arc<Semaphore>,
}

impl HandlerLiveness {
    pub(in crate::functions) fn start(
        transport: &Transport,
        discovery: &Discovery,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let liveness = Arc::new(Self {
            transport: transport.clone(),
            discovery: discovery.clone(),
            tasks: tasks.clone(),
            silent: Mutex::default(),
            probes: Arc::new(Semaphore::new(MAX_PROBES)),
        });

        tasks.spawn("functions.liveness", liveness.clone().follow_links(transport.events()));
        liveness
    }

    pub(super) fn is_connected(&self, peer: &PeerEntry) -> bool {
        *peer.id() == self.transport.id() || self.transport.link(peer.id()).is_some()
    }

    pub(in crate::functions) fn is_unreachable(&self, peer: &PeerEntry) -> bool {
        let is_overdue = self.silent.lock().get(peer.id()).is_some_and(|silent| {
            silent.started_at >= peer.started_at() && silent.deadline <= Instant::now()
        });

        is_overdue && !self.is_connected(peer)
    }

    /// Returns the time by which a peer connects if it runs. It counts from the first call that has
    /// wanted the peer, so later calls do not wait again.
    pub(super) fn deadline(&self, peer: &PeerEntry) -> Instant {
        self.update(peer, |silent| silent.deadline)
    }

    /// Dials a peer in the background, unless that was done lately.
    pub(super) fn probe(&self, peer: &PeerEntry) {
        let Ok(permit) = self.probes.clone().try_acquire_owned() else { return };

        let now = Instant::now();
        let is_due = self.update(peer, |silent| {
            let is_due = silent.next_probe <= now;
            if is_due {
                silent.next_probe = now + silent.pauses.pause();
            }
            is_due
        });

        if is_due {
            let discovery = self.discovery.clone();
            let address = peer.address().clone();
            self.tasks.spawn("functions.probe", async move {
                discovery.probe(address).await;
                drop(permit);
            });
        }
    }

    /// Runs `change` on the state of this run of the peer, which is added if it is missing.
    fn update<T>(&self, peer: &PeerEntry, change: impl FnOnce(&mut SilentPeer) -> T) -> T {
        let started_at = peer.started_at();
        if let Some(known) = self.silent.lock().get_mut(peer.id())
            && known.started_at >= started_at
        {
            return change(known);
        }

        let now = Instant::now();
        let dial_time = match self.discovery.reported_rtt(peer.id()) {
            Some(rtt) => LONGEST_DIAL.min(rtt * DIAL_ROUND_TRIPS + DIAL_MARGIN),
            None => LONGEST_DIAL,
        };
        let deadline = now + dial_time;
        let mut new = SilentPeer { started_at, deadline, next_probe: now, pauses: PROBE_PAUSES };
        let result = change(&mut new);

        let catalog = self.discovery.catalog();
        let mut silent = self.silent.lock();
        silent.retain(|known, _| catalog.get(known).is_some());
        silent.insert(*peer.id(), new);
        result
    }

    async fn follow_links(self: Arc<Self>, mut events: broadcast::Receiver<LinkEvent>) {
        loop {
            match events.recv().await {
                Ok(LinkEvent::Down { peer, reason: CloseReason::TimedOut }) => {
                    if let Some(record) = self.discovery.catalog().get(&peer) {
                        self.update(record, |silent| silent.deadline = Instant::now());
                    }
                }
                Ok(LinkEvent::Down { peer, .. }) => _ = self.silent.lock().remove(&peer),
                Ok(LinkEvent::Up(link)) => _ = self.silent.lock().remove(&link.peer()),
                Err(RecvError::Lagged(_)) => self.silent.lock().clear(),
                Err(RecvError::Closed) => return,
            }
        }
    }
}
