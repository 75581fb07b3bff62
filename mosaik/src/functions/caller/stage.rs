//! The calls of a pipeline, which chooses each handler and decides on each retry itself.

use std::{
    any::Any,
    cmp::Reverse,
    fmt::Debug,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::Instrument;

use super::{
    Caller, CallerState, HandlerCandidate,
    mismatch::log_mismatch,
    resolution::{JSON_PART, PreparedRequest, ResponseDecoder},
    route::CallRoute,
    search::{CallAttemptError, HandlerSkipReason, LONGEST_CALL, Search, round_trip},
};
use crate::{
    discovery::{PeerEntry, PeerInfo},
    eligibility::Requirements,
    functions::{
        CallError, ErrorText, ItemAttempt,
        access::HandlerAccess,
        protocol::{CallResponseKind, NO_TYPES, prefix},
        registry::OwnStage,
    },
    id::{FunctionId, PeerId},
    schema::Sent,
    system::spans,
    trace,
    transport::{CloseReason, RequestError, StreamKind},
    util::fmt::shown,
};

/// The failure of one attempt, by what it says about the handler and the item.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AttemptError {
    /// The function has not run.
    #[error("the handler is busy")]
    Busy,
    /// The handler takes no item now. The function has not run.
    #[error("{0}")]
    Unavailable(String),
    /// The handler cannot read this item. The function has not run.
    #[error("{0}")]
    Unsupported(String),
    /// The handler's types would drop a value of this item. The function has not run.
    #[error("the handler's types would cut the item: {0}; upgrade the handler")]
    CutItem(String),
    /// This node's types would drop a value of the response.
    #[error("this node's types would cut the response: it needs {0}; upgrade the source")]
    CutResponse(String),
    /// The function's own error.
    #[error("{0}")]
    Returned(String),
    /// The function's response is unreadable.
    #[error("{0}")]
    NoResult(String),
    #[error("the call has exceeded the function's `timeout`")]
    TimedOut,
    #[error("the handler has panicked, or could not send its response")]
    Panicked,
    /// The handler or its connection was closed on purpose during the call.
    #[error("the handler has stopped")]
    Interrupted,
    /// The handler was killed or cut off during the call.
    #[error("the handler was lost")]
    Lost,
}

impl AttemptError {
    fn unreachable() -> Self {
        Self::Unavailable("the handler is unreachable".into())
    }

    fn of_skip(reason: HandlerSkipReason) -> Self {
        use HandlerSkipReason::{Full, Lossy, OtherTypes, Refused, Unreachable, Unsupported};

        match reason {
            Full | Refused(CloseReason::HandlerBusy | CloseReason::NoCapacity) => Self::Busy,
            Refused(CloseReason::ProtocolViolation) => {
                Self::Unsupported("the handler's types cannot read the item".into())
            }
            Unsupported(reason) => Self::Unsupported(reason),
            Lossy(reason) => Self::CutItem(reason),
            Refused(CloseReason::ItemCut) => Self::CutItem(format!("it needs {JSON_PART}")),
            Refused(reason) => Self::Unavailable(format!("the handler refuses: {reason}")),
            OtherTypes(difference) => {
                Self::Unavailable(format!("the handler has other types: {difference}"))
            }
            Unreachable(_) => Self::unreachable(),
        }
    }

    fn of_request(error: RequestError) -> Self {
        use CloseReason::{
            Cancelled, Failed, HandlerFailure, NotAllowed, Superseded, TimedOut, Timeout,
            UnexpectedClose,
        };

        match error {
            RequestError::Lost(TimedOut | Failed | Superseded | UnexpectedClose | Cancelled) => {
                Self::Lost
            }
            RequestError::Lost(_) | RequestError::Refused(Cancelled | NotAllowed) => {
                Self::Interrupted
            }
            RequestError::Refused(HandlerFailure) => Self::Panicked,
            RequestError::TimedOut | RequestError::Refused(Timeout) => Self::TimedOut,
            error => Self::NoResult(error.to_string()),
        }
    }
}

/// An encoded response.
pub(crate) struct StageResponse(ResponseDecoder, Bytes);

impl StageResponse {
    pub(crate) fn bytes(&self) -> usize {
        self.1.len()
    }

    /// Fails if decoding would drop a value that the next step may need.
    pub(crate) fn check_whole<Res: Sent>(&self) -> Result<(), AttemptError> {
        let Some((CallResponseKind::Done, value)) = CallResponseKind::split(&self.1) else {
            return Ok(());
        };
        match self.0.dropped_part::<Res>(value) {
            Some(part) => Err(AttemptError::CutResponse(shown(part.into()))),
            None => Ok(()),
        }
    }

    pub(crate) fn decode<Res: Sent, E: Sent + Debug>(self) -> Result<Res, AttemptError> {
        let Self(decoder, response) = self;
        let decoded: Result<Res, CallError<E>> = match CallResponseKind::split(&response) {
            Some((kind @ CallResponseKind::Done, value)) => {
                decoder.decode(kind, value).map_err(CallError::Decode)
            }
            other => Err(decoder.error_of(other)),
        };

        decoded.map_err(|error| match error {
            CallError::Application(error) => {
                let text = (&error as &dyn Any).downcast_ref().map(ErrorText::to_string);
                AttemptError::Returned(shown(text.unwrap_or_else(|| format!("{error:?}"))))
            }
            error => AttemptError::NoResult(shown(error.to_string())),
        })
    }
}

/// Makes single attempts at the handlers of one function.
pub(crate) struct StageCaller {
    core: Arc<CallerState>,
    _own: Arc<OwnStage>,
}

impl StageCaller {
    pub(crate) fn new<Req, Res, E>(caller: Caller<Req, Res, E>) -> Self {
        let own = Arc::new(OwnStage { id: caller.core.id, kept: OnceLock::new() });
        caller.core.functions.0.registry.own_stages.add(&own);
        Self { core: caller.core, _own: own }
    }

    pub(crate) fn id(&self) -> FunctionId {
        self.core.id
    }

    pub(crate) fn name(&self) -> &str {
        &self.core.name
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.core.call_timeout.min(LONGEST_CALL)
    }

    /// Returns true if not every peer may see the function's errors.
    pub(crate) fn is_confidential(&self) -> bool {
        self.core.is_restricted || self.is_in_zone()
    }

    pub(crate) fn is_in_zone(&self) -> bool {
        self.core.zone.is_some()
    }

    pub(crate) fn encode<Req: Sent>(&self, request: &Req) -> Result<Bytes, CallError<()>> {
        self.core.encode(request)
    }

    /// Returns the number of handlers that are not known to be unreachable.
    pub(crate) fn count_handlers(&self) -> usize {
        let liveness = &self.core.functions.0.liveness;
        self.candidates().iter().filter(|handler| !liveness.is_unreachable(&handler.entry)).count()
    }

    /// Returns the connected handlers, each with its rank, and dials the others in the background.
    pub(crate) fn connected(&self) -> Vec<(PeerId, usize)> {
        let liveness = &self.core.functions.0.liveness;
        let (connected, mut others): (Vec<_>, Vec<_>) = self
            .candidates()
            .into_iter()
            .partition(|handler| liveness.is_connected(&handler.entry));

        // The oldest records are those of killed nodes.
        others.sort_by_key(|handler| Reverse(handler.entry.updated_at()));
        for handler in others {
            liveness.probe(&handler.entry);
        }

        connected.iter().map(|handler| (*handler.entry.id(), handler.rank)).collect()
    }

    /// Dials the handlers if none is connected, until one is or all dials have failed.
    pub(crate) async fn connect(&self) {
        let mut search = Search::default();
        if let CallRoute::Dial(dials) = self.core.route(&self.candidates(), &mut search) {
            self.core.dial(dials, &mut search).await;
        }
    }

    fn candidates(&self) -> Vec<HandlerCandidate> {
        let mut candidates = self.core.candidates.borrow().clone();
        candidates.extend(self.draining_candidate());
        candidates
    }

    /// Returns this node's own handler during a drain, which has withdrawn it from the catalog.
    fn draining_candidate(&self) -> Option<HandlerCandidate> {
        let CallerState { id, name, require, validators, functions, .. } = &*self.core;
        if !functions.0.registry.shutdown.has_started() {
            return None;
        }
        functions.0.registry.find_own_stage(prefix(id))?;

        let discovery = &functions.0.discovery;
        let entry = discovery.catalog().get(&functions.0.transport.id())?.clone();
        let own = PeerInfo::new(entry.clone(), Some(Duration::ZERO));
        let is_eligible =
            Requirements { name, require, validators }.authorize(&own, None, discovery).is_ok();
        is_eligible.then(|| HandlerCandidate::last_choice(entry))
    }

    fn connected_candidate(&self, peer: PeerId) -> Option<HandlerCandidate> {
        let listed = self
            .core
            .candidates
            .borrow()
            .iter()
            .find(|handler| *handler.entry.id() == peer)
            .cloned();
        let handler = listed.or_else(|| self.draining_candidate())?;
        let is_connected = self.core.functions.0.liveness.is_connected(&handler.entry);
        (is_connected && *handler.entry.id() == peer).then_some(handler)
    }

    /// Calls one handler, once.
    pub(crate) async fn call(
        &self,
        peer: PeerId,
        request: &Bytes,
        item: ItemAttempt,
    ) -> Result<StageResponse, AttemptError> {
        let core = &self.core;
        let functions = &core.functions.0;
        let handler = self.connected_candidate(peer).ok_or_else(AttemptError::unreachable)?;

        if item.is_suspect {
            Box::pin(self.reserve(&handler.entry, item)).await?;
        }

        let span = spans::call(&core.name, functions.tasks.ids());
        spans::record_peer(&span, &peer);
        let mut search = Search::of_item(item, trace::context_for(&span));

        // A running handler reports a timeout itself. Waiting for that tells it from a killed one.
        let deadline = Instant::now() + self.timeout();
        let attempt = core.attempt(&handler, request, &mut search, deadline).instrument(span);
        let mut access = HandlerAccess::watch(peer, &core.validators, &functions.discovery);
        let outcome = tokio::select! {
            biased;
            error = access.ended() => Err(CallAttemptError::Lost(error)),
            outcome = timeout_at(deadline + self.silence_limit(), attempt) => {
                outcome.unwrap_or(Err(CallAttemptError::Lost(RequestError::TimedOut)))
            }
        };

        match outcome {
            Ok((exchange, _permit, decoder, response)) => {
                exchange.conclude();
                core.meter.count_response();
                Ok(StageResponse(decoder, response))
            }
            Err(CallAttemptError::Passed(reason)) => {
                if let HandlerSkipReason::OtherTypes(difference) = &reason {
                    log_mismatch(core, peer, difference);
                }
                Err(AttemptError::of_skip(reason))
            }
            Err(CallAttemptError::Lost(error)) => Err(match AttemptError::of_request(error) {
                // A handler gives up a request that has not arrived in time, and names no reason.
                AttemptError::NoResult(_) if Instant::now() >= deadline => AttemptError::TimedOut,
                error => error,
            }),
        }
    }

    /// Reserves a handler for a suspect, by a request for its types.
    async fn reserve(&self, handler: &PeerEntry, item: ItemAttempt) -> Result<(), AttemptError> {
        let inquiry = PreparedRequest::new(NO_TYPES, Bytes::new());
        let head = self
            .core
            .head(handler, &inquiry, &Search::of_item(item, None), self.silence_limit())
            .to_bytes();

        let response = async {
            let link = self.core.functions.0.transport.reach(handler.address().clone()).await;
            let opened = link
                .map_err(|_| AttemptError::unreachable())?
                .open_exchange(StreamKind::Call)
                .await;
            match round_trip(opened, &head, inquiry.body).await {
                Ok(_) | Err(RequestError::Refused(CloseReason::SchemaMismatch)) => Ok(()),
                Err(RequestError::Refused(reason)) => {
                    Err(AttemptError::of_skip(HandlerSkipReason::Refused(reason)))
                }
                Err(_) => Err(AttemptError::unreachable()),
            }
        };
        timeout(self.silence_limit(), response)
            .await
            .unwrap_or_else(|_| Err(AttemptError::unreachable()))
    }

    /// Returns a time after which the connection to a killed handler has surely ended.
    fn silence_limit(&self) -> Duration {
        2 * self.core.functions.0.transport.detection_time().min(LONGEST_CALL)
    }
}
