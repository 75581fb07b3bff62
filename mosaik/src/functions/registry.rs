//! The functions that a node serves, and how calls get to them.

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    fmt,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, pending},
    stream::BoxStream,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::coop::consume_budget,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    CallContext,
    access::end_of_access,
    contract::Validators,
    meter::RejectedCallsMeter,
    protocol::{ARRIVAL, CallHeader, CallResponseKind, HEAD_BYTES, MAX_BYTES, prefix},
    report::FunctionProfile,
};
use crate::{
    discovery::{Discovery, PeerEntry, PeerInfo},
    id::{FunctionId, PeerId},
    lifecycle::{Shutdown, WorkGuard},
    schema::Fingerprint,
    spans::{self, SpanIds},
    streams::eligible::{self, Require},
    tasks::{panic_text, timeout, timeout_at},
    telemetry::{self, Metered, Sample},
    ticket::{Denial, Expiration},
    trace::{self, TraceContext},
    transport::{
        Capability, CloseReason, Exchange, MessageSender, ReceiveLimits, RequestError,
        decode_message,
    },
};

/// The longest time that a handler is given; a caller's longer timeout is capped.
const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);
/// The least time that a caller gets to receive its response.
const LEAST: Duration = Duration::from_secs(1);
/// The total size of the requests in progress on this node, in KiB. Beyond it calls are refused
/// with `HandlerBusy`.
const ROOM: usize = 256 * 1024;
/// The share of [`ROOM`] for the long requests of one peer, in KiB, and again for its short ones over
/// 1 KiB. Beyond it a request is refused with `HandlerBusy`, unless it is that peer's only long one.
const ROOM_OF_PEER: u32 = 64 * 1024;
/// Requests up to this many bytes are read with their header. Longer ones first need a memory
/// reservation and a concurrency permit.
const SHORT_BYTES: usize = 64 * 1024;
/// The longest transfer of a long request or of a response. After it the call fails with
/// `CallError::Transport`.
const LONGEST_TRANSFER: Duration = Duration::from_secs(300);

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

/// A function that is served.
pub(super) struct ServedFunction {
    pub(super) id: FunctionId,
    /// The function's name in logs.
    pub(super) name: Arc<str>,
    /// The name, unless it is only the first digits of the id.
    pub(super) intent: Option<Arc<str>>,
    pub(super) types: Fingerprint,
    pub(super) profile: FunctionProfile,
    pub(super) serve: Box<Serve>,
    pub(super) require: Vec<Require>,
    pub(super) validators: Validators,
    /// Permits for concurrent calls; `None` if unlimited.
    pub(super) places: Option<Semaphore>,
    pub(super) stats: Stats,
    /// Cancelled when the handler is dropped.
    pub(super) closing: CancellationToken,
}

/// The call counters of a handler.
#[derive(Debug, Default)]
pub struct Stats {
    accepted: AtomicUsize,
    served: AtomicUsize,
    errors: AtomicUsize,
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
struct CallStatsGuard<'a> {
    stats: &'a Stats,
    is_served: bool,
}

impl<'a> CallStatsGuard<'a> {
    fn begin(stats: &'a Stats) -> Self {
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

pub(super) struct FunctionRegistry {
    discovery: Discovery,
    /// By the first bytes of their ids.
    services: Mutex<BTreeMap<u64, Arc<ServedFunction>>>,
    /// The memory budget for requests, in KiB.
    room: Semaphore,
    by_peer: PeerReservations,
    rejected: Arc<RejectedCallsMeter>,
    ids: SpanIds,
    pub(super) shutdown: Shutdown,
    has_served: AtomicBool,
}

/// The KiB that each peer has reserved, for long requests (true) and for short ones.
type PeerReservations = Mutex<BTreeMap<(PeerId, bool), u32>>;

/// The memory reserved for one request, released on drop.
struct RequestReservation<'a> {
    _permit: SemaphorePermit<'a>,
    /// The per-peer totals, the key in them, and the size in KiB.
    counted: Option<(&'a PeerReservations, (PeerId, bool), u32)>,
}

impl Drop for RequestReservation<'_> {
    fn drop(&mut self) {
        let Some((totals, key, size)) = self.counted.take() else { return };
        let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(taken) = totals.get_mut(&key) {
            *taken -= size;
            if *taken == 0 {
                totals.remove(&key);
            }
        }
    }
}

/// A call whose header was accepted.
struct AdmittedCall {
    service: Arc<ServedFunction>,
    context: CallContext,
    /// The expiration of the caller's access.
    until: Expiration,
    /// The length of the request, in bytes.
    length: usize,
    has_same_types: bool,
    work: WorkGuard,
}

impl FunctionRegistry {
    pub(super) fn new(
        discovery: Discovery,
        rejected: Arc<RejectedCallsMeter>,
        ids: SpanIds,
        shutdown: Shutdown,
    ) -> Self {
        let (services, by_peer, room) = (Mutex::default(), Mutex::default(), Semaphore::new(ROOM));
        Self {
            discovery,
            services,
            room,
            by_peer,
            rejected,
            ids,
            shutdown,
            has_served: AtomicBool::new(false),
        }
    }

    /// Reserves memory for a request of `length` bytes; `None` at the node's or the peer's limit.
    fn take_room(&self, caller: &PeerId, length: usize) -> Option<RequestReservation<'_>> {
        let size = u32::try_from(length / 1024 + 1).ok()?;
        let _permit = self.room.try_acquire_many(size).ok()?;
        if size == 1 {
            return Some(RequestReservation { _permit, counted: None });
        }
        let key = (*caller, length > SHORT_BYTES);
        let mut totals = self.by_peer.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = totals.entry(key).or_default();
        if *taken > 0 && *taken + size > ROOM_OF_PEER {
            return None;
        }
        *taken += size;
        drop(totals);
        Some(RequestReservation { _permit, counted: Some((&self.by_peer, key, size)) })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<ServedFunction>>> {
        self.services.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn served(&self) -> BTreeSet<FunctionId> {
        self.lock().values().map(|service| service.id).collect()
    }

    pub(super) fn has_served(&self) -> bool {
        self.has_served.load(Ordering::Relaxed)
    }

    pub(super) fn services(&self) -> Vec<Arc<ServedFunction>> {
        self.lock().values().cloned().collect()
    }

    /// Serves a function from now on. False if it is served already.
    pub(super) fn insert(&self, service: Arc<ServedFunction>) -> bool {
        self.has_served.store(true, Ordering::Relaxed);
        let mut all = self.lock();
        let prefix = prefix(&service.id);
        let is_free = !all.contains_key(&prefix);
        if is_free {
            all.insert(prefix, service);
        }
        is_free
    }

    pub(super) fn remove(&self, id: &FunctionId) {
        self.lock().remove(&prefix(id));
    }

    /// Answers one call.
    pub(super) async fn answer(&self, caller: &PeerId, exchange: Exchange) {
        if let Err(error) = self.serve(caller, exchange).await {
            tracing::debug!(peer = %caller.fmt_short(), %error, "a call was not answered");
        }
    }

    /// Serves one call. Its header is checked before the request is read.
    async fn serve(&self, caller: &PeerId, mut exchange: Exchange) -> Result<(), RequestError> {
        let head =
            exchange.receive_within(ReceiveLimits { bytes: HEAD_BYTES, time: ARRIVAL }).await?;
        let head = head.ok_or(RequestError::NoResponse)?;
        let refuse = |exchange: Exchange, reason| {
            self.rejected.count(reason);
            exchange.refuse(reason);
            Ok(())
        };
        let AdmittedCall { service, context, until, length, has_same_types, work: _work } =
            match self.admit(caller, &head) {
                Ok(admitted) => admitted,
                Err(reason) => return refuse(exchange, reason),
            };
        let limits = ReceiveLimits { bytes: length, time: ARRIVAL };
        let mut request = None;
        if length <= SHORT_BYTES {
            request = exchange.receive_within(limits).await?;
        }
        if !has_same_types {
            // The sender of a long request waits for a slot, and would not read a response.
            if request.is_none() || !exchange.link().supports(Capability::CallTypes) {
                return refuse(exchange, CloseReason::SchemaMismatch);
            }
            self.rejected.count(CloseReason::SchemaMismatch);
            let types = CallResponseKind::OtherTypes.with(&service.profile.types(service.id));
            let types = types.map_err(|_| CloseReason::SchemaMismatch);
            return Box::pin(exchange.respond(types, Instant::now() + ARRIVAL)).await;
        }
        // The permit is held until all is sent, the memory until the function returns.
        let place = service.places.as_ref().map(Semaphore::try_acquire).transpose();
        let (Ok(_place), Some(room)) = (place, self.take_room(caller, length)) else {
            return refuse(exchange, CloseReason::HandlerBusy);
        };
        if length > SHORT_BYTES {
            let left = context.deadline.saturating_duration_since(Instant::now());
            let limits = ReceiveLimits { time: left.clamp(ARRIVAL, LONGEST_TRANSFER), ..limits };
            request = Box::pin(exchange.receive_within(limits)).await?;
        }
        let Some(request) = request else { return refuse(exchange, CloseReason::Timeout) };
        let Some(_open) = exchange.accept_call() else {
            return refuse(exchange, CloseReason::NoCapacity);
        };
        let span = spans::serve(&service.name, &self.ids.with_peer(caller), context.trace.as_ref());
        if span.is_disabled() && context.trace.is_none() {
            return self.respond(caller, exchange, (&service, until, room), request, context).await;
        }
        let parent = context.trace.clone();
        let response = self.respond(caller, exchange, (&service, until, room), request, context);
        // Boxed, like the streaming path, to keep the future small: most calls need neither.
        Box::pin(trace::continue_in(span, parent, response)).await
    }

    /// Runs the function, and sends what it returns.
    async fn respond(
        &self,
        caller: &PeerId,
        mut exchange: Exchange,
        (service, until, room): (&ServedFunction, Expiration, RequestReservation<'_>),
        request: Bytes,
        context: CallContext,
    ) -> Result<(), RequestError> {
        let mut working = CallStatsGuard::begin(&service.stats);
        let deadline = context.deadline;
        // Cancel the call when the caller's tickets stop being valid.
        let mut access = (!service.validators.is_empty())
            .then(|| end_of_access(caller, &service.validators, until, &self.discovery).boxed());
        let served = match &mut access {
            None => exchange.attended(service.run(request, context)).await?,
            Some(access) => tokio::select! {
                biased;
                served = exchange.attended(service.run(request, context).boxed()) => served?,
                () = access => Err(CloseReason::NotAllowed),
            },
        };
        drop(room);
        match served {
            Ok(FunctionOutput::Response(response)) => {
                working.is_served = true;
                if response.first() == Some(&(CallResponseKind::Failed as u8)) {
                    service.stats.errors.fetch_add(1, Ordering::Relaxed);
                }
                let now = Instant::now();
                let end = deadline.clamp(now + LEAST, now + LONGEST_TRANSFER);
                exchange.respond(Ok(response), end).await
            }
            Ok(FunctionOutput::Stream(items)) => {
                let access = access.unwrap_or_else(|| pending().boxed());
                let outcome = Box::pin(service.stream(exchange, items, access)).await;
                working.is_served = outcome.is_ok();
                outcome
            }
            Err(reason) => {
                exchange.refuse(reason);
                Ok(())
            }
        }
    }

    /// Admits or refuses a call by its header.
    fn admit(&self, caller: &PeerId, head: &[u8]) -> Result<AdmittedCall, CloseReason> {
        let CallHeader { function, types, wait_ms, length, trace } =
            decode_message(head).map_err(|_| CloseReason::ProtocolViolation)?;
        let length = usize::try_from(length).ok().filter(|length| *length <= MAX_BYTES);
        let length = length.ok_or(CloseReason::ProtocolViolation)?;
        let work = self.shutdown.admit().ok_or(CloseReason::FunctionNotFound)?;
        let known = self.discovery.catalog().get(caller).cloned();
        let caller = known.ok_or(CloseReason::UnknownPeer)?;
        let service = self.lock().get(&function).cloned().ok_or(CloseReason::FunctionNotFound)?;
        let has_same_types = prefix(&service.types) == types;
        let until = self.judge(&caller, &service)?;
        let left = LONGEST.min(Duration::from_millis(wait_ms));
        let trace = trace.and_then(TraceContext::checked);
        let context = CallContext { caller, deadline: Instant::now() + left, trace };
        Ok(AdmittedCall { service, context, until, length, has_same_types, work })
    }

    /// Checks that a peer may call, and returns when its access expires.
    fn judge(
        &self,
        caller: &PeerEntry,
        service: &ServedFunction,
    ) -> Result<Expiration, CloseReason> {
        let ServedFunction { name, require, validators, .. } = service;
        if service.is_open() {
            return Ok(Expiration::Never);
        }
        let peer = PeerInfo::new(caller.clone(), self.discovery.rtt(caller.id()));
        eligible::want_tickets(require, validators, &peer, &self.discovery);
        eligible::admits(name, require, validators, &peer, None, &self.discovery).map_err(
            |denial| match denial {
                Denial::Pending => CloseReason::TicketsPending,
                Denial::Invalid => CloseReason::CallNotAllowed,
            },
        )
    }
}

impl ServedFunction {
    /// Returns true if any peer may call.
    fn is_open(&self) -> bool {
        self.require.is_empty() && self.validators.is_empty()
    }

    async fn run(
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
            self.tell_panic(&*panic);
            Err(CloseReason::HandlerFailure)
        })?;
        match &served {
            FunctionOutput::Response(response) if response.len() > MAX_BYTES => {
                Err(self.tell_too_long())
            }
            _ => Ok(served),
        }
    }

    /// Sends what the function yields, for as long as the caller waits and may call.
    async fn stream(
        &self,
        mut exchange: Exchange,
        items: BoxStream<'static, Result<Bytes, CloseReason>>,
        end_of_access: impl Future<Output = ()>,
    ) -> Result<(), RequestError> {
        exchange.push(Bytes::from_static(&[CallResponseKind::Streamed as u8])).await?;
        let taken = timeout(ARRIVAL, pin!(exchange.send_stream())).await;
        let mut sender = taken.map_err(|_| RequestError::TimedOut)??;
        let ended = tokio::select! {
            biased;
            sent = self.send_all(&mut exchange, &mut sender, items) => sent?,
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
        items: BoxStream<'static, Result<Bytes, CloseReason>>,
    ) -> Result<Result<(), CloseReason>, RequestError> {
        let mut items = AssertUnwindSafe(items).catch_unwind();
        loop {
            // Batch the items that are ready.
            let next = match items.next().now_or_never() {
                Some(next) => next,
                None => {
                    sender.flush().await?;
                    exchange.attended(items.next()).await?
                }
            };
            match next {
                Some(Ok(Ok(item))) if item.len() <= MAX_BYTES => sender.push(item).await?,
                Some(Ok(Ok(_))) => return Ok(Err(self.tell_too_long())),
                Some(Ok(Err(reason))) => return Ok(Err(reason)),
                Some(Err(panic)) => {
                    self.tell_panic(&*panic);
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

    fn tell_panic(&self, panic: &(dyn Any + Send)) {
        let panic = panic_text(panic);
        tracing::error!(function = %self.name, panic, "a function panicked");
    }

    fn tell_too_long(&self) -> CloseReason {
        tracing::error!(function = %self.name, "a response is longer than 64 MiB");
        CloseReason::HandlerFailure
    }
}

impl fmt::Debug for FunctionRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").field("served", &self.served()).finish_non_exhaustive()
    }
}
