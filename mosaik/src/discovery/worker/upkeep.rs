//! Keeps the node in the gossip overlay: dials the peers that sources find, and heals partitions.

use std::time::Duration;

use iroh::EndpointAddr;
use tokio::time::Instant;

use super::{Command, SourceName, Worker};
use crate::{
    discovery::{
        catalog::{Catalog, Effects},
        entry::SignedPeerEntry,
    },
    id::PeerId,
    system::random::Random,
};

/// The neighbour count below which healing dials the peers that sources found.
const NEIGHBORS_MIN: usize = 3;
/// The neighbour count below which a newly found peer is dialled at once.
const FIRST_NEIGHBORS: usize = 2;
/// The interval between checks for too few neighbours.
pub(super) const HEAL_INTERVAL: Duration = Duration::from_secs(5);
/// The first interval of healing and of random syncs, at startup and after the loss of all
/// neighbours. It then doubles.
const INTERVALS_FIRST: Duration = Duration::from_millis(250);
/// The fraction by which these intervals vary at random.
const INTERVALS_JITTER: f64 = 0.5;
/// The fraction by which the redial delays of purged peers vary at random.
const RETRIES_JITTER: f64 = 0.2;

impl Worker {
    /// A source found a peer: it is remembered, and dialled if more neighbours are needed.
    pub(super) fn found(&mut self, source: SourceName, address: EndpointAddr) {
        if address.id == self.shared.me() {
            return;
        }
        self.candidates.add(source, address.clone(), &self.random);
        // The first neighbours lead to more.
        if self.gossip.neighbors.count() + self.candidates.contacts(source) < FIRST_NEIGHBORS {
            self.contact(Some(source), address);
        }
    }

    /// Dials a peer. The dial is charged to `source` if the peer was not known before.
    fn contact(&mut self, source: Option<SourceName>, address: EndpointAddr) {
        let peer = address.id;
        if self.gossip.neighbors.contains(&peer) || !self.candidates.begin(peer, source) {
            return;
        }
        let reach = self.reach.clone();
        self.tasks.for_peer(&peer).spawn("discovery.contact", async move {
            if let Err(error) = reach.contact(address).await {
                tracing::debug!(peer = %peer.fmt_short(), %error, "a peer that was found was not reached");
                let _ = reach.commands.send(Command::Unreachable(peer)).await;
            }
        });
    }

    /// Finds more neighbours if there are too few.
    pub(super) fn heal(&mut self, now: Instant) {
        self.choose_neighbors(now);
        if self.gossip.neighbors.count() < NEIGHBORS_MIN {
            self.contact_candidates();
        }
    }

    /// Dials, for each source, one found peer that is not in the catalog.
    pub(super) fn contact_candidates(&mut self) {
        let catalog = self.shared.catalog();
        for source in self.candidates.sources() {
            let is_unknown = |peer: &PeerId| catalog.get(peer).is_none();
            if self.candidates.has_room(source)
                && let Some(address) = self.candidates.pick(source, is_unknown, &self.random)
            {
                self.contact(Some(source), address);
            }
        }
    }

    /// Drops peers that were silent for too long; they may be behind a partition.
    pub(super) fn purge(&mut self, now: Instant) {
        let date = self.shared.now();
        let silent: Vec<_> = self.shared.change(|state, effects: &mut Effects| {
            state.purge(date, effects);
            let gone = effects.changes.iter().filter(|change| change.new.is_none());
            gone.filter_map(|change| Some(change.old.as_ref()?.address().clone())).collect()
        });
        silent.into_iter().for_each(|address| self.purged.add(address, now));
    }

    /// Dials the purged peers that are due.
    pub(super) fn retry_purged(&mut self, now: Instant) {
        let catalog = self.shared.catalog();
        let is_back = |peer: &PeerId| catalog.get_signed(peer).is_some();
        let jitter = |pause| self.random.jittered(pause, RETRIES_JITTER);
        let due = self.purged.due(now, is_back, jitter);
        due.into_iter().for_each(|address| self.contact(None, address));
    }

    pub(super) fn random_peers(
        &self,
        catalog: &Catalog,
        count: usize,
        keep: impl Fn(&PeerId) -> bool,
    ) -> Vec<PeerId> {
        let peers = catalog.signed_peers().map(|entry: &SignedPeerEntry| *entry.id());
        let mut peers: Vec<_> = peers.filter(keep).collect();
        let count = count.min(peers.len());
        (0..count).map(|_| peers.swap_remove(self.random.below(peers.len()))).collect()
    }
}

/// A jittered timer whose interval doubles up to a maximum.
pub(super) struct UpkeepTimer {
    pub(super) at: Instant,
    next: Duration,
    longest: Duration,
}

impl UpkeepTimer {
    pub(super) fn new(now: Instant, longest: Duration) -> Self {
        Self { at: now + INTERVALS_FIRST, next: INTERVALS_FIRST * 2, longest }
    }

    pub(super) fn restart(&mut self, now: Instant) {
        *self = Self::new(now, self.longest);
    }

    /// Returns true if the interval has reached its maximum.
    pub(super) fn is_steady(&self) -> bool {
        self.next == self.longest
    }

    /// Returns true if the timer is due, and then schedules its next tick.
    pub(super) fn is_due(&mut self, now: Instant, random: &Random) -> bool {
        if self.at > now {
            return false;
        }
        self.at = now + random.jittered(self.next, INTERVALS_JITTER);
        self.next = self.longest.min(self.next * 2);
        true
    }
}
