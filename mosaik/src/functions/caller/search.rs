//! Runs one call: chooses handlers, fails over and retries.

use std::{error::Error as StdError, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};
use tracing::Instrument;

use super::candidates::{HandlerCandidate, choose};
use crate::{
    functions::{
        Functions,
        access::HandlerAccess,
        contract::Validators,
        error::Failure,
        meter::CallerMeter,
        protocol::{CallHeader, MAX_BYTES, prefix},
        report::FunctionProfile,
    },
    id::{FunctionId, PeerId},
    schema::Fingerprint,
    sealed::ZoneLabel,
    spans,
    trace::{self, TraceContext},
    transport::{CloseReason, DialError, Exchange, LEAST_UNUSED, RequestError, StreamKind},
};

/// The first pause after all handlers have refused or were unreachable. It doubles each round.
const PAUSE: Duration = Duration::from_millis(50);
/// The longest such pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The time to wait for a connection if other handlers remain. After it the next one is tried,
/// while the dial continues.
const PATIENCE: Duration = Duration::from_secs(1);
/// The cap on timeouts: a century, in effect unlimited.
const LONGEST_CALL: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The state shared by all clones of a caller.
pub(in crate::functions) struct CallerState {
    pub(in crate::functions) id: FunctionId,
    /// The function's name in spans.
    pub(super) name: Arc<str>,
    pub(in crate::functions) profile: FunctionProfile,
    /// The fingerprint of the request, response and error types.
    pub(in crate::functions) types: Fingerprint,
    pub(super) functions: Functions,
    pub(super) candidates: watch::Receiver<Vec<HandlerCandidate>>,
    pub(in crate::functions) call_timeout: Duration,
    pub(in crate::functions) is_idempotent: bool,
    pub(in crate::functions) validators: Validators,
    /// The trust zone in which the function is.
    pub(in crate::functions) zone: Option<&'static ZoneLabel>,
    pub(super) meter: Arc<CallerMeter>,
}

/// The attempts of one call so far.
#[derive(Default)]
struct Search {
    /// The peers tried in this round.
    asked: Vec<PeerId>,
    /// The number of those that refused with a schema mismatch.
    mismatched: usize,
    /// The latest reason why a handler was not called.
    missed: Option<HandlerSkipReason>,
    /// The error of an attempt that may have run the function, and whose response was lost.
    lost: Option<RequestError>,
    /// True while an attempt is in flight.
    is_asking: bool,
    /// The peer of the latest attempt.
    peer: Option<PeerId>,
    /// The context that each attempt sends.
    trace: Option<TraceContext>,
}

/// The failure of an attempt at one peer.
enum CallAttemptError {
    /// The function was not called, so another peer can be tried.
    Passed(HandlerSkipReason),
    /// The function may have been called.
    Lost(RequestError),
}

/// The reason why a handler was not called.
enum HandlerSkipReason {
    Refused(CloseReason),
    Unreachable(Box<dyn StdError + Send + Sync>),
}

impl From<HandlerSkipReason> for Failure {
    fn from(missed: HandlerSkipReason) -> Self {
        match missed {
            HandlerSkipReason::Refused(reason) => Self::Rejected(reason),
            HandlerSkipReason::Unreachable(error) => Self::Transport(error),
        }
    }
}

impl CallerState {
    /// Runs a call. Returns the exchange with the responding handler, its first message, and the
    /// watch on its access.
    pub(super) async fn call(
        &self,
        request: Bytes,
        time: Duration,
    ) -> Result<(Exchange, Bytes, HandlerAccess), Failure> {
        let deadline = Instant::now() + time.min(LONGEST_CALL);
        let span = spans::call(&self.name, self.functions.0.tasks.ids());
        let mut search = Search { trace: trace::context_for(&span), ..Search::default() };
        let found = timeout_at(deadline, self.find(&mut search, &request, deadline))
            .instrument(span.clone())
            .await;
        if let Some(peer) = &search.peer {
            spans::record_peer(&span, peer);
        }
        let outcome = match found {
            Ok(outcome) => outcome,
            Err(_) if search.is_asking => Err(Failure::Timeout),
            Err(_) => Err(search.missed.map_or(Failure::Unavailable, Failure::from)),
        };
        let outcome = match (outcome, search.lost) {
            // These errors would wrongly promise that the function was not called.
            (Err(Failure::Unavailable | Failure::Rejected(_)), Some(lost)) => Err(lost.into()),
            (outcome, _) => outcome,
        };
        if outcome.is_ok() {
            self.meter.answered();
        }
        outcome
    }

    async fn find(
        &self,
        search: &mut Search,
        request: &Bytes,
        deadline: Instant,
    ) -> Result<(Exchange, Bytes, HandlerAccess), Failure> {
        let mut candidates = self.candidates.clone();
        let mut pause = PAUSE;
        loop {
            let (next, is_last) = {
                let known = candidates.borrow_and_update();
                let fresh = known.iter().filter(|it| !search.asked.contains(it.entry.id()));
                let is_last = fresh.clone().count() <= 1;
                (choose(fresh, &self.functions.0.random).cloned(), is_last)
            };
            let Some(candidate) = next else {
                if search.mismatched > 0 && search.mismatched == search.asked.len() {
                    // A retry cannot help until one side runs another version.
                    return Err(Failure::Rejected(CloseReason::SchemaMismatch));
                }
                let is_anybody_there = !search.asked.is_empty();
                tokio::select! {
                    changed = candidates.changed() => if changed.is_err() {
                        return Err(Failure::Unavailable);
                    },
                    () = sleep(pause), if is_anybody_there => {}
                }
                pause = (pause * 2).min(LONGEST_PAUSE);
                search.asked.clear();
                search.mismatched = 0;
                continue;
            };
            (search.is_asking, search.peer) = (true, Some(*candidate.entry.id()));
            let mut access = HandlerAccess::watch(
                *candidate.entry.id(),
                &self.validators,
                &self.functions.0.discovery,
            );
            let outcome = tokio::select! {
                biased;
                error = access.ended() => Err(CallAttemptError::Lost(error)),
                outcome = self.ask(&candidate, request, search.trace.as_ref(), deadline, is_last)
                    => outcome,
            };
            let vain = match outcome {
                Ok((exchange, response)) => {
                    candidate.trust();
                    return Ok((exchange, response, access));
                }
                Err(vain) => vain,
            };
            if matches!(
                vain,
                CallAttemptError::Passed(HandlerSkipReason::Unreachable(_))
                    | CallAttemptError::Lost(RequestError::Lost(_))
            ) {
                candidate.avoid();
            }
            search.is_asking = false;
            search.asked.push(*candidate.entry.id());
            match vain {
                CallAttemptError::Passed(why) => {
                    let is_mismatch =
                        matches!(why, HandlerSkipReason::Refused(CloseReason::SchemaMismatch));
                    search.mismatched += usize::from(is_mismatch);
                    search.missed = Some(why);
                }
                // Its handler has ended, or its node.
                CallAttemptError::Lost(
                    error @ (RequestError::Lost(_) | RequestError::Refused(CloseReason::Cancelled)),
                ) if self.is_idempotent => search.lost = Some(error),
                CallAttemptError::Lost(error) => return Err(error.into()),
            }
        }
    }

    async fn ask(
        &self,
        candidate: &HandlerCandidate,
        request: &Bytes,
        trace: Option<&TraceContext>,
        deadline: Instant,
        is_last: bool,
    ) -> Result<(Exchange, Bytes), CallAttemptError> {
        let _under_way = candidate.begin();
        self.meter.attempt();
        let (inner, peer) = (&self.functions.0, &candidate.entry);
        let mut link = match inner.transport.link(peer.id()) {
            Some(link) => link,
            // Boxed, like the retries below: these futures are rare and large.
            None => {
                let patience = if is_last { LONGEST_CALL } else { PATIENCE };
                let connecting = inner.transport.connect(peer.address().clone());
                match Box::pin(timeout(patience, connecting))
                    .await
                    .unwrap_or(Err(DialError::TimedOut))
                {
                    Ok(link) => link,
                    Err(error) => {
                        return Err(CallAttemptError::Passed(HandlerSkipReason::Unreachable(
                            error.into(),
                        )));
                    }
                }
            }
        };
        let mut is_first = true;
        loop {
            let sent = Instant::now();
            let head =
                self.head(request, trace, deadline.saturating_duration_since(sent)).to_bytes();
            let exchange = async {
                let sending = link.send_request(StreamKind::Call, Some(&head), request.clone());
                let mut exchange = sending.await?;
                let response = exchange.receive(MAX_BYTES + 1).await?;
                Ok((exchange, response.ok_or(RequestError::NoResponse)?))
            };
            return Err(match exchange.await {
                Ok(answered) => return Ok(answered),
                // The peer does not know this node yet: sync catalogs and retry once.
                Err(RequestError::Refused(CloseReason::UnknownPeer)) if is_first => {
                    is_first = false;
                    let _ = Box::pin(inner.discovery.sync_with(peer.address().clone())).await;
                    continue;
                }
                // The peer closed the idle connection before the request arrived: had it served the
                // request, it would have closed later.
                Err(RequestError::Lost(CloseReason::Idle))
                    if is_first && sent.elapsed() < LEAST_UNUSED =>
                {
                    is_first = false;
                    link = match Box::pin(inner.transport.connect(peer.address().clone())).await {
                        Ok(link) => link,
                        Err(error) => {
                            return Err(CallAttemptError::Passed(HandlerSkipReason::Unreachable(
                                error.into(),
                            )));
                        }
                    };
                    continue;
                }
                Err(RequestError::Open(error)) => {
                    CallAttemptError::Passed(HandlerSkipReason::Unreachable(error.into()))
                }
                Err(RequestError::Refused(reason)) if is_refusal(reason) => {
                    CallAttemptError::Passed(HandlerSkipReason::Refused(reason))
                }
                Err(error) => CallAttemptError::Lost(error),
            });
        }
    }

    fn head(&self, request: &Bytes, trace: Option<&TraceContext>, left: Duration) -> CallHeader {
        CallHeader {
            function: prefix(&self.id),
            types: prefix(&self.types),
            wait_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX).saturating_add(1),
            length: request.len() as u64,
            trace: trace.cloned(),
        }
    }
}

/// Returns true if `reason` guarantees that the function was not called.
fn is_refusal(reason: CloseReason) -> bool {
    matches!(
        reason,
        CloseReason::UnknownPeer
            | CloseReason::FunctionNotFound
            | CloseReason::CallNotAllowed
            | CloseReason::TicketsPending
            | CloseReason::SchemaMismatch
            | CloseReason::HandlerBusy
            | CloseReason::NoCapacity
            | CloseReason::ProtocolViolation
    )
}
