//! The table of a node's neighbours.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{sync::Notify, time::Instant};

use super::{
    outbox::Outbox,
    shares::{GossipQuotaStatus, GossipQuotas},
};
use crate::{discovery::catalog::News, id::PeerId, transport::CloseReason, util::sync::Mutex};

/// The most neighbours that a node has. Further peers choose somebody else.
const MAX_NEIGHBORS: usize = 12;
/// The longest time that heartbeats are delayed for batching.
const BEATS_PAUSE: Duration = Duration::from_secs(5);
/// Frequent heartbeats are delayed by at most their interval divided by this.
const BEATS_PAUSE_PART: u32 = 16;

/// The neighbours of one node, shared by the tasks that talk to them.
#[derive(Debug)]
pub(in crate::discovery) struct Neighbors {
    me: PeerId,
    table: Mutex<NeighborTable>,
    beats_pause: Duration,
    /// Notified when a neighbour is lost.
    pub(in crate::discovery) lost: Notify,
}

#[derive(Debug, Default)]
struct NeighborTable {
    neighbors: BTreeMap<PeerId, Neighbor>,
    streams: u64,
    shares: GossipQuotas,
}

#[derive(Debug)]
struct Neighbor {
    /// Tells the streams of one peer apart.
    stream: u64,
    is_chosen: bool,
    /// None until the peer has agreed.
    outbox: Option<Arc<Outbox>>,
}

impl Neighbors {
    pub(in crate::discovery) fn new(me: PeerId, announce_interval: Duration) -> Self {
        let beats_pause = BEATS_PAUSE.min(announce_interval / BEATS_PAUSE_PART);
        Self { me, table: Mutex::default(), beats_pause, lost: Notify::new() }
    }

    pub(in crate::discovery) fn count(&self) -> usize {
        let table = self.table.lock();
        table.neighbors.values().filter(|neighbor| neighbor.outbox.is_some()).count()
    }

    /// All neighbours.
    pub(in crate::discovery) fn peers(&self) -> Vec<PeerId> {
        let table = self.table.lock();
        let agreed = table.neighbors.iter().filter(|(_, neighbor)| neighbor.outbox.is_some());
        agreed.map(|(peer, _)| *peer).collect()
    }

    /// Returns the number of neighbours that this node chose, including those yet to respond.
    pub(in crate::discovery) fn chosen(&self) -> usize {
        self.table.lock().neighbors.values().filter(|neighbor| neighbor.is_chosen).count()
    }

    /// Returns true if the peer is a neighbour, or is being asked.
    pub(in crate::discovery) fn contains(&self, peer: &PeerId) -> bool {
        self.table.lock().neighbors.contains_key(peer)
    }

    /// Queues an update about `peer` for all neighbours except its sender, `from`.
    pub(in crate::discovery) fn spread(&self, peer: PeerId, news: News, from: Option<PeerId>) {
        for (neighbor, Neighbor { outbox, .. }) in &self.table.lock().neighbors {
            // A peer needs no update about itself.
            if *neighbor != peer
                && Some(*neighbor) != from
                && let Some(outbox) = outbox
            {
                outbox.add(peer, news);
            }
        }
    }

    /// Charges one update to a peer's quota.
    pub(super) fn take_share(&self, peer: PeerId) -> GossipQuotaStatus {
        let now = Instant::now();
        let shares = &mut self.table.lock().shares;
        shares.expire(now);
        shares.take(peer, now)
    }

    /// Registers an outgoing `Join`. Returns `None` if the peer is in the table already.
    pub(super) fn request(self: &Arc<Self>, peer: PeerId) -> Option<NeighborGuard> {
        let mut table = self.table.lock();
        if table.neighbors.contains_key(&peer) {
            return None;
        }
        Some(self.enter(&mut table, peer, true, None))
    }

    /// Accepts or refuses a peer's `Join`.
    pub(super) fn accept(
        self: &Arc<Self>,
        peer: PeerId,
    ) -> Result<(NeighborGuard, Arc<Outbox>), CloseReason> {
        let mut table = self.table.lock();
        match table.neighbors.get(&peer) {
            // Both sent `Join`: the request from the smaller id wins.
            Some(Neighbor { outbox: None, .. }) if self.me < peer => {
                return Err(CloseReason::Duplicate);
            }
            // The peer no longer uses the earlier stream, so replace it.
            Some(_) => {}
            None if table.neighbors.len() >= MAX_NEIGHBORS => return Err(CloseReason::NoCapacity),
            None => {}
        }

        let outbox = Arc::new(Outbox::new(self.beats_pause));
        Ok((self.enter(&mut table, peer, false, Some(outbox.clone())), outbox))
    }

    fn enter(
        self: &Arc<Self>,
        table: &mut NeighborTable,
        peer: PeerId,
        is_chosen: bool,
        outbox: Option<Arc<Outbox>>,
    ) -> NeighborGuard {
        table.streams += 1;
        let stream = table.streams;
        table.neighbors.insert(peer, Neighbor { stream, is_chosen, outbox });
        NeighborGuard { neighbors: self.clone(), peer, stream }
    }
}

/// Keeps a peer in the neighbour table until dropped.
#[derive(Debug)]
pub(super) struct NeighborGuard {
    neighbors: Arc<Neighbors>,
    peer: PeerId,
    stream: u64,
}

impl NeighborGuard {
    /// Marks the `Join` as accepted. Returns `None` if the peer's own `Join` has replaced it.
    pub(super) fn agreed(&self) -> Option<Arc<Outbox>> {
        let mut table = self.neighbors.table.lock();
        let neighbor = table.neighbors.get_mut(&self.peer)?;
        if neighbor.stream != self.stream {
            return None;
        }

        let outbox = Arc::new(Outbox::new(self.neighbors.beats_pause));
        Some(neighbor.outbox.insert(outbox).clone())
    }
}

impl Drop for NeighborGuard {
    fn drop(&mut self) {
        let mut table = self.neighbors.table.lock();
        let is_current = |neighbor: &Neighbor| neighbor.stream == self.stream;
        if table.neighbors.get(&self.peer).is_some_and(is_current) {
            let removed = table.neighbors.remove(&self.peer);
            // A failed `Join` is reported separately, so that it is retried with backoff.
            if removed.is_some_and(|neighbor| neighbor.outbox.is_some()) {
                self.neighbors.lost.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    fn peers() -> Vec<PeerId> {
        let mut peers: Vec<_> =
            (0..20).map(|seed| SecretKey::from_bytes(&[seed; 32]).public()).collect();
        peers.sort();
        peers
    }

    fn neighbors_of(me: PeerId) -> Arc<Neighbors> {
        Arc::new(Neighbors::new(me, Duration::from_secs(45)))
    }

    #[test]
    fn simultaneous_joins_keep_one_request() {
        let peers = peers();
        let [a, b] = [neighbors_of(peers[0]), neighbors_of(peers[1])];
        let (request_b, request_a) = (a.request(peers[1]).unwrap(), b.request(peers[0]).unwrap());
        assert_eq!(a.accept(peers[1]).err(), Some(CloseReason::Duplicate));
        let (_guard, _) = b.accept(peers[0]).unwrap();
        assert!(request_b.agreed().is_some());
        assert!(request_a.agreed().is_none());
        drop(request_a);
        assert_eq!((a.count(), b.count()), (1, 1));
        drop(request_b);
        assert_eq!((a.count(), a.chosen()), (0, 0));
    }

    #[test]
    fn full_neighbour_table_refuses_joins() {
        let peers = peers();
        let neighbors = neighbors_of(peers[0]);
        let accepted: Vec<_> =
            peers[1..].iter().filter_map(|peer| neighbors.accept(*peer).ok()).collect();
        assert_eq!(accepted.len(), MAX_NEIGHBORS);
        let again = neighbors.accept(peers[1]);
        assert!(again.is_ok(), "a neighbour may ask again");
        assert_eq!(neighbors.accept(peers[19]).err(), Some(CloseReason::NoCapacity));
    }

    #[tokio::test]
    async fn news_reaches_all_neighbours_except_its_source() {
        let peers = peers();
        let neighbors = neighbors_of(peers[0]);
        let accepted: Vec<_> = peers[1..5].iter().map(|peer| neighbors.accept(*peer)).collect();
        neighbors.spread(peers[1], News::Record, Some(peers[2]));
        for (index, accepted) in accepted.into_iter().enumerate() {
            let (_guard, outbox) = accepted.unwrap();
            let sent = futures::FutureExt::now_or_never(outbox.next());
            let expected = (index >= 2).then(|| vec![(peers[1], News::Record)]);
            assert_eq!(sent, expected);
        }
    }
}
