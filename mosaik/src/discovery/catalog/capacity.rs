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
    Indirect,
    /// The peer is connected, or has just sent its record itself.
    Met,
}

/// The sort key of a peer: the lowest is dropped first.
type RetentionKey = (RetentionPriority, Reverse<usize>);

/// Tracks the size and priority of each known peer.
#[derive(Debug, Default)]
pub(super) struct CatalogCapacity {
    keys: HashMap<PeerId, RetentionKey>,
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
    pub(super) fn set(&mut self, peer: PeerId, key: Option<(RetentionPriority, usize)>) {
        let key = key.map(|(priority, size)| (priority, Reverse(size)));
        if self.keys.get(&peer).copied() == key {
            return;
        }

        let old = match key {
            Some(key) => self.keys.insert(peer, key),
            None => self.keys.remove(&peer),
        };
        if let Some(old @ (_, Reverse(size))) = old {
            self.order.remove(&(old, peer));
            self.bytes -= size;
        }
        if let Some(key @ (_, Reverse(size))) = key {
            self.order.insert((key, peer));
            self.bytes += size;
        }
    }

    /// Returns the peers to drop so that `peer` can take `size` bytes, or `None` if it cannot fit.
    ///
    /// Only peers of lower priority, or larger ones of the same priority, are dropped. A dropped
    /// peer therefore cannot displace the one that displaced it.
    pub(super) fn victims(
        &self,
        peer: &PeerId,
        priority: RetentionPriority,
        size: usize,
        limits: CatalogLimits,
    ) -> Option<Vec<PeerId>> {
        let own = self.keys.get(peer);
        let mut bytes = self.bytes - own.map_or(0, |(_, Reverse(held))| *held) + size;
        let mut peers = self.keys.len() + usize::from(own.is_none());
        let claim = (priority, Reverse(size));
        let mut victims = Vec::new();

        // Traces take no bytes, so they are dropped only if there are too many peers.
        let first = if peers > limits.peers {
            RetentionPriority::Trace
        } else {
            RetentionPriority::Outside
        };
        for (key, victim) in self.order.range(((first, Reverse(usize::MAX)), *peer)..) {
            if bytes <= limits.bytes && peers <= limits.peers || *key >= claim {
                break;
            }
            let (_, Reverse(freed)) = *key;
            let is_of_use = peers > limits.peers || freed > 0;
            if victim != peer && is_of_use {
                bytes -= freed;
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

    fn capacity(keys: &[(u8, RetentionPriority, usize)]) -> CatalogCapacity {
        let mut capacity = CatalogCapacity::default();
        for (seed, priority, size) in keys {
            capacity.set(peer(*seed), Some((*priority, *size)));
        }
        capacity
    }

    const LIMITS: CatalogLimits = CatalogLimits { bytes: 100, peers: 4 };

    #[test]
    fn nothing_is_evicted_below_the_limits() {
        let capacity =
            capacity(&[(1, RetentionPriority::Trace, 0), (2, RetentionPriority::Outside, 50)]);
        assert_eq!(
            capacity.victims(&peer(3), RetentionPriority::Outside, 50, LIMITS),
            Some(vec![])
        );
        assert_eq!(capacity.victims(&peer(3), RetentionPriority::Outside, 51, LIMITS), None);
        // The bytes that a peer already occupies count as available to it.
        assert_eq!(
            capacity.victims(&peer(2), RetentionPriority::Outside, 100, LIMITS),
            Some(vec![])
        );
    }

    #[test]
    fn lowest_priority_then_largest_is_evicted() {
        let capacity = capacity(&[
            (1, RetentionPriority::Met, 40),
            (2, RetentionPriority::Indirect, 10),
            (3, RetentionPriority::Indirect, 30),
            (4, RetentionPriority::Outside, 20),
        ]);
        let victims = |priority, size| capacity.victims(&peer(4), priority, size, LIMITS);
        assert_eq!(victims(RetentionPriority::Met, 20), Some(vec![]));
        assert_eq!(victims(RetentionPriority::Met, 21), Some(vec![peer(3)]));
        assert_eq!(victims(RetentionPriority::Met, 60), Some(vec![peer(3), peer(2)]));
        assert_eq!(victims(RetentionPriority::Met, 61), None);
        // Of the same priority, only larger ones.
        assert_eq!(victims(RetentionPriority::Indirect, 29), Some(vec![peer(3)]));
        assert_eq!(victims(RetentionPriority::Indirect, 30), None);
        assert_eq!(victims(RetentionPriority::Outside, 21), None);
    }

    #[test]
    fn traces_are_evicted_only_for_the_peer_limit() {
        let mut capacity = capacity(&[
            (1, RetentionPriority::Trace, 0),
            (2, RetentionPriority::Trace, 0),
            (3, RetentionPriority::Indirect, 90),
            (4, RetentionPriority::Indirect, 10),
        ]);
        let victims = |capacity: &CatalogCapacity, priority, size| {
            capacity.victims(&peer(5), priority, size, LIMITS)
        };
        assert_eq!(victims(&capacity, RetentionPriority::Trace, 0), None);
        let evicted = victims(&capacity, RetentionPriority::Indirect, 0).unwrap();
        assert_eq!(evicted.len(), 1);
        assert!([peer(1), peer(2)].contains(&evicted[0]));
        capacity.set(peer(1), None);
        assert_eq!(victims(&capacity, RetentionPriority::Indirect, 10), Some(vec![peer(3)]));
        assert_eq!(victims(&capacity, RetentionPriority::Trace, 0), Some(vec![]));
    }
}
