//! Keeps commands and queries on blocking threads apart, without blocking a thread of the runtime.

use std::sync::Arc;

use tokio::sync::{OwnedRwLockReadGuard, OwnedSemaphorePermit, RwLock, Semaphore};

/// The most new or slow queries of one member that run at once. Further ones wait.
const MAX_SLOW_QUERIES: usize = 16;

pub(crate) struct QueryGate {
    lock: Arc<RwLock<()>>,
    slow_queries: Arc<Semaphore>,
}

/// Holds commands back while a query runs.
pub(crate) struct QueryGuard {
    _lock: OwnedRwLockReadGuard<()>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Default for QueryGate {
    fn default() -> Self {
        Self { lock: Arc::default(), slow_queries: Arc::new(Semaphore::new(MAX_SLOW_QUERIES)) }
    }
}

impl QueryGate {
    /// Returns the lock that the applier takes for writing before the state's own, for which it would block.
    pub(crate) fn lock(&self) -> Arc<RwLock<()>> {
        self.lock.clone()
    }

    /// Waits for the applier, and a slow query also for a permit. That comes first, so that queries which
    /// lack one hold no command back.
    pub(crate) async fn enter(&self, is_slow: bool) -> QueryGuard {
        // The semaphore is never closed.
        let permit =
            if is_slow { self.slow_queries.clone().acquire_owned().await.ok() } else { None };
        QueryGuard { _lock: self.lock().read_owned().await, _permit: permit }
    }
}
