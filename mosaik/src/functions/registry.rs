//! The functions that a node serves, and how calls get to them.

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    fmt,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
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
use tracing::Instrument;

use super::{
    CallContext,
    access::end_of_access,
    contract::Validators,
    meter::Rejected,
    protocol::{ARRIVAL, HEAD_BYTES, Head, Kind, MAX_BYTES, prefix},
    trace::TraceContext,
};
use crate::{
    discovery::{Discovery, PeerEntry, PeerInfo},
    id::{FunctionId, PeerId},
    schema::Fingerprint,
    streams::eligible::{self, Require},
    tasks::{panic_text, timeout, timeout_at},
    telemetry::{self, Metered, Sample, spans},
    ticket::{Denial, Expiration},
    transport::{CloseReason, Exchange, Limits, MessageSender, RequestError, decode_message},
};

/// The longest time that a handler is given, whatever the caller says.
const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);
/// A caller has at least so long to take its answer.
const LEAST: Duration = Duration::from_secs(1);
/// What the requests take together that this node works on, in KiB. Beyond that calls are refused.
const ROOM: usize = 256 * 1024;
/// What the long ones of one peer may take of that.
const ROOM_OF_PEER: u32 = 64 * 1024;
/// Requests up to so many bytes come with their head. For longer ones there must be room and a place first.
const SHORT_BYTES: usize = 64 * 1024;
/// How long a long request or a response may be on its way at most.
const LONGEST_TRANSFER: Duration = Duration::from_secs(300);

/// Runs the user's function on an encoded request.
pub(super) type Serve =
    dyn Fn(Bytes, CallContext) -> BoxFuture<'static, Result<Served, CloseReason>> + Send + Sync;

/// What a function has returned, encoded.
pub(super) enum Served {
    /// A message with its [`Kind`].
    Response(Bytes),
    Stream(BoxStream<'static, Result<Bytes, CloseReason>>),
}

/// A function that is served.
pub(super) struct Service {
    pub(super) id: FunctionId,
    /// What logs call it.
    pub(super) name: Arc<str>,
    pub(super) types: Fingerprint,
    pub(super) serve: Box<Serve>,
    pub(super) require: Vec<Require>,
    pub(super) validators: Validators,
    /// So many more calls are taken; any number without it.
    pub(super) places: Option<Semaphore>,
    pub(super) stats: Stats,
    /// Cancelled when the handler is dropped.
    pub(super) closing: CancellationToken,
}

/// What a handler has done so far.
#[derive(Debug, Default)]
pub struct Stats {
    served: AtomicUsize,
    failed: AtomicUsize,
    inflight: AtomicUsize,
}

impl Stats {
    /// Calls that were answered, by the function's own error as well.
    #[must_use]
    pub fn served(&self) -> usize {
        self.served.load(Ordering::Relaxed)
    }

    /// Calls that were taken and not answered: the function panicked, its answer could not be encoded, or
    /// nobody waited for it any more.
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

impl Metered for Service {
    fn sample(&self, sample: &mut Sample) {
        let Stats { served, failed, inflight } = &self.stats;
        let [served, failed, inflight] =
            [served, failed, inflight].map(|count| count.load(Ordering::Relaxed) as u64);
        sample.add(&telemetry::FUNCTION_HANDLERS, 1);
        sample.of(self.id, &telemetry::CALLS_COMPLETED, served);
        sample.of(self.id, &telemetry::CALLS_FAILED, failed);
        sample.of(self.id, &telemetry::CALLS_INFLIGHT, inflight);
    }
}

/// A call that is being worked on. Dropped without an answer it has failed.
struct Working<'a> {
    stats: &'a Stats,
    is_served: bool,
}

impl<'a> Working<'a> {
    fn begin(stats: &'a Stats) -> Self {
        stats.inflight.fetch_add(1, Ordering::Relaxed);
        Self { stats, is_served: false }
    }
}

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.stats.inflight.fetch_sub(1, Ordering::Relaxed);
        let counter = if self.is_served { &self.stats.served } else { &self.stats.failed };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) struct Registry {
    discovery: Discovery,
    /// By the first bytes of their ids.
    services: Mutex<BTreeMap<u64, Arc<Service>>>,
    /// For requests, in KiB.
    room: Semaphore,
    /// What the long requests of each peer take of it.
    long: LongRequests,
    rejected: Arc<Rejected>,
}

type LongRequests = Mutex<BTreeMap<PeerId, u32>>;

/// The room that a request takes.
struct Room<'a> {
    _permit: SemaphorePermit<'a>,
    /// If it is a long one: of whom, and how much.
    long: Option<(&'a LongRequests, PeerId, u32)>,
}

impl Drop for Room<'_> {
    fn drop(&mut self) {
        let Some((long, peer, size)) = self.long.take() else { return };
        let mut long = long.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(taken) = long.get_mut(&peer) {
            *taken -= size;
            if *taken == 0 {
                long.remove(&peer);
            }
        }
    }
}

/// A call that is taken, by its head.
struct Admitted {
    service: Arc<Service>,
    context: CallContext,
    /// Until when the caller may call, by its tickets.
    until: Expiration,
    /// Of the request, in bytes.
    length: usize,
}

impl Registry {
    pub(super) fn new(discovery: Discovery, rejected: Arc<Rejected>) -> Self {
        let (services, long, room) = (Mutex::default(), Mutex::default(), Semaphore::new(ROOM));
        Self { discovery, services, room, long, rejected }
    }

    /// Room for a request of so many bytes, if there is any for this peer.
    fn take_room(&self, caller: &PeerId, length: usize) -> Option<Room<'_>> {
        let size = u32::try_from(length / 1024 + 1).ok()?;
        let _permit = self.room.try_acquire_many(size).ok()?;
        if length <= SHORT_BYTES {
            return Some(Room { _permit, long: None });
        }
        let mut long = self.long.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = long.entry(*caller).or_default();
        if *taken > 0 && *taken + size > ROOM_OF_PEER {
            return None;
        }
        *taken += size;
        drop(long);
        Some(Room { _permit, long: Some((&self.long, *caller, size)) })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Service>>> {
        self.services.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn served(&self) -> BTreeSet<FunctionId> {
        self.lock().values().map(|service| service.id).collect()
    }

    /// Serves a function from now on. False if it is served already.
    pub(super) fn insert(&self, service: Arc<Service>) -> bool {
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

    /// A call is refused by its head, if it is, before the request is read.
    async fn serve(&self, caller: &PeerId, mut exchange: Exchange) -> Result<(), RequestError> {
        let head = exchange.receive_within(Limits { bytes: HEAD_BYTES, time: ARRIVAL }).await?;
        let head = head.ok_or(RequestError::NoResponse)?;
        let refuse = |exchange: Exchange, reason| {
            self.rejected.count(reason);
            exchange.refuse(reason);
            Ok(())
        };
        let Admitted { service, context, until, length } = match self.admit(caller, &head) {
            Ok(admitted) => admitted,
            Err(reason) => return refuse(exchange, reason),
        };
        let limits = Limits { bytes: length, time: ARRIVAL };
        let mut request = None;
        if length <= SHORT_BYTES {
            request = exchange.receive_within(limits).await?;
        }
        // The place is kept until all is sent, the room until the function has returned.
        let place = service.places.as_ref().map(Semaphore::try_acquire).transpose();
        let (Ok(_place), Some(room)) = (place, self.take_room(caller, length)) else {
            return refuse(exchange, CloseReason::HandlerBusy);
        };
        if length > SHORT_BYTES {
            let left = context.deadline.saturating_duration_since(Instant::now());
            let limits = Limits { time: left.clamp(ARRIVAL, LONGEST_TRANSFER), ..limits };
            request = Box::pin(exchange.receive_within(limits)).await?;
        }
        let Some(request) = request else { return refuse(exchange, CloseReason::Timeout) };
        let Some(trace) = context.trace.clone() else {
            return self.respond(caller, exchange, (&service, until, room), request, context).await;
        };
        let span = tracing::debug_span!(spans::CALL, function = %service.name, %trace);
        let response = self.respond(caller, exchange, (&service, until, room), request, context);
        // Boxed, as what streams: most calls need neither, and futures are moved about.
        Box::pin(trace.scope(response)).instrument(span).await
    }

    /// Runs the function, and sends what it returns.
    async fn respond(
        &self,
        caller: &PeerId,
        mut exchange: Exchange,
        (service, until, room): (&Service, Expiration, Room<'_>),
        request: Bytes,
        context: CallContext,
    ) -> Result<(), RequestError> {
        let mut working = Working::begin(&service.stats);
        let deadline = context.deadline;
        // Nobody is worked for longer than his tickets are good.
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
            Ok(Served::Response(response)) => {
                working.is_served = true;
                let now = Instant::now();
                let end = deadline.clamp(now + LEAST, now + LONGEST_TRANSFER);
                exchange.respond(Ok(response), end).await
            }
            Ok(Served::Stream(items)) => {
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

    /// Whether a call is taken, by its head.
    fn admit(&self, caller: &PeerId, head: &[u8]) -> Result<Admitted, CloseReason> {
        let Head { function, types, wait_ms, length, trace } =
            decode_message(head).map_err(|_| CloseReason::ProtocolViolation)?;
        let length = usize::try_from(length).ok().filter(|length| *length <= MAX_BYTES);
        let length = length.ok_or(CloseReason::ProtocolViolation)?;
        let known = self.discovery.catalog().get(caller).cloned();
        let caller = known.ok_or(CloseReason::UnknownPeer)?;
        let service = self.lock().get(&function).cloned().ok_or(CloseReason::FunctionNotFound)?;
        if prefix(&service.types) != types {
            return Err(CloseReason::SchemaMismatch);
        }
        let until = self.judge(&caller, &service)?;
        let left = LONGEST.min(Duration::from_millis(wait_ms));
        let trace = trace.and_then(TraceContext::checked);
        let context = CallContext { caller, deadline: Instant::now() + left, trace };
        Ok(Admitted { service, context, until, length })
    }

    /// Until when a peer may call.
    fn judge(&self, caller: &PeerEntry, service: &Service) -> Result<Expiration, CloseReason> {
        let Service { name, require, validators, .. } = service;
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

impl Service {
    /// Whether everybody may call.
    fn is_open(&self) -> bool {
        self.require.is_empty() && self.validators.is_empty()
    }

    async fn run(&self, request: Bytes, context: CallContext) -> Result<Served, CloseReason> {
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
            Served::Response(response) if response.len() > MAX_BYTES => Err(self.tell_too_long()),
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
        exchange.push(Bytes::from_static(&[Kind::Streamed as u8])).await?;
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

    /// Until the function has yielded all, or something that cannot be sent.
    async fn send_all(
        &self,
        exchange: &mut Exchange,
        sender: &mut MessageSender,
        items: BoxStream<'static, Result<Bytes, CloseReason>>,
    ) -> Result<Result<(), CloseReason>, RequestError> {
        let mut items = AssertUnwindSafe(items).catch_unwind();
        loop {
            // What is ready goes out together.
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

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").field("served", &self.served()).finish_non_exhaustive()
    }
}
