//! The time of a heartbeat that many groups share.

use std::sync::Arc;

use tokio::time::Instant;

use crate::util::sync::Mutex;

/// The start of the leases of all groups in one heartbeat. Advancing it renews them without
/// touching a group. Clones share the time, and are equal.
#[derive(Clone, Debug)]
pub(crate) struct LeaseStamp(Arc<Mutex<HeartbeatTimes>>);

#[derive(Debug)]
struct HeartbeatTimes {
    lease_start: Instant,
    sent: Instant,
}

impl LeaseStamp {
    pub(crate) fn new(lease_start: Instant, sent: Instant) -> Self {
        Self(Arc::new(Mutex::new(HeartbeatTimes { lease_start, sent })))
    }

    pub(crate) fn get(&self) -> Instant {
        self.0.lock().lease_start
    }

    /// Returns the earliest time at which the leader may have sent the last heartbeat. A follower's lease
    /// starts only when that arrives.
    pub(crate) fn sent(&self) -> Instant {
        self.0.lock().sent
    }

    pub(crate) fn advance(&self, lease_start: Instant, sent: Instant) {
        let mut times = self.0.lock();
        times.lease_start = lease_start.max(times.lease_start);
        times.sent = sent.max(times.sent);
    }
}

impl PartialEq for LeaseStamp {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
