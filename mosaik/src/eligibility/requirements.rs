//! Checks peers against the predicates and validators of a producer, consumer, handler or caller.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use crate::{
    discovery::{
        Discovery, PeerInfo,
        credential::{Denial, Expiration},
    },
    system::panics::panic_text,
    tickets::{self, TicketValidator},
};

/// A predicate on peers.
pub(crate) type Require = Arc<dyn Fn(&PeerInfo) -> bool + Send + Sync>;

/// The longest time that a peer stays eligible while a predicate waits for its tickets. After it
/// the access ends.
const TICKETS_AWAITED: Duration = Duration::from_secs(10);

/// The predicates and validators that a peer must all pass.
#[derive(Clone, Copy)]
pub(crate) struct Requirements<'a> {
    /// The name under which a predicate's panic is logged.
    pub(crate) name: &'a str,
    pub(crate) require: &'a [Require],
    pub(crate) validators: &'a [Arc<dyn TicketValidator>],
}

impl<'a> Requirements<'a> {
    /// Requirements without predicates.
    pub(crate) fn tickets(validators: &'a [Arc<dyn TicketValidator>]) -> Self {
        Self { name: "", require: &[], validators }
    }

    /// Requests a peer's missing tickets if a validator needs them, or if there is a predicate,
    /// which may read any of them.
    pub(crate) fn request_tickets(self, peer: &PeerInfo, discovery: &Discovery) {
        let are_read = !self.require.is_empty() && peer.lacks_tickets();
        if are_read || tickets::are_lacking(self.validators, peer) {
            discovery.want_tickets(*peer.id());
        }
    }

    /// Checks that a peer is eligible, and returns when its access expires. `held` is the previous
    /// expiration. Missing tickets are requested.
    ///
    /// A predicate that fails while tickets are being fetched may hold once they arrive. Until then
    /// the result is pending, and a peer that was eligible stays so for up to [`TICKETS_AWAITED`].
    pub(crate) fn authorize(
        self,
        peer: &PeerInfo,
        held: Option<Expiration>,
        discovery: &Discovery,
    ) -> Result<Expiration, Denial> {
        self.request_tickets(peer, discovery);

        let now = discovery.date();
        let holds = self.require.iter().all(|holds| guarded(self.name, || holds(peer)));
        if !holds && !peer.lacks_tickets() {
            return Err(Denial::Invalid);
        }

        let verdict = tickets::check_peer(self.validators, peer, now, discovery.ticket_refusals());
        let until = verdict.renew(held, now)?;
        match held {
            _ if holds => Ok(until),
            Some(held) if !held.is_expired_at(now) => {
                Ok(until.min(held).min(Expiration::At(now + TICKETS_AWAITED)))
            }
            _ => Err(Denial::Pending),
        }
    }
}

/// Runs a user's predicate on a peer. A panic is logged and counts as false.
pub(super) fn guarded(name: &str, predicate: impl FnOnce() -> bool) -> bool {
    catch_unwind(AssertUnwindSafe(predicate)).unwrap_or_else(|panic| {
        let panic = panic_text(&*panic);
        tracing::error!(
            name,
            panic,
            "a predicate on peers panicked; taken as false; fix the closure"
        );
        false
    })
}
