//! Limits how many producers a consumer dials at once, and queues the others. It does no I/O.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{discovery::PeerEntry, id::PeerId};

/// The number of not yet reached producers that are dialled at once. The rest wait, those with the
/// fewest attempts first. It is limited because a peer can announce any number of producers that do
/// not exist.
pub(super) const MAX_DIALS: usize = 256;
/// The interval at which an unreachable producer yields to a waiting one that has also failed.
const EXCHANGE_INTERVAL: Duration = Duration::from_millis(100);

/// The way in which the first waiting producer can be dialled.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DialSlot {
    Free,
    /// The dial of this producer is to be given up and queued again.
    Replace {
        peer: PeerId,
        attempts: u32,
    },
}

/// The sort key of the queue: fewest failed attempts first, then order of arrival.
type ProducerDialOrder = (u32, u64);

#[derive(Debug)]
pub(super) struct ProducerDialQueue {
    order: BTreeMap<ProducerDialOrder, PeerEntry>,
    keys: BTreeMap<PeerId, ProducerDialOrder>,
    arrivals: u64,
    next_exchange: Instant,
}

impl ProducerDialQueue {
    pub(super) fn new(now: Instant) -> Self {
        Self { order: BTreeMap::new(), keys: BTreeMap::new(), arrivals: 0, next_exchange: now }
    }

    /// Queues a producer with `attempts` failed attempts.
    pub(super) fn insert(&mut self, entry: PeerEntry, attempts: u32) {
        self.remove(entry.id());
        let key = (attempts, self.arrivals);
        self.arrivals += 1;
        self.keys.insert(*entry.id(), key);
        self.order.insert(key, entry);
    }

    /// Updates a producer's record; returns false if it is not queued. A restart resets its
    /// attempts.
    pub(super) fn update(&mut self, entry: &PeerEntry) -> bool {
        let Some(key) = self.keys.get(entry.id()) else { return false };
        let Some(known) = self.order.get_mut(key) else { return false };
        let is_restarted =
            entry.update_version().started_at() != known.update_version().started_at();
        *known = entry.clone();
        if is_restarted {
            self.insert(entry.clone(), 0);
        }
        true
    }

    /// Removes a producer, and returns its record and number of attempts.
    pub(super) fn remove(&mut self, peer: &PeerId) -> Option<(PeerEntry, u32)> {
        let key = self.keys.remove(peer)?;
        Some((self.order.remove(&key)?, key.0))
    }

    /// Removes and returns the first producer.
    pub(super) fn next(&mut self) -> Option<(PeerEntry, u32)> {
        let (_, first) = self.order.first_key_value()?;
        let peer = *first.id();
        self.remove(&peer)
    }

    /// Returns a slot for the first producer, given the running `dials` with their failed attempts,
    /// and the number of running `probes`. At the limit, the dial with the most attempts is
    /// replaced: at once for an untried producer, otherwise once per [`EXCHANGE_INTERVAL`].
    pub(super) fn find_slot(
        &mut self,
        dials: impl Iterator<Item = (u32, PeerId)> + Clone,
        probes: usize,
        now: Instant,
    ) -> Option<DialSlot> {
        let (&(least, _), _) = self.order.first_key_value()?;
        if dials.clone().count() + probes < MAX_DIALS {
            return Some(DialSlot::Free);
        }

        let (attempts, peer) = dials.max()?;
        if least >= attempts || least > 0 && now < self.next_exchange {
            return None;
        }
        if least > 0 {
            self.next_exchange = now + EXCHANGE_INTERVAL;
        }
        Some(DialSlot::Replace { peer, attempts })
    }

    /// Schedules the next exchange, if the previous one is past.
    pub(super) fn schedule_exchange(&mut self, now: Instant) {
        if self.next_exchange <= now {
            self.next_exchange = now + EXCHANGE_INTERVAL;
        }
    }

    pub(super) fn next_exchange(&self) -> Instant {
        self.next_exchange
    }

    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;
    use crate::discovery::PeerEntryVersion;

    fn entry(seed: u8, start: u64) -> PeerEntry {
        let peer = SecretKey::from_bytes(&[seed; 32]).public();
        PeerEntry::starting("network".into(), peer.into(), PeerEntryVersion::new(start, start))
    }

    #[test]
    fn queue_orders_by_attempts_then_arrival() {
        let mut waiting = ProducerDialQueue::new(Instant::now());
        for (seed, attempts) in [(1, 2), (2, 0), (3, 1), (4, 0), (5, 0)] {
            waiting.insert(entry(seed, 1), attempts);
        }
        // A changed producer keeps its position; a restarted one is queued anew.
        assert!(waiting.update(&entry(2, 1)));
        assert!(waiting.update(&entry(1, 2)));
        assert!(!waiting.update(&entry(9, 1)));
        let removed = waiting.remove(entry(5, 1).id());
        assert_eq!(removed, Some((entry(5, 1), 0)));
        let order = std::iter::from_fn(|| waiting.next()).collect::<Vec<_>>();
        assert_eq!(order, [(entry(2, 1), 0), (entry(4, 1), 0), (entry(1, 2), 0), (entry(3, 1), 1)]);
        assert!(waiting.is_empty() && waiting.keys.is_empty());
    }
}
