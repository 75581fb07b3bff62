//! Choosing neighbours for the gossip.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{
    discovery::{catalog::Catalog, gossip::Neighbors},
    id::PeerId,
    system::random::Random,
    util::backoff::Backoff,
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

/// Chooses the peers to request as neighbours, and backs off from those that refuse.
#[derive(Debug, Default)]
pub(super) struct NeighborChooser {
    backoffs: NeighborBackoffs,
    retry_at: Option<Instant>,
}

impl NeighborChooser {
    /// Returns random peers to request, if there are too few neighbours. It chooses among all known
    /// peers, not only connected ones, so that tightly connected clusters do not become isolated.
    pub(super) fn choose(
        &mut self,
        catalog: &Catalog,
        neighbors: &Neighbors,
        is_steady: bool,
        now: Instant,
        random: &Random,
    ) -> Vec<PeerId> {
        let wanted = if is_steady { CHOSEN } else { CHOSEN_AT_FIRST };
        let missing = wanted.saturating_sub(neighbors.chosen());
        self.retry_at = None;
        if missing == 0 {
            return Vec::new();
        }

        self.backoffs.expire(now);
        let is_free =
            |peer: &PeerId| !neighbors.contains(peer) && !self.backoffs.contains(peer, now);
        let peers = random_peers(catalog, missing, is_free, random);
        if peers.len() < missing {
            self.retry_at = self.backoffs.next(now);
        }
        peers
    }

    /// Returns the time at which to choose again, if the last choice found too few peers.
    pub(super) fn next(&self) -> Option<Instant> {
        self.retry_at
    }

    pub(super) fn on_accepted(&mut self, peer: &PeerId) {
        self.backoffs.0.remove(peer);
    }

    pub(super) fn on_refused(&mut self, peer: PeerId, now: Instant) {
        self.backoffs.add(peer, now);
    }

    /// Clears all backoffs, because the new address may have made peers reachable.
    pub(super) fn on_address_change(&mut self) {
        self.backoffs.0.clear();
    }
}

/// Returns up to `count` random peers with a signed record that `keep` accepts.
pub(super) fn random_peers(
    catalog: &Catalog,
    count: usize,
    keep: impl Fn(&PeerId) -> bool,
    random: &Random,
) -> Vec<PeerId> {
    let mut peers: Vec<_> = catalog.signed_peers().map(|entry| *entry.id()).filter(keep).collect();
    let count = count.min(peers.len());
    (0..count).map(|_| peers.swap_remove(random.below(peers.len()))).collect()
}

/// The peers whose last request to become a neighbour failed.
#[derive(Debug, Default)]
struct NeighborBackoffs(BTreeMap<PeerId, NeighborBackoff>);

#[derive(Clone, Copy, Debug)]
struct NeighborBackoff {
    until: Instant,
    backoff: Backoff,
}

impl NeighborBackoffs {
    fn add(&mut self, peer: PeerId, now: Instant) {
        let first =
            NeighborBackoff { until: now, backoff: Backoff::new(FIRST_PAUSE, LONGEST_PAUSE) };
        let pause = self.0.entry(peer).or_insert(first);
        pause.until = now + pause.backoff.pause();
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

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn refusing_peer_is_retried_with_backoff() {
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
