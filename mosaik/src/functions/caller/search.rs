//! Runs one call: chooses handlers, fails over and retries.

use std::{error::Error as StdError, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::{Instant, sleep, timeout_at},
};
use tracing::Instrument;

use super::{
    candidates::HandlerCandidate,
    mismatch::{SAME_VERSION, log_mismatch},
    resolution::{HandlerVersion, PreparedRequest, ResponseDecoder},
    route::CallRoute,
};
use crate::{
    discovery::PeerEntry,
    eligibility::Require,
    functions::{
        Functions, ItemAttempt,
        access::HandlerAccess,
        budget::SHORT_BYTES,
        contract::Validators,
        error::Failure,
        meter::CallerMeter,
        protocol::{CallHeader, CallResponseKind, MAX_BYTES, Response, prefix},
        report::FunctionProfile,
    },
    id::{FunctionId, PeerId},
    schema::{Fingerprint, Schema, evolution::Fidelity, sealed::ZoneLabel},
    system::spans,
    trace::{self, TraceContext},
    transport::{CloseReason, Exchange, LEAST_UNUSED, OpenError, RequestError, StreamKind},
    util::backoff::Backoff,
};

/// The first pause after all handlers have refused or were unreachable. It doubles each round.
const PAUSE: Duration = Duration::from_millis(50);
/// The longest such pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The cap on timeouts: a century, in effect unlimited.
pub(super) const LONGEST_CALL: Duration = Duration::from_secs(100 * 365 * 86_400);
/// The most exchanges about types in one attempt. Two suffice, unless the handler changes meanwhile.
const MAX_TYPE_EXCHANGES: usize = 4;

/// The state shared by all clones of a caller.
pub(in crate::functions) struct CallerState {
    pub(in crate::functions) id: FunctionId,
    /// During a dry run: the id at handlers that lack its validators.
    pub(super) former_id: Option<FunctionId>,
    /// The function's name in spans.
    pub(super) name: Arc<str>,
    pub(in crate::functions) profile: FunctionProfile,
    /// The fingerprint of the request, response and error types.
    pub(in crate::functions) types: Fingerprint,
    /// The first bytes of their layout id.
    pub(super) layout_id: u64,
    /// Their schema; `None` if this program does not have the types.
    pub(super) schema: Option<Arc<Schema>>,
    pub(super) functions: Functions,
    pub(super) candidates: watch::Receiver<Vec<HandlerCandidate>>,
    pub(in crate::functions) call_timeout: Duration,
    pub(in crate::functions) is_idempotent: bool,
    /// True if calls use the link's kept streams. They are few, so the calls must be short.
    pub(in crate::functions) keeps_streams: bool,
    /// The treatment of a request's fields that the handler lacks.
    pub(in crate::functions) fidelity: Fidelity,
    pub(super) require: Vec<Require>,
    pub(in crate::functions) validators: Validators,
    /// True if handlers are known not to serve every peer.
    pub(super) is_restricted: bool,
    /// The trust zone in which the function is.
    pub(in crate::functions) zone: Option<&'static ZoneLabel>,
    pub(super) meter: Arc<CallerMeter>,
}

/// A call whose handler has begun to respond.
pub(super) struct OpenCall {
    pub(super) exchange: Exchange,
    pub(super) access: HandlerAccess,
    pub(super) decoder: ResponseDecoder,
    _permit: OwnedSemaphorePermit,
}

/// The attempts of one call so far.
#[derive(Default)]
pub(super) struct Search {
    /// The peer at which the call makes its one attempt, if the caller has chosen it.
    pub(super) only: Option<PeerId>,
    /// The peers tried or skipped in this round.
    pub(super) attempted: Vec<PeerId>,
    /// The number of those at which the call is not to be tried again.
    hopeless: usize,
    /// The latest reason why a handler was not called.
    pub(super) missed: Option<HandlerSkipReason>,
    /// The error of an attempt that may have run the function, and whose response was lost.
    lost: Option<RequestError>,
    /// True while an attempt is in flight, unless it waits behind other calls.
    is_in_flight: bool,
    /// The peer of the latest attempt.
    peer: Option<PeerId>,
    /// The context that each attempt sends.
    trace: Option<TraceContext>,
    item: Option<ItemAttempt>,
}

impl Search {
    pub(super) fn of_item(item: ItemAttempt, trace: Option<TraceContext>) -> Self {
        Self { item: Some(item), trace, ..Self::default() }
    }

    pub(super) fn may_try(&self, peer: &PeerId) -> bool {
        !self.attempted.contains(peer) && self.only.is_none_or(|only| only == *peer)
    }

    /// Records that the peer has not served the request, which is about to be sent again.
    fn mark_unsent(&mut self) {
        self.is_in_flight = false;
        self.missed = None;
    }
}

/// The failure of an attempt at one peer.
pub(super) enum CallAttemptError {
    /// The function was not called, so another peer can be tried.
    Passed(HandlerSkipReason),
    /// The function may have been called.
    Lost(RequestError),
}

impl CallAttemptError {
    /// Classifies an error by whether the function may have been called.
    fn of(error: RequestError) -> Self {
        match error {
            RequestError::Open(OpenError::NoCapacity) => {
                Self::Passed(HandlerSkipReason::Refused(CloseReason::NoCapacity))
            }
            RequestError::Open(error) => Self::unreachable(error.into()),
            RequestError::Refused(reason) if is_refusal(reason) => {
                Self::Passed(HandlerSkipReason::Refused(reason))
            }
            error => Self::Lost(error),
        }
    }

    fn unreachable(error: Box<dyn StdError + Send + Sync>) -> Self {
        Self::Passed(HandlerSkipReason::Unreachable(error))
    }
}

/// The reason why a handler was not called.
pub(super) enum HandlerSkipReason {
    Refused(CloseReason),
    /// The text names the first difference.
    OtherTypes(String),
    /// The handler's version cannot take this request. The text says why.
    Unsupported(String),
    /// The handler's version would drop a part of a pipeline's item. The text names it.
    Lossy(String),
    /// The most calls are open at that peer.
    Full,
    Unreachable(Box<dyn StdError + Send + Sync>),
}

impl From<HandlerSkipReason> for Failure {
    fn from(missed: HandlerSkipReason) -> Self {
        match missed {
            HandlerSkipReason::Refused(reason) => Self::Rejected(reason),
            HandlerSkipReason::OtherTypes(difference) => Self::OtherTypes(difference),
            HandlerSkipReason::Unsupported(reason) | HandlerSkipReason::Lossy(reason) => {
                Self::Unsupported(reason)
            }
            HandlerSkipReason::Full => Self::Rejected(CloseReason::NoCapacity),
            HandlerSkipReason::Unreachable(error) => Self::Transport(error),
        }
    }
}

impl CallerState {
    pub(in crate::functions) fn new<Req, Res: Response<Req, E>, E>(
        functions: &Functions,
        id: FunctionId,
        name: Arc<str>,
        zone: Option<&'static ZoneLabel>,
        candidates: watch::Receiver<Vec<HandlerCandidate>>,
    ) -> Self {
        let schema = Res::schema();
        Self {
            id,
            former_id: None,
            name,
            profile: FunctionProfile::of::<Req, Res, E>(zone, None),
            types: schema.fingerprint(),
            layout_id: prefix(&schema.layout_id()),
            schema: Some(schema),
            functions: functions.clone(),
            candidates,
            call_timeout: functions.0.config.call_timeout,
            is_idempotent: false,
            keeps_streams: false,
            fidelity: Fidelity::Lossy,
            require: Vec::new(),
            validators: Vec::new(),
            is_restricted: false,
            zone,
            meter: Arc::new(CallerMeter::new(id, None)),
        }
    }

    /// Runs a call. Returns it with the first message of its response.
    pub(super) async fn call(
        &self,
        request: Bytes,
        only: Option<PeerId>,
        time: Duration,
    ) -> Result<(OpenCall, Bytes), Failure> {
        let deadline = Instant::now() + time.min(LONGEST_CALL);
        let span = spans::call(&self.name, self.functions.0.tasks.ids());
        let mut search = Search { only, trace: trace::context_for(&span), ..Search::default() };

        let found = timeout_at(deadline, self.find(&mut search, &request, deadline));
        let ended = self.functions.0.tasks.token();
        let found = ended.run_until_cancelled(found).instrument(span.clone()).await;
        if let Some(peer) = &search.peer {
            spans::record_peer(&span, peer);
        }

        let outcome = match found {
            Some(Ok(outcome)) => outcome,
            Some(Err(_)) if search.is_in_flight => Err(Failure::Timeout),
            Some(Err(_)) => Err(search.missed.map_or(Failure::Unavailable, Failure::from)),
            None if search.is_in_flight => Err(RequestError::Lost(CloseReason::Cancelled).into()),
            None => Err(Failure::NetworkDown),
        };
        let outcome = match (outcome, search.lost) {
            // These errors would wrongly promise that the function was not called.
            (
                Err(
                    Failure::Unavailable
                    | Failure::NetworkDown
                    | Failure::Rejected(_)
                    | Failure::OtherTypes(_)
                    | Failure::Unsupported(_),
                ),
                Some(lost),
            ) => Err(lost.into()),
            (outcome, _) => outcome,
        };

        if outcome.is_ok() {
            self.meter.count_response();
        }
        outcome
    }

    async fn find(
        &self,
        search: &mut Search,
        request: &Bytes,
        deadline: Instant,
    ) -> Result<(OpenCall, Bytes), Failure> {
        let mut candidates = self.candidates.clone();
        let mut backoff = Backoff::new(PAUSE, LONGEST_PAUSE);
        loop {
            let route = self.route(&candidates.borrow_and_update(), search);
            if let CallRoute::Dial(dials) = route {
                Box::pin(self.dial(dials, search)).await;
                continue;
            }

            let CallRoute::Handler(candidate) = route else {
                if search.only.is_some() {
                    return Err(search.missed.take().map_or(Failure::Unavailable, Failure::from));
                }
                let is_hopeless = search.hopeless > 0 && search.hopeless == search.attempted.len();
                if is_hopeless && let Some(why) = search.missed.take() {
                    return Err(why.into());
                }

                let has_attempted = !search.attempted.is_empty();
                let pause = backoff.pause();
                tokio::select! {
                    changed = candidates.changed() => if changed.is_err() {
                        return Err(Failure::NetworkDown);
                    },
                    () = sleep(pause), if has_attempted => {}
                }

                search.attempted.clear();
                search.hopeless = 0;
                continue;
            };

            search.peer = Some(*candidate.entry.id());
            let mut access = HandlerAccess::watch(
                *candidate.entry.id(),
                &self.validators,
                &self.functions.0.discovery,
            );
            let outcome = tokio::select! {
                biased;
                error = access.ended() => Err(CallAttemptError::Lost(error)),
                outcome = self.attempt(&candidate, request, search, deadline) => outcome,
            };

            let failure = match outcome {
                Ok((exchange, _permit, decoder, response)) => {
                    return Ok((OpenCall { exchange, access, decoder, _permit }, response));
                }
                Err(failure) => failure,
            };

            search.is_in_flight = false;
            search.attempted.push(*candidate.entry.id());
            match failure {
                CallAttemptError::Passed(why) => {
                    if let HandlerSkipReason::OtherTypes(difference) = &why {
                        log_mismatch(self, *candidate.entry.id(), difference);
                    }
                    search.hopeless += usize::from(matches!(
                        why,
                        HandlerSkipReason::OtherTypes(_)
                            | HandlerSkipReason::Unsupported(_)
                            | HandlerSkipReason::Full
                    ));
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

    /// Calls one handler. The request is sent again only if the function cannot have run.
    pub(super) async fn attempt(
        &self,
        candidate: &HandlerCandidate,
        request: &Bytes,
        search: &mut Search,
        deadline: Instant,
    ) -> Result<(Exchange, OwnedSemaphorePermit, ResponseDecoder, Bytes), CallAttemptError> {
        let _under_way = candidate.begin();
        self.meter.attempt();

        let inner = &self.functions.0;
        let peer = &candidate.entry;
        let mut link = match inner.transport.link(peer.id()) {
            Some(link) => link,
            // Boxed, like the retries below: these futures are rare and large.
            None => Box::pin(inner.transport.reach(peer.address().clone()))
                .await
                .map_err(|error| CallAttemptError::unreachable(error.into()))?,
        };

        let mut may_resend = true;
        let mut version = self.cached_version(*peer.id());
        let mut type_exchanges = 0;
        while type_exchanges <= MAX_TYPE_EXCHANGES {
            if link.is_outdated() {
                return Err(CallAttemptError::Passed(HandlerSkipReason::Unsupported(
                    "its node runs a release of mosaik that is too old for this one; upgrade it"
                        .into(),
                )));
            }
            let request = self.prepare(request, &version, search.item.is_some());
            let Some(permit) = link.reserve_call() else {
                return Err(CallAttemptError::Passed(HandlerSkipReason::Full));
            };

            // If the time runs out before the stream is open, the call was not sent.
            search.is_in_flight = false;
            search.missed = Some(HandlerSkipReason::Full);
            let opened = match self.keeps_streams {
                true => link.open_kept_exchange().await,
                false => link.open_exchange(StreamKind::Call).await,
            };
            search.is_in_flight = true;

            let sent = Instant::now();
            let left = deadline.saturating_duration_since(sent);
            let head = self.head(peer, &request, search, left).to_bytes();
            let error = match round_trip(opened, &head, request.body.clone()).await {
                Ok((exchange, response)) => {
                    let Some((CallResponseKind::OtherTypes, theirs)) =
                        CallResponseKind::split(&response)
                    else {
                        let decoder =
                            ResponseDecoder { zone: self.zone, conversions: request.conversions };
                        return Ok((exchange, permit, decoder, response));
                    };

                    // The handler has sent its types instead, to which the next round converts.
                    exchange.conclude();
                    version = self.resolve(*peer.id(), theirs);
                    type_exchanges += 1;
                    continue;
                }
                Err(error) => error,
            };

            match error {
                RequestError::Refused(CloseReason::SchemaMismatch) => match request.refusal {
                    Some((_, reason)) => return Err(CallAttemptError::Passed(reason)),
                    // The sender of a long request gets no types with the refusal, and must request them.
                    None if request.body.len() > SHORT_BYTES => {
                        version = HandlerVersion::Unknown;
                        type_exchanges += 1;
                    }
                    None => break,
                },
                // The peer does not know this node yet: sync catalogs and retry once.
                RequestError::Refused(CloseReason::UnknownPeer) if may_resend => {
                    may_resend = false;
                    search.mark_unsent();
                    let _ = Box::pin(inner.discovery.sync_with(peer.address().clone())).await;
                }
                // The peer closed the idle connection before the request arrived: had it served the
                // request, it would have closed later.
                RequestError::Lost(CloseReason::Idle)
                    if may_resend && sent.elapsed() < LEAST_UNUSED =>
                {
                    may_resend = false;
                    search.mark_unsent();
                    link = Box::pin(inner.transport.connect(peer.address().clone()))
                        .await
                        .map_err(|error| CallAttemptError::unreachable(error.into()))?;
                }
                error => return Err(CallAttemptError::of(error)),
            }
        }

        Err(CallAttemptError::Passed(HandlerSkipReason::OtherTypes(SAME_VERSION.to_owned())))
    }

    pub(super) fn head(
        &self,
        peer: &PeerEntry,
        request: &PreparedRequest,
        search: &Search,
        left: Duration,
    ) -> CallHeader {
        let function = match self.former_id {
            Some(former_id) if !peer.functions().contains(&self.id) => former_id,
            _ => self.id,
        };

        CallHeader {
            function: prefix(&function),
            types: request.types,
            wait_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX).saturating_add(1),
            length: request.body.len() as u64,
            trace: search.trace.clone(),
            item: search.item,
            unusable: request.refusal.as_ref().map(|(digest, _)| *digest),
        }
    }
}

/// Sends a request, and receives the first message of its response.
pub(super) async fn round_trip(
    opened: Result<Exchange, OpenError>,
    head: &[u8],
    body: Bytes,
) -> Result<(Exchange, Bytes), RequestError> {
    let mut exchange = opened?;
    exchange.send_request(Some(head), body).await?;
    let response = exchange.receive_response(MAX_BYTES + 1).await?;
    Ok((exchange, response))
}

/// Returns true if `reason` guarantees that the function was not called.
fn is_refusal(reason: CloseReason) -> bool {
    matches!(
        reason,
        CloseReason::UnknownPeer
            | CloseReason::FunctionNotFound
            | CloseReason::CallNotAllowed
            | CloseReason::TicketsPending
            | CloseReason::HandlerBusy
            | CloseReason::ItemCut
            | CloseReason::NoCapacity
            | CloseReason::ProtocolViolation
    )
}
