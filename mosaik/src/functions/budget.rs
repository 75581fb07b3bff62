//! Limits the memory that the requests of calls in progress take.

use std::collections::BTreeMap;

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
