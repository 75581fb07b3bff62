//! Checks peers against the predicates and validators of a producer, consumer, handler or caller.

use std::{sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use tokio::time::Instant;

use super::when::guarded;
use crate::{
    discovery::{
        Discovery, PeerInfo,
        ticket::{Denial, Expiration, REVIEW_INTERVAL},
    },
    tickets::{self, TicketValidator},
    transport::CloseReason,
};

/// A predicate on peers.
pub(crate) type Require = Arc<dyn Fn(&PeerInfo) -> bool + Send + Sync>;

/// The longest time that a peer stays eligible while a predicate waits for its tickets. After it
/// the subscription ends.
const TICKETS_AWAITED: Duration = Duration::from_secs(10);

/// Requests a peer's missing tickets if a validator needs them, or if there is a predicate, which
/// may read any of them.
pub(crate) fn want_tickets(
    require: &[Require],
    validators: &[Arc<dyn TicketValidator>],
    peer: &PeerInfo,
    discovery: &Discovery,
) {
    let are_read = !require.is_empty() && peer.lacks_tickets();
    if are_read || tickets::are_lacking(validators, peer) {
        discovery.want_tickets(*peer.id());
    }
}

/// Checks that a peer is eligible, and returns when its access expires. All predicates must hold,
/// and its tickets must pass all validators. `held` is the previous expiration.
///
/// A predicate that fails while tickets are being fetched may hold once they arrive. Until then the
/// result is pending, and a peer that was eligible stays so for up to [`TICKETS_AWAITED`].
pub(crate) fn admits(
    name: &str,
    require: &[Require],
    validators: &[Arc<dyn TicketValidator>],
    peer: &PeerInfo,
    held: Option<Expiration>,
    discovery: &Discovery,
) -> Result<Expiration, Denial> {
    let now = discovery.date();
    let holds = require.iter().all(|holds| guarded(name, || holds(peer)));
    if !holds && !peer.lacks_tickets() {
        return Err(Denial::Invalid);
    }
    let until =
        tickets::judge(validators, peer, now, discovery.ticket_refusals()).renew(held, now)?;
    match held {
        _ if holds => Ok(until),
        Some(held) if !held.is_expired_at(now) => {
            Ok(until.min(held).min(Expiration::At(now + TICKETS_AWAITED)))
        }
        _ => Err(Denial::Pending),
    }
}

/// The close reason sent to a refused peer.
pub(super) fn reason(denial: Denial) -> CloseReason {
    match denial {
        Denial::Pending => CloseReason::TicketsPending,
        Denial::Invalid => CloseReason::NotAllowed,
    }
}

/// The time of the next expiry check: the earliest expiration, or the next review if that is
/// sooner.
pub(crate) fn next_expiry(
    untils: impl Iterator<Item = Expiration>,
    now: DateTime<Utc>,
) -> Option<Instant> {
    let soonest = untils.filter_map(|until| until.remaining_at(now)).min()?;
    // A timer may fire slightly before the wall clock reaches the date.
    Some(Instant::now() + soonest.clamp(Duration::from_millis(1), REVIEW_INTERVAL))
}

/// Times the reviews of all peers of a stream's end. Other events of its worker do not postpone
/// them.
#[derive(Debug, Default)]
pub(super) struct ReviewTimer(Option<Instant>);

impl ReviewTimer {
    /// Waits for the next review; for ever if none is needed. Cancel safe.
    pub(super) async fn tick(&mut self, is_needed: bool) {
        self.0 = is_needed.then(|| self.0.unwrap_or_else(|| Instant::now() + REVIEW_INTERVAL));
        until(self.0).await;
        self.0 = None;
    }
}

/// Sleeps until `deadline`; for ever if there is none.
pub(crate) async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
