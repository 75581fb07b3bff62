//! Keeps commands and slow queries apart, without blocking a thread of the runtime.

use std::sync::Arc;

use tokio::sync::RwLock;

/// The most queries of one member that run on blocking threads. Further ones wait.
const MAX_SLOW_QUERIES: u32 = 16;

/// Such a query holds it for reading. The applier takes it for writing before the state's own lock, for
/// which it would block.
pub(crate) struct QueryGate(pub(crate) Arc<RwLock<()>>);

impl Default for QueryGate {
    fn default() -> Self {
        Self(Arc::new(RwLock::with_max_readers((), MAX_SLOW_QUERIES)))
    }
}
