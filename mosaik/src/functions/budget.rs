//! Limits the memory that the requests of calls in progress take, and the responses that wait for their callers.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{id::PeerId, util::sync::Mutex};

/// The total size of the requests in progress on this node. Beyond it calls are refused with
/// `HandlerBusy`.
const NODE_KIB: usize = 256 * 1024;
/// The share of [`NODE_KIB`] for the long requests of one peer, and again for its short ones over
/// 1 KiB. Beyond it a request is refused with `HandlerBusy`, unless it is that peer's only long one.
const PEER_KIB: u32 = 64 * 1024;
/// Requests up to this many bytes are read with their header. Longer ones first need a memory
/// reservation and a concurrency permit.
pub(super) const SHORT_BYTES: usize = 64 * 1024;

/// The KiB that each peer has reserved, for long requests (true) and for short ones.
type PeerReservations = Mutex<BTreeMap<(PeerId, bool), u32>>;

pub(super) struct RequestBudget {
    free_kib: Semaphore,
    by_peer: PeerReservations,
}

impl RequestBudget {
    pub(super) fn new() -> Self {
        Self { free_kib: Semaphore::new(NODE_KIB), by_peer: Mutex::default() }
    }

    /// Reserves memory for a request of `length` bytes; `None` at the node's or the peer's limit.
    pub(super) fn reserve(&self, caller: &PeerId, length: usize) -> Option<RequestReservation<'_>> {
        let size = u32::try_from(length / 1024 + 1).ok()?;
        let _permit = self.free_kib.try_acquire_many(size).ok()?;
        if size == 1 {
            return Some(RequestReservation { _permit, counted: None });
        }

        let key = (*caller, length > SHORT_BYTES);
        let mut totals = self.by_peer.lock();
        let taken = totals.entry(key).or_default();
        if *taken > 0 && *taken + size > PEER_KIB {
            return None;
        }
        *taken += size;
        drop(totals);

        Some(RequestReservation { _permit, counted: Some((&self.by_peer, key, size)) })
    }
}

/// The memory reserved for one request, released on drop.
pub(super) struct RequestReservation<'a> {
    _permit: SemaphorePermit<'a>,
    /// The per-peer totals, the key in them, and the size in KiB.
    counted: Option<(&'a PeerReservations, (PeerId, bool), u32)>,
}

impl Drop for RequestReservation<'_> {
    fn drop(&mut self) {
        let Some((totals, key, size)) = self.counted.take() else { return };
        let mut totals = totals.lock();
        if let Some(taken) = totals.get_mut(&key) {
            *taken -= size;
            if *taken == 0 {
                totals.remove(&key);
            }
        }
    }
}

/// The unread responses of one peer, and of all, from which the calls of a peer that has some are refused
/// with `HandlerBusy`. At twice as much, the responses of calls that have begun are dropped, and their
/// callers get `HandlerFailed`. The items of response streams are counted apart, and fail their stream at
/// twice these limits.
const PEER_RESPONSE_BYTES: usize = 128 << 20;
const NODE_RESPONSE_BYTES: usize = 512 << 20;
/// A peer may always have this much, so that those which do not read cannot stop the others.
const GRANTED_BYTES: usize = 2 << 20;
/// Shorter responses are not counted. The number of open calls bounds them.
const COUNTED_BYTES: usize = 1024;

#[derive(Default)]
pub(super) struct ResponseBudget {
    total: AtomicUsize,
    by_peer: Mutex<BTreeMap<PeerId, usize>>,
}

impl ResponseBudget {
    /// Returns true if a further call of this peer may begin.
    pub(super) fn admits(&self, caller: &PeerId) -> bool {
        let total = self.total.load(Relaxed);
        total <= PEER_RESPONSE_BYTES
            || self.by_peer.lock().get(caller).is_none_or(|unread| fits(*unread, total, 1))
    }

    /// Counts a response, or an item of a stream, until the connection has taken it.
    pub(super) fn reserve<'a>(
        &'a self,
        caller: &'a PeerId,
        bytes: usize,
    ) -> Option<ResponseReservation<'a>> {
        if bytes >= COUNTED_BYTES {
            let mut by_peer = self.by_peer.lock();
            let unread = by_peer.get(caller).unwrap_or(&0) + bytes;
            if !fits(unread, self.total.load(Relaxed) + bytes, 2) {
                return None;
            }

            by_peer.insert(*caller, unread);
            self.total.fetch_add(bytes, Relaxed);
        }

        Some(ResponseReservation { budget: self, caller, bytes })
    }
}

fn fits(of_peer: usize, total: usize, factor: usize) -> bool {
    of_peer <= GRANTED_BYTES
        || of_peer <= PEER_RESPONSE_BYTES * factor && total <= NODE_RESPONSE_BYTES * factor
}

pub(super) struct ResponseReservation<'a> {
    budget: &'a ResponseBudget,
    caller: &'a PeerId,
    bytes: usize,
}

impl Drop for ResponseReservation<'_> {
    fn drop(&mut self) {
        if self.bytes >= COUNTED_BYTES
            && let Entry::Occupied(mut unread) = self.budget.by_peer.lock().entry(*self.caller)
        {
            self.budget.total.fetch_sub(self.bytes, Relaxed);
            *unread.get_mut() -= self.bytes;
            if *unread.get() == 0 {
                unread.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_responses_are_bounded_for_each_peer_and_for_the_node() {
        const MIB: usize = 1 << 20;
        let budget = ResponseBudget::default();
        let peers = [1, 2, 3, 4, 5].map(|seed| iroh::SecretKey::from_bytes(&[seed; 32]).public());
        let fill = |peer| Vec::from_iter((0..2000).map_while(|_| budget.reserve(peer, MIB)));
        let held = peers.each_ref().map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [256, 256, 256, 256, 2]);
        assert_eq!(peers.map(|peer| budget.admits(&peer)), [false, false, false, false, true]);
        drop(held);
        assert!(budget.admits(&peers[0]) && budget.by_peer.lock().is_empty());
    }
}
