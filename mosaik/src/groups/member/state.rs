//! The state shared by a group's handles, its worker and its apply task.

mod writers;

use std::{
    mem::DropGuard,
    ops::Deref,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use super::{
    condition::{Access, OfflineCause},
    content::CollectionContent,
    membership::SharedMembership,
    meter::MemberCounters,
    monitors::ReplicaMonitors,
    query_gate::QueryGate,
    reader::ReaderControl,
    results::MemberResults,
    served_readers::ServedReaders,
    services::ServiceList,
    staleness::record_freshness,
    time::GroupClock,
    upkeep::MemberUpkeep,
};
use crate::{
    functions::UnlistedHandler,
    groups::{
        GroupCaller, StorageError,
        consensus::{
            bonds::{BondHandle, BondedPeer},
            raft::RaftNode,
        },
        health::{
            event::GroupEvent,
            redundancy::Redundancy,
            status::{FailureCause, GroupFailure, MemberHealth, Unready},
        },
        replica::{
            encoding::session_id::SessionId,
            state::{ReplicaFactory, StateOrigin},
        },
        types::{error::OperateError, ids::MemberId, index::Cursor, log_end::LogEndTracker},
    },
    id::PeerId,
    lifecycle::EventSender,
    util::{sync::Mutex, watching::WatchReader},
};

pub(crate) use self::writers::{AppliedWriter, MemberWriter};

/// The number of events that a receiver may fall behind. Beyond it, the receiver loses the oldest
/// and learns how many it missed.
const EVENTS: usize = 64;
/// The number of operator requests that can be queued for the worker. Further callers wait.
const OPERATIONS: usize = 16;

/// An operator's request to the worker.
#[derive(Debug)]
pub(crate) enum Operation {
    StepDown,
    TransferTo(PeerId),
    Evict(PeerId),
    /// Turns an observer into a regular member.
    Enlist,
    Leave,
    /// Ends the membership of a reader, which goes on by tailing a member.
    Withdraw,
    Recover,
    Upgrade,
    AcceptResults,
}

/// An operation and the channel for its result.
pub(crate) type OperationRequest = (Operation, oneshot::Sender<Result<(), OperateError>>);

/// The part of a member's shared state that does not depend on the state machine's type. An upper layer
/// keeps its state in a [service](Self::service).
///
/// A tailing reader has one too, because it becomes an observer and a writer behind the same handles.
#[derive(derive_more::Debug)]
#[debug("MemberState({caller:?})")]
pub(crate) struct MemberState {
    caller: Arc<GroupCaller>,
    services: ServiceList,
    /// Sorted by peer id.
    bonds: watch::Sender<Arc<Vec<BondedPeer>>>,
    /// The functions that the member serves to clients.
    handlers: Mutex<Vec<UnlistedHandler>>,
    /// The client session of this node's calls. The incarnation may not know it yet.
    session: AtomicU64,
    node: ArcSwapOption<RaftNode>,
    /// The last command that was applied, and the last in the log.
    applied: watch::Sender<LogEndTracker>,
    logged: watch::Sender<LogEndTracker>,
    events: EventSender<GroupEvent>,
    counts: MemberCounters,
    clock: GroupClock,
    /// The entries, if the group is a collection.
    collection: OnceLock<Arc<dyn CollectionContent>>,
    /// Set when the member starts.
    pub(in crate::groups) replica_factory: OnceLock<ReplicaFactory>,
    operations: mpsc::Sender<OperationRequest>,
    /// True once the member was requested to leave.
    leaving: AtomicBool,
    origin: ArcSwap<StateOrigin>,
    results: Arc<MemberResults>,
    monitors: ReplicaMonitors,
    membership: SharedMembership,
    upkeep: MemberUpkeep,
    query_gate: QueryGate,
    served_readers: ServedReaders,
    storage_error: ArcSwapOption<StorageError>,
    health: MemberHealth,
}

impl Deref for MemberState {
    type Target = Arc<GroupCaller>;

    fn deref(&self) -> &Arc<GroupCaller> {
        &self.caller
    }
}

impl MemberState {
    /// Creates a member, and returns the ends of its channels that its task holds.
    pub(crate) fn create(
        caller: Arc<GroupCaller>,
        health: MemberHealth,
        results: MemberResults,
    ) -> (MemberWriter, mpsc::Receiver<OperationRequest>) {
        let (operations, requests) = mpsc::channel(OPERATIONS);
        let core = Self {
            caller,
            services: ServiceList::default(),
            bonds: watch::Sender::default(),
            handlers: Mutex::default(),
            session: AtomicU64::new(0),
            node: ArcSwapOption::empty(),
            applied: watch::Sender::default(),
            logged: watch::Sender::default(),
            events: EventSender::new(EVENTS),
            counts: MemberCounters::default(),
            clock: GroupClock::default(),
            collection: OnceLock::new(),
            replica_factory: OnceLock::new(),
            operations,
            leaving: AtomicBool::new(false),
            origin: ArcSwap::default(),
            results: Arc::new(results),
            monitors: ReplicaMonitors::default(),
            membership: SharedMembership::default(),
            upkeep: MemberUpkeep::default(),
            query_gate: QueryGate::default(),
            served_readers: ServedReaders::default(),
            storage_error: ArcSwapOption::empty(),
            health,
        };
        (MemberWriter(Arc::new(core)), requests)
    }

    pub(crate) fn caller(&self) -> Arc<GroupCaller> {
        self.caller.clone()
    }

    /// Returns this member's only value of a type, which the first use creates.
    pub(crate) fn service<T: Default + Send + Sync + 'static>(&self) -> &T {
        self.services.get()
    }

    pub(crate) fn results(&self) -> &Arc<MemberResults> {
        &self.results
    }

    pub(crate) fn monitors(&self) -> &ReplicaMonitors {
        &self.monitors
    }

    pub(crate) fn membership(&self) -> &SharedMembership {
        &self.membership
    }

    pub(crate) fn upkeep(&self) -> &MemberUpkeep {
        &self.upkeep
    }

    pub(crate) fn query_gate(&self) -> &QueryGate {
        &self.query_gate
    }

    pub(crate) fn served_readers(&self) -> &ServedReaders {
        &self.served_readers
    }

    pub(crate) fn bonds(&self) -> WatchReader<'_, Arc<Vec<BondedPeer>>> {
        WatchReader::new(&self.bonds)
    }

    /// The bond with a member, if there is one.
    pub(crate) fn bond_with(&self, member: &MemberId) -> Option<BondHandle> {
        let bonds = self.bonds.borrow();
        bonds.iter().map(|bonded| &bonded.bond).find(|bond| bond.member() == *member).cloned()
    }

    /// Returns a member's peer id. Looks among the known peers first, because validating a public
    /// key is slow.
    pub(crate) fn peer_of(&self, member: &MemberId) -> Option<PeerId> {
        if member.is_of(&self.local()) {
            return Some(self.local());
        }

        let bonds = self.bonds.borrow();
        let known = bonds.iter().map(|bonded| bonded.bond.peer()).find(|peer| member.is_of(peer));
        drop(bonds);
        known.or_else(|| member.peer())
    }

    /// Serves a function until the member ends.
    pub(crate) fn add_handler(&self, handler: UnlistedHandler) {
        self.handlers.lock().push(handler);
    }

    pub(crate) fn clock(&self) -> &GroupClock {
        &self.clock
    }

    /// Returns the group's time in microseconds since 1970.
    pub(crate) fn now_us(&self) -> u64 {
        self.clock.now_us(self)
    }

    pub(crate) fn session(&self) -> SessionId {
        SessionId(self.session.load(Ordering::Relaxed))
    }

    pub(crate) fn set_session(&self, session: SessionId) {
        self.session.store(session.0, Ordering::Relaxed);
    }

    pub(crate) fn set_leaving(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    /// Returns true if the member is leaving or has stopped, so a new join needs a new member.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed) || self.tasks().token().is_cancelled()
    }

    pub(crate) fn is_observer(&self) -> bool {
        self.reader.is_observer()
    }

    pub(crate) fn reader(&self) -> &ReaderControl {
        &self.reader
    }

    /// Turns an observer into a regular member. The worker is notified as soon as its operation
    /// queue has capacity.
    pub(crate) fn enlist(self: &Arc<Self>) {
        if !self.reader.enlist() {
            return;
        }

        let core = self.clone();
        self.tasks().spawn("groups.enlist", async move {
            // The group may have ended meanwhile.
            let _ = core.operate(Operation::Enlist).await;
        });
    }

    /// The Raft node of the incarnation that this member is in.
    pub(crate) fn node(&self) -> Option<Arc<RaftNode>> {
        self.node.load_full()
    }

    /// Returns the state of the voters, or `None` while this node knows no membership. A voter has
    /// failed if it is not bonded or, between the leader and a follower, is silent.
    pub(crate) fn redundancy(&self) -> Option<Redundancy> {
        let node = self.node()?;
        let configs = node.current_view().members.configs.clone();

        let is_bonded =
            |voter: &MemberId| self.bond_with(voter).is_some_and(|bond| !bond.is_over());
        Redundancy::new(&configs, |voter| {
            *voter == node.me() || is_bonded(voter) && !node.is_silent(voter)
        })
    }

    /// Returns the number of voters that may still fail before the group loses its quorum, as this
    /// member knows it; 0 also if it is lost. See [`Self::redundancy`].
    pub(crate) fn tolerated_failures(&self) -> Option<usize> {
        self.redundancy().map(|redundancy| redundancy.tolerated_failures)
    }

    /// Makes a collection's entries readable for operators. Called once, before the member is shared.
    pub(crate) fn set_collection(&self, collection: Arc<dyn CollectionContent>) {
        let _ = self.collection.set(collection);
    }

    pub(crate) fn collection(&self) -> Option<&Arc<dyn CollectionContent>> {
        self.collection.get()
    }

    pub(crate) fn counts(&self) -> &MemberCounters {
        &self.counts
    }

    pub(crate) fn applied(&self) -> Cursor {
        self.applied.borrow().end()
    }

    pub(crate) fn applied_watch(&self) -> WatchReader<'_, LogEndTracker> {
        WatchReader::new(&self.applied)
    }

    pub(crate) fn logged_watch(&self) -> WatchReader<'_, LogEndTracker> {
        WatchReader::new(&self.logged)
    }

    pub(crate) fn log_position(&self) -> Cursor {
        self.node().map_or_else(Cursor::default, |node| node.last())
    }

    pub(crate) fn events(&self) -> broadcast::Receiver<GroupEvent> {
        self.events.subscribe()
    }

    pub(crate) fn origin(&self) -> StateOrigin {
        **self.origin.load()
    }

    pub(crate) fn storage_error(&self) -> Option<StorageError> {
        self.storage_error.load().as_deref().cloned()
    }

    fn set_storage_error(&self, error: Option<StorageError>) -> bool {
        let before = self.storage_error.swap(error.clone().map(Arc::new));
        let Some(error) = error else { return false };
        if before.as_deref() == Some(&error) {
            return false;
        }

        self.emit(GroupEvent::StorageFailed(error));
        true
    }

    pub(crate) fn health(&self) -> &MemberHealth {
        &self.health
    }

    /// Publishes the reason why the running member cannot serve, for its node's readiness and its callers.
    pub(crate) fn set_unready(&self, unready: Option<Unready>) {
        let refusal = self.condition().check(Access::LogEntry).err();
        // A member that serves may still wait before it is ready, which delays no call.
        let delays_calls = refusal.is_some() || matches!(unready, Some(Unready::Lagging(_)));
        self.health.set(unready);

        let reason = if delays_calls { self.health.unready() } else { None };
        self.set_diagnosis(reason.map(|reason| OfflineCause::new(refusal, reason)));
    }

    /// Ends the member: its calls fail, and its tasks are cancelled.
    pub(crate) fn end(&self, cause: FailureCause) {
        if let FailureCause::Storage(error) = &cause {
            self.set_storage_error(Some(error.clone()));
        }

        let failure = GroupFailure::new(self.config(), cause);
        if *failure.cause() != FailureCause::Stopped {
            self.caller.set_failure(&failure);
        }
        self.health.end(failure);

        record_freshness(self);
        self.node.store(None);
        self.caller.close();
        self.handlers.lock().clear();
        self.events.close();
        self.tasks().cancel();
    }

    /// Returns a guard that ends the member when the task that holds it is dropped with its runtime.
    pub(crate) fn end_on_drop(self: &Arc<Self>) -> impl Drop + use<> {
        DropGuard::new(self.clone(), |member| {
            if !member.queue().is_closed() {
                member.end(FailureCause::Stopped);
            }
        })
    }

    /// Emits an event to all subscribers.
    pub(crate) fn emit(&self, event: GroupEvent) {
        tracing::debug!(group = %self.config().group_id().fmt_short(), ?event, "group event");
        self.events.send(event);
    }

    /// Sends an operation to the worker and waits for the result.
    pub(crate) async fn operate(&self, operation: Operation) -> Result<(), OperateError> {
        if !matches!(operation, Operation::Withdraw) {
            self.reader.require_raft();
        }

        let (done, outcome) = oneshot::channel();
        let sent = self.operations.send((operation, done)).await;
        sent.map_err(|_| OperateError::GroupTerminated)?;
        outcome.await.map_err(|_| OperateError::GroupTerminated)?
    }
}
