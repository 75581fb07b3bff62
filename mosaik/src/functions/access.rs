//! Watches the tickets of the peer at the other end of a running call.

use std::pin::Pin;

use super::contract::Validators;
use crate::{
    discovery::{
        Discovery,
        credential::{Denial, Expiration, REVIEW_INTERVAL},
    },
    eligibility::{Requirements, end_of_access},
    id::PeerId,
    transport::{CloseReason, RequestError},
};

/// Waits until the tickets of a peer, which passed until `held`, do not pass any more.
pub(super) async fn end_of_ticket_access(
    peer: &PeerId,
    validators: &Validators,
    held: Expiration,
    discovery: &Discovery,
) {
    end_of_access(peer, held, discovery, |peer, held| match peer {
        Some(peer) => Requirements::tickets(validators).authorize(&peer, Some(held), discovery),
        // A peer that has left the catalog is checked when it is back, or when its access ends.
        None if held.is_expired_at(discovery.date()) => Err(Denial::Invalid),
        None => Ok(held),
    })
    .await;
}

/// The caller's watch over the handler of one call. It costs nothing without validators.
pub(super) struct HandlerAccess(Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>);

impl HandlerAccess {
    /// Begins to watch a handler that is a candidate now.
    pub(super) fn watch(handler: PeerId, validators: &Validators, discovery: &Discovery) -> Self {
        if validators.is_empty() {
            return Self(None);
        }

        let validators = validators.clone();
        let discovery = discovery.clone();
        // The first review replaces this date.
        let held = Expiration::At(discovery.date() + REVIEW_INTERVAL);
        Self(Some(Box::pin(async move {
            end_of_ticket_access(&handler, &validators, held, &discovery).await
        })))
    }

    /// Waits until the handler's access ends. Cancel safe; not to be called again after that.
    pub(super) async fn ended(&mut self) -> RequestError {
        match &mut self.0 {
            Some(end) => end.await,
            None => std::future::pending().await,
        }
        RequestError::Refused(CloseReason::NotAllowed)
    }
}
