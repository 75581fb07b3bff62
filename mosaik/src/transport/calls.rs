//! Counts the open calls on a link.
//!
//! The quota of [`StreamKind::Call`] paces bursts of calls. A call that lasts, because its function
//! waits or responds with a stream, gives its place in the quota back, so that it starves no other
//! call. Only [`MAX_OPEN_CALLS`] limits those.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Capability, Exchange, Link, RequestError, StreamKind};
use crate::tasks::timeout;

/// The most calls and response streams that one node has open at another. A further call is refused
/// with `NoCapacity`.
const MAX_OPEN_CALLS: usize = 65_536;
/// The time without a response after which a call counts as lasting.
const LASTING: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct OpenCalls {
    made: Arc<Semaphore>,
    served: Arc<Semaphore>,
    /// The sum of the peer's quotas.
    pub(super) quotas: AtomicU32,
    /// The streams that the peer may open beyond its quotas. They grow with its calls, since QUIC
    /// takes memory for each stream that it allows.
    extra: AtomicU32,
}

impl Default for OpenCalls {
    fn default() -> Self {
        let [made, served] = [(); 2].map(|()| Arc::new(Semaphore::new(MAX_OPEN_CALLS)));
        Self { made, served, quotas: AtomicU32::new(0), extra: AtomicU32::new(0) }
    }
}

impl OpenCalls {
    /// Returns the number of the peer's calls that are being served.
    pub(super) fn served(&self) -> usize {
        MAX_OPEN_CALLS - self.served.available_permits()
    }

    pub(super) fn allowed_streams(&self) -> u32 {
        self.quotas.load(Relaxed) + self.extra.load(Relaxed)
    }
}

impl Link {
    /// Counts a call to the peer as open; `None` at the limit. Keep the permit as long as the call.
    pub(crate) fn reserve_call(&self) -> Option<OwnedSemaphorePermit> {
        self.0.calls.made.clone().try_acquire_owned().ok()
    }
}

impl Exchange {
    /// Counts the peer's call, whose request has been read, as open; `None` at the limit.
    pub(crate) fn accept_call(&self) -> Option<OwnedSemaphorePermit> {
        let calls = &self.link().0.calls;
        let permit = calls.served.clone().try_acquire_owned().ok()?;
        // The cast is safe: the number is at most twice `MAX_OPEN_CALLS`.
        let extra = (calls.served() * 2).next_power_of_two().max(256) as u32;
        if calls.extra.fetch_max(extra, Relaxed) < extra {
            self.link().allow_streams();
        }
        self.quota_guard().inspect(|guard| guard.set_permit(None));
        Some(permit)
    }

    /// Receives the first message of a call's response, of at most `limit` bytes.
    pub(crate) async fn receive_response(&mut self, limit: usize) -> Result<Bytes, RequestError> {
        let (link, kind) = (self.link(), StreamKind::Call);
        // Calls in the first half of the quota keep their places, and need no timer.
        let is_crowded = link.0.shares.of(kind).available_permits() < kind.share() / 2;
        let guard = self.quota_guard().filter(|_| is_crowded);
        let guard = guard.filter(|_| link.supports(Capability::LastingCalls)).cloned();
        let mut response = pin!(self.receive(limit));
        let early = match &guard {
            Some(_) => timeout(LASTING, response.as_mut()).await.ok(),
            None => None,
        };
        guard.inspect(|guard| guard.set_permit(None));
        let response = match early {
            Some(response) => response,
            None => response.await,
        };
        response?.ok_or(RequestError::NoResponse)
    }
}
