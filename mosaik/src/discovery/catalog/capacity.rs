//! The capacity of a catalog, and the order in which a full catalog drops peers.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
};

use crate::id::PeerId;

/// A peer's priority in a full catalog, from lowest to highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RetentionPriority {
    /// Only a heartbeat or a departure is known, no record.
    Trace,
    /// The gate has denied the peer or not validated it yet.
    Outside,
    /// The peer is known only through other peers.
    HeardOf,
    /// The peer is connected, or has just sent its record itself.
    Met,
}

/// The sort key of a peer: the lowest is dropped first.
type RetentionKey = (RetentionPriority, Reverse<usize>);

/// Tracks the size and priority of each known peer.
#[derive(Debug, Default)]
pub(super) struct CatalogCapacity {
    places: HashMap<PeerId, RetentionKey>,
    order: BTreeSet<(RetentionKey, PeerId)>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CatalogLimits {
    pub(super) bytes: usize,
    pub(super) peers: usize,
}

impl CatalogCapacity {
    /// Sets a peer's priority and size in bytes. `None` removes the peer.
    pub(super) fn set(&mut self, peer: PeerId, place: Option<(RetentionPriority, usize)>) {
        let place = place.map(|(standing, size)| (standing, Reverse(size)));
        if self.places.get(&peer).copied() == place {
            return;
        }
        let old = match place {
            Some(place) => self.places.insert(peer, place),
            None => self.places.remove(&peer),
        };
        if let Some(old) = old {
            self.order.remove(&(old, peer));
            self.bytes -= old.1.0;
        }
        if let Some(place) = place {
            self.order.insert((place, peer));
            self.bytes += place.1.0;
        }
    }

    /// Returns the peers to drop so that `peer` can take `size` bytes, or `None` if it cannot fit.
    ///
    /// Only peers of lower priority, or larger ones of the same priority, are dropped. A dropped
    /// peer therefore cannot displace the one that displaced it.
    pub(super) fn make(
        &self,
        peer: &PeerId,
        standing: RetentionPriority,
        size: usize,
        limits: CatalogLimits,
    ) -> Option<Vec<PeerId>> {
        let own = self.places.get(peer);
        let mut bytes = self.bytes - own.map_or(0, |place| place.1.0) + size;
        let mut peers = self.places.len() + usize::from(own.is_none());
        let claim = (standing, Reverse(size));
        let mut victims = Vec::new();
        // Traces take no bytes, so they are dropped only if there are too many peers.
        let first = if peers > limits.peers {
            RetentionPriority::Trace
        } else {
            RetentionPriority::Outside
        };
        for (place, victim) in self.order.range(((first, Reverse(usize::MAX)), *peer)..) {
            if bytes <= limits.bytes && peers <= limits.peers || *place >= claim {
                break;
            }
            let is_of_use = peers > limits.peers || place.1.0 > 0;
            if victim != peer && is_of_use {
                bytes -= place.1.0;
                peers -= 1;
                victims.push(*victim);
            }
        }
        (bytes <= limits.bytes && peers <= limits.peers).then_some(victims)
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    fn peer(seed: u8) -> PeerId {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn room(places: &[(u8, RetentionPriority, usize)]) -> CatalogCapacity {
        let mut room = CatalogCapacity::default();
        for (seed, standing, size) in places {
            room.set(peer(*seed), Some((*standing, *size)));
        }
        room
    }

    const LIMITS: CatalogLimits = CatalogLimits { bytes: 100, peers: 4 };

    #[test]
    fn while_there_is_room_nobody_gives_way() {
        let room = room(&[(1, RetentionPriority::Trace, 0), (2, RetentionPriority::Outside, 50)]);
        assert_eq!(room.make(&peer(3), RetentionPriority::Outside, 50, LIMITS), Some(vec![]));
        assert_eq!(room.make(&peer(3), RetentionPriority::Outside, 51, LIMITS), None);
        // What it takes already is its own.
        assert_eq!(room.make(&peer(2), RetentionPriority::Outside, 100, LIMITS), Some(vec![]));
    }

    #[test]
    fn the_least_gives_way_and_of_these_who_takes_most() {
        let room = room(&[
            (1, RetentionPriority::Met, 40),
            (2, RetentionPriority::HeardOf, 10),
            (3, RetentionPriority::HeardOf, 30),
            (4, RetentionPriority::Outside, 20),
        ]);
        let make = |standing, size| room.make(&peer(4), standing, size, LIMITS);
        assert_eq!(make(RetentionPriority::Met, 20), Some(vec![]));
        assert_eq!(make(RetentionPriority::Met, 21), Some(vec![peer(3)]));
        assert_eq!(make(RetentionPriority::Met, 60), Some(vec![peer(3), peer(2)]));
        assert_eq!(make(RetentionPriority::Met, 61), None);
        // Of the same standing, only larger ones.
        assert_eq!(make(RetentionPriority::HeardOf, 29), Some(vec![peer(3)]));
        assert_eq!(make(RetentionPriority::HeardOf, 30), None);
        assert_eq!(make(RetentionPriority::Outside, 21), None);
    }

    #[test]
    fn traces_give_way_where_there_are_too_many_peers_and_for_nothing_else() {
        let mut room = room(&[
            (1, RetentionPriority::Trace, 0),
            (2, RetentionPriority::Trace, 0),
            (3, RetentionPriority::HeardOf, 90),
            (4, RetentionPriority::HeardOf, 10),
        ]);
        let make =
            |room: &CatalogCapacity, standing, size| room.make(&peer(5), standing, size, LIMITS);
        assert_eq!(make(&room, RetentionPriority::Trace, 0), None);
        let victims = make(&room, RetentionPriority::HeardOf, 0).unwrap();
        assert_eq!(victims.len(), 1);
        assert!([peer(1), peer(2)].contains(&victims[0]));
        room.set(peer(1), None);
        assert_eq!(make(&room, RetentionPriority::HeardOf, 10), Some(vec![peer(3)]));
        assert_eq!(make(&room, RetentionPriority::Trace, 0), Some(vec![]));
    }
}
