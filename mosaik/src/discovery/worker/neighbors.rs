//! Choosing neighbours for the gossip.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{Command, SYNC_DELAY, Worker};
use crate::{
    discovery::{gossip, sync::MAX_LEARNED},
    id::PeerId,
};

/// The number of neighbours that a node chooses, given enough peers. Others choose it too, so it
/// has twice as many on average.
const CHOSEN: usize = 3;
/// The number chosen at startup. When many nodes start together, dials are costly and only the
/// earliest nodes are known.
const CHOSEN_AT_FIRST: usize = 2;
/// The first retry delay for a peer that did not become a neighbour. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The longest pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// The interval between syncs with a connected peer that cannot gossip with this node.
const COMPARE_PAUSE: Duration = Duration::from_secs(2);

/// Peers that did not become neighbours when they were asked last.
#[derive(Debug, Default)]
pub(super) struct NeighborBackoffs(BTreeMap<PeerId, NeighborBackoff>);

#[derive(Clone, Copy, Debug)]
struct NeighborBackoff {
    until: Instant,
    length: Duration,
}

impl NeighborBackoffs {
    fn add(&mut self, peer: PeerId, now: Instant) {
        let last = self.0.get(&peer);
        let length = last.map_or(FIRST_PAUSE, |last| LONGEST_PAUSE.min(last.length * 2));
        self.0.insert(peer, NeighborBackoff { until: now + length, length });
    }

    fn contains(&self, peer: &PeerId, now: Instant) -> bool {
        self.0.get(peer).is_some_and(|pause| pause.until > now)
    }

    /// Returns the time at which the next backoff ends.
    fn next(&self, now: Instant) -> Option<Instant> {
        self.0.values().map(|pause| pause.until).filter(|until| *until > now).min()
    }

    /// Removes backoffs that ended long ago.
    fn expire(&mut self, now: Instant) {
        self.0.retain(|_, pause| pause.until + LONGEST_PAUSE > now);
    }
}

impl Worker {
    /// Asks random peers to become neighbours, if there are too few. It chooses among all known
    /// peers, not only connected ones, so that tightly connected clusters do not become isolated.
    pub(super) fn choose_neighbors(&mut self, now: Instant) {
        let wanted = if self.healing.is_steady() { CHOSEN } else { CHOSEN_AT_FIRST };
        let missing = wanted.saturating_sub(self.gossip.neighbors.chosen());
        self.ask_again_at = None;
        if missing == 0 {
            return;
        }
        self.refusing.expire(now);
        let (neighbors, refusing) = (&self.gossip.neighbors, &self.refusing);
        let is_free = |peer: &PeerId| !neighbors.contains(peer) && !refusing.contains(peer, now);
        let peers = self.random_peers(&self.shared.catalog(), missing, is_free);
        if peers.len() < missing {
            self.ask_again_at = self.refusing.next(now);
        }
        for peer in peers {
            let (gossip, reach) = (self.gossip.clone(), self.reach.clone());
            self.tasks.for_peer(&peer).spawn("discovery.gossip", async move {
                if let Err(error) = gossip.choose(&reach, peer).await {
                    tracing::debug!(peer = %peer.fmt_short(), %error, "peer did not become a neighbour");
                    // When the worker is gone, the node is shutting down.
                    let _ = gossip.commands.send(Command::NotNeighbor(peer)).await;
                }
            });
        }
    }

    /// Handles a chosen peer that has become a neighbour.
    pub(super) fn neighbor_up(&mut self, peer: PeerId, now: Instant) {
        self.refusing.0.remove(&peer);
        // A sync delivers the updates that were gossiped earlier.
        self.syncs.want(peer, now);
    }

    /// Backs off from a chosen peer that did not become a neighbour, and chooses another.
    pub(super) fn not_neighbor(&mut self, peer: PeerId, now: Instant) {
        self.refusing.add(peer, now);
        self.choose_neighbors(now);
    }

    /// Clears all backoffs after an address change, which may have made peers reachable.
    pub(super) fn choose_neighbors_anew(&mut self, now: Instant) {
        self.refusing = NeighborBackoffs::default();
        self.choose_neighbors(now);
    }

    /// Schedules a sync with another neighbour to recover the updates dropped from `loud`.
    pub(super) fn compare_with_another(&mut self, loud: &PeerId, now: Instant) {
        let mut others = self.gossip.neighbors.peers();
        others.retain(|peer| peer != loud);
        if !others.is_empty() {
            self.syncs.want(others[self.random.below(others.len())], now + SYNC_DELAY);
        }
    }

    pub(super) fn lost_neighbor(&mut self, now: Instant) {
        if self.gossip.neighbors.count() == 0 {
            self.healing.restart(now);
        }
        self.choose_neighbors(now);
    }

    /// Handles a completed sync that delivered new records of the `learned` peers.
    pub(super) fn compared(&mut self, peer: PeerId, learned: &[PeerId], now: Instant) {
        self.syncs.compared(peer, self.start_of(&peer), now);
        // The peer may have led to a part of the network that the neighbours know nothing of.
        learned.iter().for_each(|learned| self.pass_on(learned, Some(peer)));
        if learned.len() >= MAX_LEARNED {
            let neighbors = self.gossip.neighbors.peers();
            let others = neighbors.into_iter().filter(|neighbor| *neighbor != peer);
            others.for_each(|neighbor| self.syncs.want(neighbor, now));
        }
        let link = self.reach.transport.link(&peer);
        if link.is_some_and(|link| link.version() < gossip::SINCE_VERSION) {
            self.syncs.want(peer, now + COMPARE_PAUSE);
        }
        self.choose_neighbors(now);
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn who_is_no_neighbour_is_asked_again_ever_more_seldom() {
        let [a, b] = [1, 2].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let (mut refusing, mut now) = (NeighborBackoffs::default(), Instant::now());
        refusing.add(a, now);
        assert!(refusing.contains(&a, now) && !refusing.contains(&b, now));
        for _ in 0..20 {
            let next = refusing.next(now).unwrap();
            assert!(!refusing.contains(&a, next));
            refusing.expire(next);
            refusing.add(a, next);
            now = next;
        }
        assert_eq!(refusing.next(now), Some(now + LONGEST_PAUSE));
        refusing.expire(now + 3 * LONGEST_PAUSE);
        assert!(refusing.0.is_empty());
    }
}
