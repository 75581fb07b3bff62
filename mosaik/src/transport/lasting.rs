//! Counts the requests on a link that may last.
//!
//! The quota of a [`StreamKind`] paces bursts of requests. One that lasts, because it waits or has
//! a stream as its response, gives its permit back, so that it starves no other request. Only
//! [`MAX_OPEN_CALLS`] limits those.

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

use super::{Exchange, Link, RequestError, StreamKind};
use crate::system::tasks::timeout;

/// The most calls and response streams that one node has open at another. A further call is refused
/// with `NoCapacity`. The requests of groups and operators are counted apart, up to the same limit.
const MAX_OPEN_CALLS: usize = 65_536;
/// The time without a response after which a request counts as lasting.
const LASTING: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct LastingRequests {
    outgoing_calls: Arc<Semaphore>,
    calls_served: Arc<Semaphore>,
    others_served: Arc<Semaphore>,
    /// The sum of the peer's quotas.
    pub(super) quotas: AtomicU32,
    /// The streams that the peer may open beyond its quotas. They grow with its requests, since
    /// QUIC takes memory for each stream that it allows.
    extra: AtomicU32,
}

impl Default for LastingRequests {
    fn default() -> Self {
        let [outgoing_calls, calls_served, others_served] =
            [(); 3].map(|()| Arc::new(Semaphore::new(MAX_OPEN_CALLS)));
        let quotas = AtomicU32::new(0);
        let extra = AtomicU32::new(0);
        Self { outgoing_calls, calls_served, others_served, quotas, extra }
    }
}

impl LastingRequests {
    /// Returns the number of the peer's requests that are being served.
    pub(super) fn served(&self) -> usize {
        let free = self.calls_served.available_permits() + self.others_served.available_permits();
        2 * MAX_OPEN_CALLS - free
    }

    pub(super) fn allowed_streams(&self) -> u32 {
        self.quotas.load(Relaxed) + self.extra.load(Relaxed)
    }
}

impl Link {
    /// Counts a call to the peer as open; `None` at the limit. Keep the permit as long as the call.
    pub(crate) fn reserve_call(&self) -> Option<OwnedSemaphorePermit> {
        self.0.lasting.outgoing_calls.clone().try_acquire_owned().ok()
    }
}

impl Exchange {
    /// Counts the peer's request, which has been read, as lasting; `None` at the limit.
    pub(crate) fn accept_lasting(&self) -> Option<OwnedSemaphorePermit> {
        let lasting = &self.link().0.lasting;
        let served = match self.kind() {
            StreamKind::Call | StreamKind::KeptCalls => &lasting.calls_served,
            _ => &lasting.others_served,
        };
        let permit = served.clone().try_acquire_owned().ok()?;

        // The cast is safe: the number is at most four times `MAX_OPEN_CALLS`.
        let extra = (lasting.served() * 2).next_power_of_two().max(256) as u32;
        if lasting.extra.fetch_max(extra, Relaxed) < extra {
            self.link().allow_streams();
        }

        self.release_quota();
        Some(permit)
    }

    /// Gives the permit of the stream's quota back. The requester calls it once the peer has
    /// [accepted](Self::accept_lasting) the request; a peer that does not do so refuses requests
    /// beyond its quota with `NoCapacity`.
    pub(crate) fn release_quota(&self) {
        if let Some(guard) = self.quota_guard() {
            guard.set_permit(None);
        }
    }

    /// Receives the first message of a response, of at most `limit` bytes.
    pub(crate) async fn receive_response(&mut self, limit: usize) -> Result<Bytes, RequestError> {
        let link = self.link();
        let kind = self.kind();
        // Requests in the first half of the quota keep their permits, and need no timer.
        let is_crowded = link.0.shares.of(kind).available_permits() < kind.share() / 2;
        let guard = if is_crowded { self.quota_guard().cloned() } else { None };

        let mut response = pin!(self.receive(limit));
        let early = match &guard {
            Some(_) => timeout(LASTING, response.as_mut()).await.ok(),
            None => None,
        };
        if let Some(guard) = guard {
            guard.set_permit(None);
        }

        let response = match early {
            Some(response) => response,
            None => response.await,
        };
        response?.ok_or(RequestError::NoResponse)
    }
}
