//! Counters for the traffic between a member and its peers.

use std::sync::atomic::{AtomicU64, Ordering};

/// The messages that a member has sent and received in one group on all lanes, and their bytes
/// without framing and encryption. Heartbeats are not counted, since all groups share them.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) sent: BondTrafficCounter,
    pub(crate) received: BondTrafficCounter,
}

/// The counters of one direction.
#[derive(Debug, Default)]
pub(crate) struct BondTrafficCounter {
    messages: AtomicU64,
    bytes: AtomicU64,
}

impl BondTrafficCounter {
    /// Counts one message of this length.
    pub(super) fn add(&self, bytes: usize) {
        self.messages.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}
