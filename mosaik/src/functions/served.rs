//! A served function: runs the user's code for one call, and counts the calls.

use std::{
    any::Any,
    collections::BTreeSet,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::BoxStream,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::coop::consume_budget,
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    CallContext,
    budget::ResponseBudget,
    contract::Validators,
    credit::StreamCredit,
    protocol::{ARRIVAL, CallResponseKind, MAX_BYTES, Response, digest, prefix},
    report::FunctionProfile,
    suspects::SuspectGate,
};
use crate::{
    eligibility::Require,
    id::{FunctionId, PeerId},
    lifecycle::Shutdown,
    schema::{
        self, EncodeError, Fingerprint, Schema, Sent,
        sealed::{self, ZoneLabel},
    },
    system::{
        panics::{confidentially, panic_text},
        tasks::{timeout, timeout_at},
    },
    telemetry::{self, Metered, Sample},
    transport::{CloseReason, Exchange, MessageSender, RequestError},
    util::sync::Mutex,
};

/// The longest time for which a call waits for a permit.
const PERMIT_WAIT: Duration = Duration::from_secs(3);

/// Runs the user's function on an encoded request.
pub(super) type Serve = dyn Fn(Bytes, CallContext) -> BoxFuture<'static, Result<FunctionOutput, CloseReason>>
    + Send
    + Sync;

/// The encoded output of a function.
pub(super) enum FunctionOutput {
    /// A message with its [`CallResponseKind`].
    Response(Bytes),
    Stream(BoxStream<'static, Result<Bytes, CloseReason>>),
}

pub(super) fn encode_response<T: Sent>(
    response: T,
    zone: Option<&'static ZoneLabel>,
) -> Result<FunctionOutput, EncodeError> {
    sealed::within(zone, || CallResponseKind::Done.with(&response)).map(FunctionOutput::Response)
}

/// Logs the first request that a function refuses for each reason.
pub(super) struct RefusalLog {
    function: Arc<str>,
    logged: Mutex<BTreeSet<&'static str>>,
}

impl RefusalLog {
    pub(super) fn refuse(&self, caller: &PeerId, reason: &'static str) -> CloseReason {
        if self.logged.lock().insert(reason) {
            let peer = caller.fmt_short();
            tracing::warn!(
                %peer,
                "{} refuses a request of a peer: {reason}; use the same release of mosaik and the \
                 same types on both nodes",
                self.function
            );
        }
        CloseReason::ProtocolViolation
    }
}

/// A function that is served.
pub(super) struct ServedFunction {
    pub(super) id: FunctionId,
    /// The second id under which it is served during a dry run.
    pub(super) former_id: Option<FunctionId>,
    /// The function's name in logs.
    pub(super) name: Arc<str>,
    /// The name, unless it is only the first digits of the id.
    pub(super) intent: Option<Arc<str>>,
    pub(super) types: Fingerprint,
    /// The first bytes of the layout id of those types.
    pub(super) layout_id: u64,
    pub(super) profile: FunctionProfile,
    /// The response to a call with other types and its digest, encoded at the first one.
    pub(super) encoded_types: OnceLock<(Bytes, u64)>,
    pub(super) serve: Box<Serve>,
    pub(super) require: Vec<Require>,
    pub(super) validators: Validators,
    /// Permits for concurrent calls; `None` if unlimited.
    pub(super) permits: Option<Semaphore>,
    /// Counts the calls of pipelines. A pipeline refills each permit at once, so beside one, all calls wait
    /// for a permit in order.
    pub(super) items: TaskTracker,
    pub(super) suspects: SuspectGate,
    pub(super) max_request_bytes: usize,
    pub(super) refusals: Arc<RefusalLog>,
    pub(super) stats: Stats,
    /// Cancelled when the handler is dropped.
    pub(super) closing: CancellationToken,
}

/// The call counters of a handler.
#[derive(Debug, Default)]
pub struct Stats {
    accepted: AtomicUsize,
    served: AtomicUsize,
    pub(super) errors: AtomicUsize,
    failed: AtomicUsize,
    inflight: AtomicUsize,
}

impl Stats {
    /// The number of calls that got a response, including the function's own errors.
    #[must_use]
    pub fn served(&self) -> usize {
        self.served.load(Ordering::Relaxed)
    }

    /// The number of served calls whose response was the function's own error.
    #[must_use]
    pub fn errors(&self) -> usize {
        self.errors.load(Ordering::Relaxed)
    }

    /// The number of admitted calls that got no response: the function panicked, its response could
    /// not be encoded, or the caller stopped waiting.
    #[must_use]
    pub fn failed(&self) -> usize {
        self.failed.load(Ordering::Relaxed)
    }

    /// Calls that are being worked on.
    #[must_use]
    pub fn inflight(&self) -> usize {
        self.inflight.load(Ordering::Relaxed)
    }
}

impl ServedFunction {
    /// Creates a function that any peer may call.
    pub(super) fn new<Req, Res, E, F, Fut, T>(
        id: FunctionId,
        name: Arc<str>,
        zone: Option<&'static ZoneLabel>,
        serve: F,
        encode: fn(T, Option<&'static ZoneLabel>) -> Result<FunctionOutput, EncodeError>,
    ) -> Self
    where
        Req: Sent + Send,
        Res: Response<Req, E>,
        E: Sent + Send,
        T: Send + 'static,
        F: Fn(Req, CallContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<T, E>> + Send + 'static,
    {
        let serve = Arc::new(serve);

        let refusals = Arc::new(RefusalLog { function: name, logged: Mutex::default() });
        let log = refusals.clone();
        let serve: Box<Serve> = Box::new(move |request, context| {
            let serve = serve.clone();
            let refusals = log.clone();
            Box::pin(async move {
                let is_item = context.item.is_some();
                if is_item && sealed::within(zone, || schema::cuts_json::<Req>(&request)) {
                    return Err(CloseReason::ItemCut);
                }

                let decoded = sealed::within(zone, || schema::decode(&request));
                // It may hold the packets that it came in.
                drop(request);
                let request = decoded.map_err(|_| {
                    refusals.refuse(
                        context.caller().id(),
                        "this node's types cannot read its arguments",
                    )
                })?;

                let served = match serve(request, context).await {
                    Ok(response) => encode(response, zone),
                    Err(error) => sealed::within(zone, || CallResponseKind::Failed.with(&error))
                        .map(FunctionOutput::Response),
                };
                served.map_err(|_| CloseReason::HandlerFailure)
            })
        });

        Self::encoded(
            id,
            &Res::schema(),
            FunctionProfile::of::<Req, Res, E>(zone, None),
            serve,
            refusals,
        )
    }

    fn encoded(
        id: FunctionId,
        types: &Schema,
        profile: FunctionProfile,
        serve: Box<Serve>,
        refusals: Arc<RefusalLog>,
    ) -> Self {
        Self {
            id,
            former_id: None,
            name: refusals.function.clone(),
            refusals,
            intent: None,
            types: types.fingerprint(),
            layout_id: prefix(&types.layout_id()),
            profile,
            serve,
            require: Vec::new(),
            validators: Vec::new(),
            permits: None,
            items: TaskTracker::new(),
            suspects: SuspectGate::default(),
            max_request_bytes: MAX_BYTES,
            stats: Stats::default(),
            encoded_types: OnceLock::new(),
            closing: CancellationToken::new(),
        }
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = FunctionId> + use<> {
        [self.id].into_iter().chain(self.former_id)
    }

    /// Returns true if any peer may call.
    pub(super) fn is_open(&self) -> bool {
        self.require.is_empty() && self.validators.is_empty()
    }

    /// Returns true if a call whose header has these `types` is in this handler's encoding.
    pub(super) fn has_types(&self, types: u64) -> bool {
        types == self.layout_id || types == prefix(&self.types) || types == self.encoded_types().1
    }

    pub(super) fn encoded_types(&self) -> &(Bytes, u64) {
        self.encoded_types.get_or_init(|| {
            let response = self.profile.handler_types(self.layout_id).into_response();
            let digest = digest(response.get(1..).unwrap_or_default());
            (response, digest)
        })
    }

    /// Waits for a permit, for a tenth of the call's time at most, or until `shutdown` starts.
    pub(super) async fn wait_for_permit(
        &self,
        deadline: Instant,
        shutdown: Option<&Shutdown>,
    ) -> Option<SemaphorePermit<'_>> {
        let permits = self.permits.as_ref()?;
        let limit = PERMIT_WAIT.min(deadline.saturating_duration_since(Instant::now()) / 10);
        tokio::select! {
            biased;
            () = self.closing.cancelled() => None,
            Some(()) = OptionFuture::from(shutdown.map(Shutdown::started)) => None,
            permit = permits.acquire() => permit.ok(),
            () = sleep(limit) => None,
        }
    }

    pub(super) async fn run(
        &self,
        request: Bytes,
        context: CallContext,
    ) -> Result<FunctionOutput, CloseReason> {
        let deadline = context.deadline;
        // The function is the user's code; so is what makes its future.
        let run = AssertUnwindSafe(async { (self.serve)(request, context).await }).catch_unwind();
        let run = pin!(run);
        let outcome = tokio::select! {
            biased;
            outcome = timeout_at(deadline, run) => outcome.map_err(|_| CloseReason::Timeout)?,
            () = self.closing.cancelled() => return Err(CloseReason::Cancelled),
        };

        let served = outcome.unwrap_or_else(|panic| {
            self.log_panic(&*panic);
            Err(CloseReason::HandlerFailure)
        })?;
        match &served {
            FunctionOutput::Response(response) if response.len() > MAX_BYTES => {
                Err(self.log_too_long())
            }
            _ => Ok(served),
        }
    }

    /// Sends what the function yields, for as long as the caller waits and may call.
    pub(super) async fn stream(
        &self,
        mut exchange: Exchange,
        items: BoxStream<'static, Result<Bytes, CloseReason>>,
        budget: &ResponseBudget,
        end_of_access: impl Future<Output = ()>,
    ) -> Result<(), RequestError> {
        exchange.push(Bytes::from_static(&[CallResponseKind::Streamed as u8])).await?;
        let begin = async {
            Ok::<_, RequestError>((
                StreamCredit::begin(&mut exchange).await?,
                exchange.send_stream().await?,
            ))
        };
        let (credit, mut sender) =
            timeout(ARRIVAL, pin!(begin)).await.map_err(|_| RequestError::TimedOut)??;

        let ended = tokio::select! {
            biased;
            sent = self.send_all(&mut exchange, &mut sender, credit, budget, items) => sent?,
            () = self.closing.cancelled() => Err(CloseReason::Cancelled),
            () = end_of_access => Err(CloseReason::NotAllowed),
        };

        match ended {
            Ok(()) => {
                sender.finish();
                exchange.finish();
                Ok(())
            }
            Err(reason) => {
                sender.reset(reason);
                exchange.refuse(reason);
                Err(RequestError::Refused(reason))
            }
        }
    }

    /// Sends items until the stream ends or yields one that cannot be sent.
    async fn send_all(
        &self,
        exchange: &mut Exchange,
        sender: &mut MessageSender,
        mut credit: StreamCredit,
        budget: &ResponseBudget,
        items: BoxStream<'static, Result<Bytes, CloseReason>>,
    ) -> Result<Result<(), CloseReason>, RequestError> {
        let mut items = AssertUnwindSafe(items).catch_unwind();
        let caller = exchange.link().peer();
        loop {
            credit.wait(0, exchange, sender).await?;

            // Batch the items that are ready.
            let next = match items.next().now_or_never() {
                Some(next) => next,
                None => {
                    sender.flush().await?;
                    tokio::select! {
                        biased;
                        next = items.next() => next,
                        granted = credit.receive(exchange) => {
                            granted?;
                            continue;
                        }
                    }
                }
            };

            match next {
                Some(Ok(Ok(item))) if item.len() <= MAX_BYTES => {
                    let Some(_unread) = budget.reserve(&caller, item.len()) else {
                        return Ok(Err(self.log_unread(&caller)));
                    };
                    credit.wait(item.len(), exchange, sender).await?;
                    credit.on_item(&item);
                    sender.push(item).await?;
                }
                Some(Ok(Ok(_))) => return Ok(Err(self.log_too_long())),
                Some(Ok(Err(reason))) => return Ok(Err(reason)),
                Some(Err(panic)) => {
                    self.log_panic(&*panic);
                    return Ok(Err(CloseReason::HandlerFailure));
                }
                None => {
                    sender.flush().await?;
                    return Ok(Ok(()));
                }
            }
            consume_budget().await;
        }
    }

    fn log_panic(&self, panic: &(dyn Any + Send)) {
        let panic = confidentially(self.profile.zone.is_some(), || panic_text(panic));
        tracing::error!(function = %self.name, panic, "a function panicked; fix it");
    }

    pub(super) fn log_unread(&self, caller: &PeerId) -> CloseReason {
        tracing::warn!(function = %self.name, peer = %caller.fmt_short(), "a response is dropped, since too many wait for their callers; make fewer calls at once, or stream large responses");
        CloseReason::HandlerFailure
    }

    fn log_too_long(&self) -> CloseReason {
        tracing::error!(function = %self.name, "a response is longer than 64 MiB; shrink or stream it");
        CloseReason::HandlerFailure
    }
}

impl Metered for ServedFunction {
    fn intent(&self) -> Option<&Arc<str>> {
        self.intent.as_ref()
    }

    fn sample(&self, sample: &mut Sample) {
        let Stats { accepted, served, failed, inflight, .. } = &self.stats;
        let [accepted, served, failed, inflight] =
            [accepted, served, failed, inflight].map(|count| count.load(Ordering::Relaxed) as u64);

        sample.add(&telemetry::FUNCTION_HANDLERS, 1);
        sample.of(self.id, &telemetry::CALLS_ACCEPTED, accepted);
        sample.of(self.id, &telemetry::CALLS_COMPLETED, served);
        sample.of(self.id, &telemetry::CALLS_FAILED, failed);
        sample.of(self.id, &telemetry::CALLS_INFLIGHT, inflight);
    }
}

/// Counts a call in progress. Dropped without a response, it counts as failed.
pub(super) struct CallStatsGuard<'a> {
    stats: &'a Stats,
    pub(super) is_served: bool,
}

impl<'a> CallStatsGuard<'a> {
    pub(super) fn begin(stats: &'a Stats) -> Self {
        stats.accepted.fetch_add(1, Ordering::Relaxed);
        stats.inflight.fetch_add(1, Ordering::Relaxed);
        Self { stats, is_served: false }
    }
}

impl Drop for CallStatsGuard<'_> {
    fn drop(&mut self) {
        self.stats.inflight.fetch_sub(1, Ordering::Relaxed);
        let counter = if self.is_served { &self.stats.served } else { &self.stats.failed };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
