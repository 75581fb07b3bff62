//! Keeps commands and queries on blocking threads apart, without blocking a thread of the runtime.

use std::sync::Arc;

use tokio::sync::{OwnedRwLockReadGuard, OwnedSemaphorePermit, RwLock, Semaphore};

/// The most new or slow queries of one member that run at once. Further ones wait.
const MAX_SLOW_QUERIES: usize = 16;
/// The same for methods that have been quick. If those turn slow, threads must be left for the disk.
const MAX_QUICK_QUERIES: usize = 64;

pub(crate) struct QueryGate {
    lock: Arc<RwLock<()>>,
    slow_queries: Arc<Semaphore>,
    quick_queries: Arc<Semaphore>,
}

/// Holds commands back while a query runs.
pub(crate) struct QueryGuard {
    _lock: OwnedRwLockReadGuard<()>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Default for QueryGate {
    fn default() -> Self {
        Self {
            lock: Arc::default(),
            slow_queries: Arc::new(Semaphore::new(MAX_SLOW_QUERIES)),
            quick_queries: Arc::new(Semaphore::new(MAX_QUICK_QUERIES)),
        }
    }
}

impl QueryGate {
    /// Returns the lock that the applier takes for writing before the state's own, for which it would block.
    pub(crate) fn lock(&self) -> Arc<RwLock<()>> {
        self.lock.clone()
    }

    /// Waits for a permit, and then for the applier, so that queries without a permit hold no command back.
    pub(crate) async fn enter(&self, is_slow: bool) -> QueryGuard {
        let permits = if is_slow { &self.slow_queries } else { &self.quick_queries };
        // The semaphore is never closed.
        let permit = permits.clone().acquire_owned().await.ok();
        QueryGuard { _lock: self.lock().read_owned().await, _permit: permit }
    }
}
