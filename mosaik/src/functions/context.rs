//! The metadata that a handler gets with a request.

use tokio::time::Instant;

use crate::{discovery::PeerEntry, trace::TraceContext};

/// The caller, deadline and trace of a call.
#[derive(Clone, Debug)]
pub struct CallContext {
    pub(super) caller: PeerEntry,
    pub(super) deadline: Instant,
    pub(super) trace: Option<TraceContext>,
}

impl CallContext {
    /// The node that calls; its id is proven by the connection.
    #[must_use]
    pub fn caller(&self) -> &PeerEntry {
        &self.caller
    }

    /// Returns the caller's record by value.
    #[must_use]
    pub fn into_caller(self) -> PeerEntry {
        self.caller
    }

    /// The time at which the caller stops waiting. The handler's work is cancelled then, or earlier
    /// if the caller drops the call. For a [streamed](super::Streamed) response it limits only the
    /// start of the stream.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// The trace that the call belongs to, if the caller sent one. It propagates to the calls that
    /// the handler makes.
    #[must_use]
    pub fn trace(&self) -> Option<&TraceContext> {
        self.trace.as_ref()
    }
}
