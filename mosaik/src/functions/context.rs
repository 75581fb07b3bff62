//! The metadata that a handler gets with a request.

use std::fmt;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{discovery::PeerEntry, trace::TraceContext};

/// The caller, deadline and trace of a call.
#[derive(Clone, Debug)]
pub struct CallContext {
    pub(super) caller: PeerEntry,
    pub(super) deadline: Instant,
    pub(super) trace: Option<TraceContext>,
    pub(super) item: Option<ItemAttempt>,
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

    /// The item of a [pipeline](crate::pipelines) for which the call is made; `None` for other calls.
    #[must_use]
    pub fn item_id(&self) -> Option<ItemId> {
        self.item.map(|item| item.id)
    }

    /// The number of a pipeline's attempt at this stage, from 1; `None` for other calls. Above 1, a
    /// handler may have seen the item before, and may still work on it.
    #[must_use]
    pub fn attempt(&self) -> Option<u32> {
        self.item.map(|item| item.attempt)
    }
}

/// Identifies an item of a pipeline, in all stages and attempts. Each `submit` creates a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ItemId {
    /// Drawn when the pipeline is opened.
    pub(crate) source: u64,
    pub(crate) sequence: u64,
}

impl fmt::Display for ItemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.source, self.sequence)
    }
}

/// The part of a call's header that a pipeline adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ItemAttempt {
    pub(crate) id: ItemId,
    pub(crate) attempt: u32,
    /// True if the item may have killed earlier handlers. A handler runs one such call at a time.
    pub(crate) is_suspect: bool,
}
