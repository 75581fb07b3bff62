//! Owns an iroh endpoint from binding to drop.

use std::sync::atomic::{AtomicBool, Ordering};

use iroh::endpoint;
use tracing::dispatcher::{self, DefaultGuard, Dispatch};

/// A bound endpoint. It may be dropped anywhere: with a handle that outlived the node or with the
/// runtime, before or during shutdown.
#[derive(Debug)]
pub(super) struct BoundEndpoint {
    // Dropped before the field that follows it.
    endpoint: endpoint::Endpoint,
    quiet: Option<DefaultGuard>,
    is_closing: AtomicBool,
}

impl BoundEndpoint {
    pub(super) fn new(endpoint: endpoint::Endpoint) -> Self {
        Self { endpoint, quiet: None, is_closing: AtomicBool::new(false) }
    }

    pub(super) fn endpoint(&self) -> &endpoint::Endpoint {
        &self.endpoint
    }

    /// Closes all connections, waits until the peers acknowledge or three probe timeouts pass, and
    /// stops iroh's tasks.
    pub(super) async fn close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
        self.endpoint.close().await;
    }
}

impl Drop for BoundEndpoint {
    fn drop(&mut self) {
        if !self.is_closing.load(Ordering::Relaxed) && !self.endpoint.is_closed() {
            tracing::info!(
                "the runtime ended before the node said goodbye: the other nodes notice by its \
                 silence; await `Network::shutdown` before the program ends"
            );
        }
        // iroh reports an endpoint that is dropped before its last connection has drained as an
        // error, and names a method that users of a node cannot call.
        self.quiet = Some(dispatcher::set_default(&Dispatch::none()));
    }
}
