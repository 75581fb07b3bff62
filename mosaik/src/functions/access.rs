//! Watches the tickets of the peer at the other end of a running call.

use std::{pin::Pin, time::Duration};

use tokio::time::sleep;

use super::contract::Validators;
use crate::{
    discovery::{
        Discovery, PeerInfo,
        ticket::{Expiration, REVIEW_INTERVAL},
    },
    id::PeerId,
    streams::eligible,
    tickets,
    transport::{CloseReason, RequestError},
};

/// The time between two judgements of that peer.
const REVIEW: Duration = Duration::from_secs(1);

/// Waits until the tickets of a peer, which passed until `held`, do not pass any more.
pub(super) async fn end_of_access(
    peer: &PeerId,
    validators: &Validators,
    mut held: Expiration,
    discovery: &Discovery,
) {
    loop {
        let left = held.remaining_at(discovery.date()).unwrap_or(REVIEW);
        sleep(left.clamp(Duration::from_millis(1), REVIEW)).await;
        let now = discovery.date();
        // A peer that has left the catalog is judged when it is back, or when its access ends.
        let Some(entry) = discovery.catalog().get(peer).cloned() else {
            if held.is_expired_at(now) {
                return;
            }
            continue;
        };
        let peer = PeerInfo::new(entry, None);
        eligible::want_tickets(&[], validators, &peer, discovery);
        match tickets::judge(validators, &peer, now, discovery.ticket_refusals())
            .renew(Some(held), now)
        {
            Ok(until) => held = until,
            Err(_) => return,
        }
    }
}

/// The caller's watch over the handler of one call. It costs nothing without validators.
pub(super) struct HandlerAccess(Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>);

impl HandlerAccess {
    /// Begins to watch a handler that is a candidate now.
    pub(super) fn watch(handler: PeerId, validators: &Validators, discovery: &Discovery) -> Self {
        if validators.is_empty() {
            return Self(None);
        }
        let (validators, discovery) = (validators.clone(), discovery.clone());
        // The first review replaces this date.
        let held = Expiration::At(discovery.date() + REVIEW_INTERVAL);
        Self(Some(Box::pin(
            async move { end_of_access(&handler, &validators, held, &discovery).await },
        )))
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
