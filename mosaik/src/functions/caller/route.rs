//! Routes a call to a connected handler, and dials others where that is worth a wait.

use std::cmp::Reverse;

use futures::{StreamExt, future::OptionFuture, stream};
use tokio::time::{Instant, sleep_until};

use super::{
    candidates::{HandlerCandidate, choose},
    search::{CallerState, HandlerSkipReason, Search},
};
use crate::{discovery::PeerEntry, id::PeerId, transport::DialError};

/// The most handlers that a call dials at once.
const MAX_DIALS: usize = 16;

/// The next step of a call.
pub(super) enum CallRoute {
    Handler(HandlerCandidate),
    Dial(HandlerDials),
    /// No handler is left in this round.
    Exhausted,
}

/// The handlers for whose connections a call waits.
pub(super) struct HandlerDials {
    /// The one that most likely runs comes first.
    handlers: Vec<PeerEntry>,
    /// `None` if no other handler is connected.
    deadline: Option<Instant>,
    /// All candidates. A further one ends the wait.
    known: Vec<PeerId>,
}

impl CallerState {
    pub(super) fn route(&self, known: &[HandlerCandidate], search: &mut Search) -> CallRoute {
        let liveness = &self.functions.0.liveness;
        let random = &self.functions.0.random;
        let is_connected = |handler: &HandlerCandidate| liveness.is_connected(&handler.entry);

        let untried = known.iter().filter(|handler| search.may_try(handler.entry.id()));
        let Some(best) = choose(untried.clone(), random) else { return CallRoute::Exhausted };
        if is_connected(best) {
            return CallRoute::Handler(best.clone());
        }

        liveness.probe(&best.entry);
        if search.only.is_some() {
            return CallRoute::Handler(best.clone());
        }

        // A shorter round trip is not worth a wait, but a better rank is.
        let (connected, mut better): (Vec<_>, Vec<_>) =
            untried.partition(|handler| is_connected(handler));
        let fallback = choose(connected.iter().copied(), random);
        better.retain(|handler| fallback.is_none_or(|fallback| handler.rank < fallback.rank));

        // A connected handler that has refused counts too: it may accept in the next round.
        let has_connection = known.iter().any(is_connected);
        let mut handlers = Vec::new();
        for HandlerCandidate { entry, .. } in better {
            if has_connection && liveness.is_unreachable(entry) {
                liveness.probe(entry);
                search.attempted.push(*entry.id());
            } else {
                handlers.push(entry.clone());
            }
        }
        if handlers.is_empty() {
            return fallback.cloned().map_or(CallRoute::Exhausted, CallRoute::Handler);
        }

        handlers
            .sort_by_cached_key(|peer| (liveness.is_unreachable(peer), Reverse(peer.updated_at())));
        let deadline = handlers.iter().map(|peer| liveness.deadline(peer)).max();
        CallRoute::Dial(HandlerDials {
            handlers,
            deadline: if has_connection { deadline } else { None },
            known: known.iter().map(|handler| *handler.entry.id()).collect(),
        })
    }

    /// Waits until the call may have another route. Dials that are under way continue afterwards.
    pub(super) async fn dial(&self, dials: HandlerDials, search: &mut Search) {
        let HandlerDials { handlers, deadline, known } = dials;
        let mut candidates = self.candidates.clone();
        let is_new = |handler: &HandlerCandidate| !known.contains(handler.entry.id());
        let has_new = async { candidates.wait_for(|all| all.iter().any(is_new)).await.is_ok() };

        tokio::select! {
            biased;
            () = self.connect_any(handlers, search) => {}
            true = has_new => {}
            Some(()) = OptionFuture::from(deadline.map(sleep_until)) => {}
        }
    }

    /// Returns once a handler is connected, or all dials have failed.
    async fn connect_any(&self, handlers: Vec<PeerEntry>, search: &mut Search) {
        let transport = &self.functions.0.transport;
        let dial = |peer: PeerEntry| async move {
            (*peer.id(), transport.connect(peer.address().clone()).await)
        };
        let mut dials = stream::iter(handlers).map(dial).buffer_unordered(MAX_DIALS);

        while let Some((peer, outcome)) = dials.next().await {
            let error = match outcome {
                Ok(link) if link.is_closed() => DialError::Refused(link.closed().await),
                Ok(_) => return,
                Err(error) => error,
            };

            self.meter.attempt();
            search.attempted.push(peer);
            search.missed = Some(HandlerSkipReason::Unreachable(error.into()));
        }
    }
}
