//! The functions that a node serves, and how calls get to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::pending};
use tokio::{sync::Semaphore, time::Instant};

use super::{
    CallContext,
    access::end_of_ticket_access,
    budget::{RequestBudget, RequestReservation, ResponseBudget, SHORT_BYTES},
    meter::RejectedCallsMeter,
    protocol::{ARRIVAL, CallHeader, CallResponseKind, HEAD_BYTES, MAX_BYTES, prefix},
    served::{CallStatsGuard, FunctionOutput, ServedFunction},
    unlisted::LazyFunction,
};
use crate::{
    discovery::{
        Discovery, PeerEntry, PeerInfo,
        credential::{Denial, Expiration},
    },
    eligibility::Requirements,
    id::{FunctionId, PeerId},
    lifecycle::{Shutdown, WorkGuard},
    system::spans::{self, SpanIds},
    trace::{self, TraceContext},
    transport::{CloseReason, Exchange, ReceiveLimits, RequestError, decode_message},
    util::{sync::Mutex, weak_list::WeakList},
};

/// The longest time that a handler is given; a caller's longer timeout is capped.
const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);
/// The least time that a caller gets to receive its response.
const LEAST: Duration = Duration::from_secs(1);
/// The longest transfer of a long request or of a response. After it the call fails with
/// `CallError::Transport`.
const LONGEST_TRANSFER: Duration = Duration::from_secs(300);

pub(super) struct FunctionRegistry {
    discovery: Discovery,
    /// By the first bytes of their ids.
    services: Mutex<BTreeMap<u64, Arc<ServedFunction>>>,
    unlisted: Mutex<BTreeMap<u64, Weak<LazyFunction>>>,
    pub(super) own_stages: WeakList<OwnStage>,
    budget: RequestBudget,
    responses: ResponseBudget,
    /// Apart from `responses`, so that paused streams hold no call back.
    items: ResponseBudget,
    pub(super) rejected: Arc<RejectedCallsMeter>,
    ids: SpanIds,
    pub(super) shutdown: Shutdown,
    has_served: AtomicBool,
}

/// A function that a pipeline of this node calls. If the program drops its handler during a drain, this
/// keeps it for the pipeline's last items.
pub(super) struct OwnStage {
    pub(super) id: FunctionId,
    pub(super) kept: OnceLock<Arc<ServedFunction>>,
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
    unusable: Option<u64>,
    /// `None` for an unlisted function, which does not delay a shutdown, and for an item of this node's own
    /// pipeline, which already does.
    work: Option<WorkGuard>,
}

impl FunctionRegistry {
    pub(super) fn new(
        discovery: Discovery,
        rejected: Arc<RejectedCallsMeter>,
        ids: SpanIds,
        shutdown: Shutdown,
    ) -> Self {
        Self {
            discovery,
            services: Mutex::default(),
            unlisted: Mutex::default(),
            own_stages: WeakList::default(),
            budget: RequestBudget::new(),
            responses: ResponseBudget::default(),
            items: ResponseBudget::default(),
            rejected,
            ids,
            shutdown,
            has_served: AtomicBool::new(false),
        }
    }

    pub(super) fn served(&self) -> BTreeSet<FunctionId> {
        self.services.lock().values().flat_map(|service| service.ids()).collect()
    }

    pub(super) fn has_served(&self) -> bool {
        self.has_served.load(Ordering::Relaxed)
    }

    pub(super) fn services(&self) -> Vec<Arc<ServedFunction>> {
        self.services.lock().values().cloned().collect()
    }

    /// Serves a function from now on. False if it is served already.
    pub(super) fn insert(&self, service: Arc<ServedFunction>) -> bool {
        self.has_served.store(true, Ordering::Relaxed);
        let mut all = self.services.lock();
        let prefix = prefix(&service.id);
        let is_free = !all.contains_key(&prefix);
        if is_free {
            all.insert(prefix, service);
        }
        is_free
    }

    pub(super) fn insert_unlisted(&self, id: &FunctionId, function: &Arc<LazyFunction>) {
        let mut all = self.unlisted.lock();
        all.retain(|_, function| function.strong_count() > 0);
        all.insert(prefix(id), Arc::downgrade(function));
    }

    pub(super) fn unlisted(&self, prefix: u64) -> Option<Arc<LazyFunction>> {
        self.unlisted.lock().get(&prefix).and_then(Weak::upgrade)
    }

    /// Stops serving a function, and withdraws those of its ids that no other handler has.
    pub(super) fn remove(&self, service: &Arc<ServedFunction>) {
        if self.shutdown.has_started() {
            for stage in self.own_stages.open().iter().filter(|stage| stage.id == service.id) {
                stage.kept.get_or_init(|| service.clone());
            }
        }

        // The lock keeps a new handler from announcing an id before its end is announced.
        let mut all = self.services.lock();
        all.remove(&prefix(&service.id));

        for id in service.ids().filter(|id| find(&all, prefix(id)).is_none()) {
            if let Err(error) = self.discovery.remove_function(id) {
                tracing::debug!(%error, "the end of a function was not announced");
            }
        }
    }

    /// Returns the handler that serves this node's own pipelines, also during a drain.
    pub(super) fn find_own_stage(&self, function: u64) -> Option<Arc<ServedFunction>> {
        let served = find(&self.services.lock(), function).cloned();
        served.or_else(|| {
            let stages = self.own_stages.open();
            stages
                .iter()
                .filter(|stage| prefix(&stage.id) == function)
                .find_map(|stage| stage.kept.get().cloned())
        })
    }

    /// Answers one call.
    pub(super) async fn handle_call(&self, caller: &PeerId, exchange: Exchange) {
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
        let AdmittedCall { service, context, until, length, has_same_types, unusable, work } =
            match self.admit(caller, &head) {
                Ok(admitted) => admitted,
                Err(reason) => return refuse(exchange, reason),
            };

        let limits = ReceiveLimits { bytes: length, time: ARRIVAL };
        let mut request = None;
        if length <= SHORT_BYTES {
            request = exchange.receive_within(limits).await?;
        }

        let suspect = context.item.filter(|item| item.is_suspect);
        let Ok(suspect) = suspect.map(|item| service.suspects.enter(item.id)).transpose() else {
            return refuse(exchange, CloseReason::HandlerBusy);
        };

        if !has_same_types {
            if let Some(suspect) = suspect {
                suspect.reserve();
            }

            let (types, digest) = service.encoded_types();
            if unusable == Some(*digest) {
                return refuse(exchange, CloseReason::SchemaMismatch);
            }

            // Not counted, since the caller comes again. The sender of a long request waits for a
            // slot and would not read a response, so it asks for the types separately.
            let types = match request {
                Some(_) => Ok(types.clone()),
                None => Err(CloseReason::SchemaMismatch),
            };
            return Box::pin(exchange.respond(types, Instant::now() + ARRIVAL)).await;
        }

        // The permit is held until all is sent, the memory until the function returns.
        let permit = service.permits.as_ref().map(Semaphore::try_acquire).transpose();
        let reservation = match self.budget.reserve(caller, length) {
            Some(reservation) if self.responses.admits(caller) => Some(reservation),
            _ => None,
        };
        let _item = context.item.map(|_| service.items.token());
        let is_admitted = permit.is_ok() || !service.items.is_empty();
        let (true, Some(reservation)) = (is_admitted, reservation) else {
            return refuse(exchange, CloseReason::HandlerBusy);
        };

        if length > SHORT_BYTES {
            let left = context.deadline.saturating_duration_since(Instant::now());
            let limits = ReceiveLimits { time: left.clamp(ARRIVAL, LONGEST_TRANSFER), ..limits };
            request = Box::pin(exchange.receive_within(limits)).await?;
        }
        let Some(request) = request else { return refuse(exchange, CloseReason::Timeout) };

        let Some(_open) = exchange.accept_lasting() else {
            return refuse(exchange, CloseReason::NoCapacity);
        };

        let _permit = match permit {
            Ok(permit) => permit,
            Err(_) => {
                let shutdown = work.is_some().then_some(&self.shutdown);
                let waiting = Box::pin(service.wait_for_permit(context.deadline, shutdown));
                match exchange.until_cancelled(waiting).await? {
                    None => return refuse(exchange, CloseReason::HandlerBusy),
                    permit => permit,
                }
            }
        };

        let span = spans::serve(&service.name, &self.ids.with_peer(caller), context.trace.as_ref());
        if span.is_disabled() && context.trace.is_none() {
            return self
                .respond(caller, exchange, (&service, until, reservation), request, context)
                .await;
        }

        let parent = context.trace.clone();
        let response =
            self.respond(caller, exchange, (&service, until, reservation), request, context);
        // Boxed, like the streaming path, to keep the future small: most calls need neither.
        Box::pin(trace::continue_in(span, parent, response)).await
    }

    /// Runs the function, and sends what it returns.
    async fn respond(
        &self,
        caller: &PeerId,
        mut exchange: Exchange,
        (service, until, reservation): (&ServedFunction, Expiration, RequestReservation<'_>),
        request: Bytes,
        context: CallContext,
    ) -> Result<(), RequestError> {
        let mut working = CallStatsGuard::begin(&service.stats);
        let deadline = context.deadline;

        // Cancel the call when the caller's tickets stop being valid.
        let mut access = (!service.validators.is_empty()).then(|| {
            end_of_ticket_access(caller, &service.validators, until, &self.discovery).boxed()
        });
        let served = match &mut access {
            None => exchange.until_cancelled(service.run(request, context)).await?,
            Some(access) => tokio::select! {
                biased;
                served = exchange.until_cancelled(service.run(request, context).boxed()) => served?,
                () = access => Err(CloseReason::NotAllowed),
            },
        };
        drop(reservation);

        match served {
            Ok(FunctionOutput::Response(response)) => {
                let Some(_unread) = self.responses.reserve(caller, response.len()) else {
                    // The requests of clients and readers can be repeated.
                    let is_unlisted = self.unlisted(prefix(&service.id)).is_some();
                    exchange.refuse(if is_unlisted {
                        CloseReason::HandlerBusy
                    } else {
                        service.log_unread(caller)
                    });
                    return Ok(());
                };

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
                let outcome = Box::pin(service.stream(exchange, items, &self.items, access)).await;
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
        let CallHeader { function, types, wait_ms, length, trace, unusable, item } =
            decode_message(head).map_err(|_| CloseReason::ProtocolViolation)?;
        let length = usize::try_from(length).ok().filter(|length| *length <= MAX_BYTES);
        let length = length.ok_or(CloseReason::ProtocolViolation)?;

        let unlisted = self.unlisted(function);
        let is_own_item = item.is_some() && *caller == self.discovery.catalog().local_id();
        let work = match unlisted {
            Some(_) => None,
            None if is_own_item => None,
            None => Some(self.shutdown.admit().ok_or(CloseReason::FunctionNotFound)?),
        };

        let known = self.discovery.catalog().get(caller).cloned();
        let caller = known.ok_or(CloseReason::UnknownPeer)?;
        let service = match unlisted {
            Some(function) => Some(LazyFunction::force(&function).clone()),
            None if is_own_item => self.find_own_stage(function),
            None => find(&self.services.lock(), function).cloned(),
        };
        let service = service.ok_or(CloseReason::FunctionNotFound)?;

        if length > service.max_request_bytes {
            return Err(service.refusals.refuse(caller.id(), "it is too large"));
        }
        let until = self.authorize(&caller, &service)?;

        let has_same_types = service.has_types(types);
        let left = LONGEST.min(Duration::from_millis(wait_ms));
        let trace = trace.and_then(TraceContext::checked);
        let context = CallContext { caller, deadline: Instant::now() + left, trace, item };
        Ok(AdmittedCall { service, context, until, length, has_same_types, unusable, work })
    }

    /// Checks that a peer may call, and returns when its access expires.
    fn authorize(
        &self,
        caller: &PeerEntry,
        service: &ServedFunction,
    ) -> Result<Expiration, CloseReason> {
        let ServedFunction { name, require, validators, .. } = service;
        if service.is_open() {
            return Ok(Expiration::Never);
        }

        let peer = PeerInfo::new(caller.clone(), self.discovery.rtt(caller.id()));
        Requirements { name, require, validators }.authorize(&peer, None, &self.discovery).map_err(
            |denial| match denial {
                Denial::Pending => CloseReason::TicketsPending,
                Denial::Invalid => CloseReason::CallNotAllowed,
            },
        )
    }
}

/// Returns the function with this id, or else one that had the id before its dry run.
fn find(all: &BTreeMap<u64, Arc<ServedFunction>>, function: u64) -> Option<&Arc<ServedFunction>> {
    all.get(&function).or_else(|| {
        all.values().find(|service| service.former_id.as_ref().map(prefix) == Some(function))
    })
}

impl fmt::Debug for FunctionRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").field("served", &self.served()).finish_non_exhaustive()
    }
}
