//! The time of a heartbeat that many groups share.

use std::sync::Arc;

use tokio::time::Instant;

use crate::util::sync::Mutex;

/// The start of the leases of all groups in one heartbeat. Advancing it renews them without
/// touching a group. Clones share the time, and are equal.
#[derive(Clone, Debug)]
pub(crate) struct LeaseStamp(Arc<Mutex<Instant>>);

impl LeaseStamp {
    pub(crate) fn new(time: Instant) -> Self {
        Self(Arc::new(Mutex::new(time)))
    }

    pub(crate) fn get(&self) -> Instant {
        *self.0.lock()
    }

    pub(crate) fn advance(&self, to: Instant) {
        let mut time = self.0.lock();
        *time = to.max(*time);
    }
}

impl PartialEq for LeaseStamp {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
