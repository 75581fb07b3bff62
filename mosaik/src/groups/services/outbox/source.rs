//! Reads an outbox on a member, for subscribers and operators.

use std::{
    cmp::Reverse,
    sync::{Arc, Once, Weak},
};

use bytes::{Bytes, BytesMut};
use futures::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    lease::{self, EndedClaim, LeaseRequest, LeaseTable},
    operate::{CursorChange, CursorError, CursorReport, cursors},
    position,
    skipped::{self, SkippedList},
    trimming::{OutboxRetention, Trimmer},
};
use crate::{
    groups::{
        Access, GroupConfig, MemberState, StateMachineMessage, Term,
        replica::{
            format::MAX_FORMAT_BYTES,
            machine::Rebuild,
            outbox::{ClaimStatus, Keep, Offset, Outbox, command::OutboxAddress},
        },
        services::{
            clients::{
                ClientAccess, RelayError, call_leader, is_bonded, poll_limit, wait_for_news,
                wait_until_current,
            },
            timers::run_on_leader,
        },
    },
    id::PeerId,
    schema::{self, Schema, checked_schema_of, evolution::Fidelity, sealed},
    telemetry::{self, Sample},
    util::sync::Mutex,
};

/// The most items in one read.
const BATCH_ITEMS: usize = 4096;
/// The most bytes of items in one read. A larger item goes alone.
const BATCH_BYTES: usize = 1024 * 1024;
/// The most subscribers that a report names.
const MAX_REPORTED: usize = 16;

/// The form in which an outbox keeps its items.
pub(crate) trait OutboxItem: Clone + Send + Sync + 'static {
    type Value: StateMachineMessage;

    fn value(&self) -> Self::Value;

    fn encoded_len(&self) -> usize;
}

impl<T: StateMachineMessage> OutboxItem for T {
    type Value = T;

    fn value(&self) -> T {
        self.clone()
    }

    fn encoded_len(&self) -> usize {
        sealed::locally(|| schema::encode(self)).map_or(0, |bytes| bytes.len())
    }
}

/// A request for the next items. It evolves as the request of any function does.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct OutboxRead {
    /// `None` asks only for the current end.
    pub(super) after: Option<Offset>,
    /// The subscriber's name, and its number as the holder of that.
    pub(super) holder: Option<(String, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutboxBatch<T> {
    /// The offset after which the items follow.
    pub(crate) after: Offset,
    /// The number of trimmed items between the requested offset and that.
    pub(crate) lost: u64,
    pub(crate) items: Vec<(Offset, T)>,
    /// `None` for a subscriber without a name.
    pub(crate) claim: Option<ClaimStatus>,
}

/// The state of an outbox or a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OutboxReport {
    /// The name of its field; empty for a stand-alone topic.
    pub name: String,
    /// The number of items that it keeps.
    pub len: u64,
    /// The number of its named subscribers.
    pub subscribers: u64,
    /// The 16 that are furthest behind, each with the number of items that it has not marked done.
    pub lags: Vec<(String, u64)>,
}

/// A member's copy of an outbox, as operators see it.
pub(crate) trait OutboxContent: Send + Sync {
    fn name(&self) -> &'static str;

    /// While the state is rebuilt, it repeats its last report.
    fn report(&self) -> OutboxReport;

    /// Returns true if items are kept until this subscriber is done with them.
    fn awaits(&self, subscriber: &str) -> bool;

    /// Returns the subscriber that is furthest behind, and the time of its next item.
    fn last_subscriber(&self) -> Option<(String, u64)>;

    /// Returns all cursors, after the change if there is one.
    fn cursors(
        &self,
        core: Arc<MemberState>,
        change: Option<(String, CursorChange)>,
    ) -> BoxFuture<'_, Result<Vec<CursorReport>, CursorError>>;

    fn schema(&self) -> Arc<Schema>;

    /// At the leader: returns true if the sender holds the lease, and `None` while the state is rebuilt.
    fn apply_lease(&self, request: LeaseRequest, term: Term) -> Option<bool>;

    /// Like [`OutboxSource::read`], with each item encoded.
    fn read_encoded(&self, after: Option<Offset>) -> BoxFuture<'_, Option<OutboxBatch<Bytes>>>;
}

/// The outboxes or topics of a member.
#[derive(Default)]
pub(crate) struct Outboxes(Mutex<Vec<Arc<dyn OutboxContent>>>);

impl Outboxes {
    fn add(core: &MemberState, outbox: Arc<dyn OutboxContent>) {
        let own = core.service::<Self>();
        if own.all().is_empty() {
            core.counts().services.add(Self::sample);
        }
        own.0.lock().push(outbox);
    }

    pub(crate) fn all(&self) -> Vec<Arc<dyn OutboxContent>> {
        self.0.lock().clone()
    }

    fn sample(core: &MemberState, sample: &mut Sample) {
        let outboxes = core.service::<Self>().all();
        let lags = outboxes.iter().flat_map(|outbox| outbox.report().lags);
        let longest = lags.map(|(_, lag)| lag).max().unwrap_or(0);
        sample.of(core.config().id, &telemetry::GROUP_OUTBOX_LAG, longest);
    }
}

/// A member's copy of one outbox. It does not keep the member alive.
#[derive(Clone)]
pub(crate) struct OutboxSource<S: Clone> {
    core: Weak<MemberState>,
    /// Its name, and then its aliases.
    names: Arc<[&'static str]>,
    pub(super) address: OutboxAddress,
    try_current: Arc<dyn Fn() -> Result<Outbox<S>, Arc<Rebuild>> + Send + Sync>,
    /// Used only in the copy that the member has started.
    leases: Arc<Mutex<LeaseTable>>,
    /// The subscribers for which items are kept. Set only in that copy too.
    awaited: Arc<[&'static str]>,
    /// True if items are kept for every stored cursor. Likewise.
    awaits_cursors: bool,
    last_report: Arc<Mutex<OutboxReport>>,
}

pub(super) fn function_name(outbox: &str) -> String {
    format!("outbox {outbox}")
}

/// Names the function that responds with an [`EncodedBatch`].
pub(super) fn encoded_function_name(outbox: &str) -> String {
    format!("encoded outbox {outbox}")
}

/// Items that a subscriber decodes one by one, so that one which it cannot hold does not hide the others.
#[derive(Serialize, Deserialize)]
pub(super) struct EncodedBatch {
    /// The encoded layout of the items; empty if their type has none.
    layout: Bytes,
    batch: OutboxBatch<Bytes>,
}

/// An item, or the reason why this program's type cannot hold it.
pub(super) type DecodedItem<T> = Result<T, String>;

impl EncodedBatch {
    fn new<T: StateMachineMessage>(batch: OutboxBatch<T>) -> Self {
        let layout =
            checked_schema_of::<T>().layout().and_then(|layout| schema::encode(&**layout).ok());
        Self { layout: layout.unwrap_or_default(), batch: batch.encode() }
    }

    /// Returns `None` if the types are incompatible as a whole.
    pub(super) fn decode<T: StateMachineMessage>(self) -> Option<OutboxBatch<DecodedItem<T>>> {
        if self.layout.len() > MAX_FORMAT_BYTES {
            return None;
        }
        let theirs = schema::decode(&self.layout).ok()?;
        let conversion = checked_schema_of::<T>().layout()?.can_read(&Arc::new(theirs)).ok()?;

        Some(self.batch.map(|item| {
            let mut own = BytesMut::new();
            conversion
                .convert(&item, Fidelity::Lossy, &mut own)
                .map_err(|error| error.to_string())?;
            schema::decode(&own).map_err(|error| error.to_string())
        }))
    }
}

impl<T> OutboxBatch<T> {
    pub(super) fn map<U>(self, map: impl Fn(T) -> U) -> OutboxBatch<U> {
        let Self { after, lost, items, claim } = self;
        OutboxBatch {
            after,
            lost,
            items: items.into_iter().map(|(at, item)| (at, map(item))).collect(),
            claim,
        }
    }

    /// An item that cannot be encoded becomes empty, which its reader reports as undecodable.
    fn encode(self) -> OutboxBatch<Bytes>
    where
        T: Serialize,
    {
        let warning = Once::new();
        self.map(|item| {
            schema::json::as_state(|| schema::encode(&item)).unwrap_or_else(|error| {
                warning.call_once(|| {
                    tracing::warn!(%error, "an item of an outbox cannot be encoded; \
                        correct its `Serialize`. While the outbox holds it, snapshots fail and \
                        clients cannot decode it")
                });
                Bytes::new()
            })
        })
    }
}

impl<S: OutboxItem> OutboxSource<S> {
    pub(crate) fn new(
        core: &Arc<MemberState>,
        names: &[&'static str],
        address: OutboxAddress,
        try_current: impl Fn() -> Result<Outbox<S>, Arc<Rebuild>> + Send + Sync + 'static,
    ) -> Self {
        let report =
            OutboxReport { name: names[0].into(), len: 0, subscribers: 0, lags: Vec::new() };
        Self {
            core: Arc::downgrade(core),
            names: names.into(),
            address,
            try_current: Arc::new(try_current),
            leases: Arc::new(Mutex::new(LeaseTable::new(Term::default(), Instant::now()))),
            awaited: Arc::default(),
            awaits_cursors: false,
            last_report: Arc::new(Mutex::new(report)),
        }
    }

    /// Waits while the state is rebuilt.
    pub(super) async fn current(&self) -> Outbox<S> {
        loop {
            let rebuild = match (self.try_current)() {
                Ok(outbox) => return outbox,
                Err(rebuild) => rebuild,
            };
            rebuild.ended().await;
        }
    }

    /// Serves the outbox to clients and operators, and trims it.
    pub(crate) fn start(mut self, access: &Arc<ClientAccess>, keep: &[Keep]) {
        let Some(core) = self.core.upgrade() else { return };
        self.awaited = keep.iter().filter_map(Keep::subscriber).collect();
        self.awaits_cursors = keep.is_empty();
        for name in &*self.names {
            self.serve_functions(name, access, core.config());
        }
        Outboxes::add(&core, Arc::new(self.clone()));

        let keep = keep.to_vec();
        run_on_leader(&core.clone(), "groups.outbox", move || {
            let term = core.condition().term;
            self.leases.lock().begin_term(term, Instant::now());
            Trimmer::new(core.clone(), self.clone(), OutboxRetention::new(&keep))
        });
    }

    /// Returns the member's own copy of this source, which has the leases and the awaited subscribers.
    fn started(&self, core: &MemberState) -> Option<Arc<dyn OutboxContent>> {
        core.service::<Outboxes>().all().into_iter().find(|outbox| outbox.name() == self.name())
    }

    /// Returns a subscriber's cursor. An awaited one is at the oldest item until it subscribes, so that
    /// operators see it, and can move it.
    pub(super) fn cursor(&self, outbox: &Outbox<S>, name: &str) -> Option<Offset> {
        outbox.cursor(name).or(self.awaited.contains(&name).then(|| outbox.trimmed()))
    }

    /// Like [`Outbox::lags`], with the awaited subscribers that have no cursor.
    pub(super) fn lags<'a>(
        &'a self,
        outbox: &'a Outbox<S>,
    ) -> impl Iterator<Item = (&'a str, u64)> {
        let absent = self.awaited.iter().filter(|name| outbox.cursor(name).is_none());
        outbox.lags().chain(absent.map(|name| (*name, outbox.len() as u64)))
    }

    /// Serves the functions of the outbox under one of its names.
    fn serve_functions(&self, name: &str, access: &Arc<ClientAccess>, config: &GroupConfig) {
        let source = self.clone();
        access.serve(&function_name(name), move |request, _| source.clone().serve(request));

        let source = self.clone();
        let clients = access.clone();
        access.serve(&lease::function_name(name), move |request, client| {
            let may_lease = clients.may_lease(client);
            let lease = source.clone().lease(request);
            // Without the ticket a client takes no lease, and goes on to the refusal of its claim.
            async move { if may_lease? { lease.await } else { Some(true) } }
        });

        let source = self.clone();
        access.serve_uncounted(&lease::release_function_name(name), move |claim, sender| {
            source.clone().on_ended_claim(claim, sender)
        });

        let source = self.clone();
        access.serve(&skipped::function_name(name), move |name, _| source.clone().skipped_by(name));

        let source = self.clone();
        let zone = config.zone;
        access.serve(&encoded_function_name(name), move |request, _| {
            source
                .clone()
                .serve(request)
                .map(move |batch| sealed::within(zone, || batch.map(EncodedBatch::new)))
        });
    }

    /// Returns `None` unless a member has sent it.
    async fn on_ended_claim(self, claim: EndedClaim, sender: PeerId) -> Option<()> {
        if !is_bonded(&*self.core.upgrade()?, sender) {
            return None;
        }

        let outbox = self.current().await;
        self.leases.lock().add_ended(claim, &outbox);
        Some(())
    }

    /// Passes a request to the leader's table. Returns `None` while there is no leader.
    pub(super) async fn lease(self, request: LeaseRequest) -> Option<bool> {
        let core = self.core.upgrade()?;
        let status = core.condition();
        if status.leads(core.local()) {
            let started = self.started(&core)?;
            let ended = EndedClaim::of(&request, &self.current().await);
            let is_granted = started.apply_lease(request, status.term)?;
            if is_granted && let Some(claim) = ended {
                Box::pin(claim.announce(&core, self.name())).await;
            }
            return Some(is_granted);
        }

        // Members admit the calls of a tailing reader only while they remember its greeting.
        core.reader().require_raft();
        let function = lease::function_name(self.name());
        match Box::pin(call_leader(&core, &function, request, core.limit())).await {
            Ok(is_held) => Some(is_held),
            Err(RelayError::Unavailable) => None,
            // The leader's program keeps no such leases.
            Err(RelayError::Unanswerable) => Some(true),
        }
    }

    /// Returns `None` while the member is not current.
    pub(super) async fn skipped_by(self, subscriber: String) -> Option<SkippedList> {
        let core = self.core.upgrade()?;
        wait_until_current(&core).await?;

        let outbox = self.current().await;
        Some(SkippedList {
            offsets: outbox.skipped_by(&subscriber),
            takes_more: outbox.takes_skip_marks(),
            is_awaited: self.started(&core).is_some_and(|started| started.awaits(&subscriber)),
        })
    }

    async fn serve(self, request: OutboxRead) -> Option<OutboxBatch<S::Value>> {
        // It would drop the fields that its own types lack.
        self.core.upgrade()?.formats().log().filter(|log| !log.binding.is_partial)?;
        self.read(request).await
    }

    /// Waits a while for items. Returns `None` if the member is offline, and so may lack some.
    pub(super) async fn read(&self, request: OutboxRead) -> Option<OutboxBatch<S::Value>> {
        let core = self.core.upgrade()?;
        if core.serves(Access::OwnState) {
            let batch = self.read_own(request.clone()).await;
            if core.serves(Access::OwnState) {
                return batch;
            }
        }

        for name in self.names.iter().map(|name| function_name(name)) {
            match Box::pin(call_leader(&core, &name, request.clone(), poll_limit(&core))).await {
                Ok(batch) => return Some(batch),
                Err(RelayError::Unavailable) => return None,
                Err(RelayError::Unanswerable) => {}
            }
        }

        // The leader's program lacks the outbox, so it has no items yet.
        tokio::time::sleep(core.config().consensus().heartbeat_interval).await;
        let after = request.after.unwrap_or(Offset::START);
        Some(OutboxBatch { after, lost: 0, items: Vec::new(), claim: None })
    }

    async fn read_own(
        &self,
        OutboxRead { after, holder }: OutboxRead,
    ) -> Option<OutboxBatch<S::Value>> {
        let core = self.core.upgrade()?;
        let claim = |outbox: &Outbox<S>| {
            holder.as_ref().map(|(name, number)| outbox.claim_status(name, *number))
        };
        if let Some(after) = after {
            // The claim may be missing only because this member has not applied it yet.
            if claim(&self.current().await) == Some(ClaimStatus::Unclaimed) {
                wait_until_current(&core).await?;
            }

            if position::must_claim_again(&core, self, after, holder.as_ref()).await? {
                let claim = Some(ClaimStatus::Unclaimed);
                return Some(OutboxBatch { after, lost: 0, items: Vec::new(), claim });
            }

            let has_news = || {
                let Ok(outbox) = (self.try_current)() else { return true };
                outbox.end() > after
                    || claim(&outbox).is_some_and(|status| status != ClaimStatus::Held)
            };
            wait_for_news(&core, has_news).await?;
        } else {
            wait_until_current(&core).await?;
        }

        let outbox = self.current().await;
        let after = after.unwrap_or(outbox.end());
        #[cfg(any(test, feature = "faults"))]
        let after = match crate::test_hooks::faults::is_present(
            crate::test_hooks::faults::Fault::SkipsItems,
        ) {
            true => outbox
                .after(after)
                .nth(10)
                .and(outbox.after(after).next())
                .map_or(after, |(offset, _)| offset),
            false => after,
        };

        let mut bytes = 0;
        let fits = |(_, item): &(Offset, &S)| {
            let is_first = bytes == 0;
            bytes += 1 + item.encoded_len();
            is_first || bytes <= BATCH_BYTES
        };
        let items = outbox.after(after).take(BATCH_ITEMS).take_while(fits);
        Some(OutboxBatch {
            after: after.max(outbox.trimmed()),
            lost: outbox.lost_after(after),
            items: items.map(|(offset, item)| (offset, item.value())).collect(),
            claim: claim(&outbox),
        })
    }
}

impl<S: OutboxItem> OutboxContent for OutboxSource<S> {
    fn name(&self) -> &'static str {
        self.names[0]
    }

    fn awaits(&self, subscriber: &str) -> bool {
        self.awaits_cursors || self.awaited.contains(&subscriber)
    }

    fn report(&self) -> OutboxReport {
        let Ok(outbox) = (self.try_current)() else { return self.last_report.lock().clone() };
        let mut lags = Vec::from_iter(self.lags(&outbox));
        lags.sort_by_key(|(_, lag)| Reverse(*lag));

        let report = OutboxReport {
            name: self.name().into(),
            len: outbox.len() as u64,
            subscribers: lags.len() as u64,
            lags: lags
                .iter()
                .take(MAX_REPORTED)
                .map(|(name, lag)| ((*name).into(), *lag))
                .collect(),
        };
        *self.last_report.lock() = report.clone();
        report
    }

    fn cursors(
        &self,
        core: Arc<MemberState>,
        change: Option<(String, CursorChange)>,
    ) -> BoxFuture<'_, Result<Vec<CursorReport>, CursorError>> {
        cursors(core, self, change).boxed()
    }

    fn last_subscriber(&self) -> Option<(String, u64)> {
        let outbox = (self.try_current)().ok()?;
        let (name, _) = self.lags(&outbox).max_by_key(|(_, lag)| *lag)?;
        // Items that no command has pushed have no time.
        let (next, _) =
            outbox.after(self.cursor(&outbox, name)?.max(outbox.last_before(1))).next()?;
        Some((name.into(), next.time_us))
    }

    fn schema(&self) -> Arc<Schema> {
        checked_schema_of::<S::Value>()
    }

    fn apply_lease(&self, request: LeaseRequest, term: Term) -> Option<bool> {
        let outbox = (self.try_current)().ok()?;
        let mut leases = self.leases.lock();
        if leases.term != term {
            leases.begin_term(term, Instant::now());
        }

        let ended = EndedClaim::of(&request, &outbox);
        let is_granted = leases.apply(request, &outbox, Instant::now());
        if is_granted && let Some(claim) = ended {
            leases.add_ended(claim, &outbox);
        }
        Some(is_granted)
    }

    fn read_encoded(&self, after: Option<Offset>) -> BoxFuture<'_, Option<OutboxBatch<Bytes>>> {
        self.read(OutboxRead { after, holder: None })
            .map(|batch| batch.map(OutboxBatch::encode))
            .boxed()
    }
}
