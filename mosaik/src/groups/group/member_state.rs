//! The state shared by a group's handles, its worker and its apply task.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use crate::{
    discovery::Discovery,
    functions::UnlistedHandler,
    groups::{
        StorageError,
        bonds::{BondHandle, BondedPeer},
        calls::{ClientOutcomes, Queue},
        config::GroupConfig,
        content::CollectionContent,
        error::OperateError,
        event::GroupEvent,
        format::MemberFormats,
        health::{FailureCause, GroupFailure, MemberHealth},
        index::{Cursor, Term},
        log_end::LogEndTracker,
        machine::{LeadershipPreference, PublishedState, StateMachine},
        member::MemberId,
        meter::MemberCounters,
        outbox::OutboxContent,
        raft::RaftNode,
        readers::ReaderControl,
        redundancy::Redundancy,
        replay::ReportId,
        results::MemberResults,
        state::{ReplicaFactory, SessionId, StateOrigin},
        time::GroupClock,
        when::When,
    },
    id::PeerId,
    lifecycle::{EventSender, Shutdown, Wait},
    system::{random::Random, tasks::Tasks},
    telemetry::Metered,
    util::sync::Mutex,
};

/// The number of events that a receiver may fall behind. Beyond it, the receiver loses the oldest
/// and learns how many it missed.
const EVENTS: usize = 64;
/// The number of operator requests that can be queued for the worker. Further callers wait.
const OPERATIONS: usize = 16;

/// The group's leader, term and availability, as this member knows them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaderStatus {
    pub(crate) leader: Option<PeerId>,
    pub(crate) term: Term,
    /// The founding time of the incarnation, in milliseconds since 1970.
    pub(crate) founded_ms: u64,
    /// True if this member is part of a group that accepts commands, and knows its leader.
    pub(crate) online: bool,
    /// Like `online`, but also while the member runs an earlier version until a migration.
    pub(crate) is_serving: bool,
    /// True if it is online, and the agreed format is its own.
    pub(crate) is_upgraded: bool,
}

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

/// The arguments of [`MemberState::new`].
pub(crate) struct MemberStateParts {
    pub(crate) config: GroupConfig,
    pub(crate) local: PeerId,
    pub(crate) discovery: Discovery,
    pub(crate) health: MemberHealth,
    pub(crate) results: MemberResults,
    pub(crate) shutdown: Shutdown,
    pub(crate) random: Random,
    /// The member's tasks, which end with it.
    pub(crate) tasks: Tasks,
}

/// The part of a member's shared state that does not depend on the state machine's type. A client has
/// one too, without a worker or a Raft node.
#[derive(derive_more::Debug)]
#[debug("MemberState({:?}, {:?})", config.group_id(), *leader_status.borrow())]
pub(crate) struct MemberState {
    config: GroupConfig,
    formats: Arc<MemberFormats>,
    local: PeerId,
    discovery: Discovery,
    /// Sorted by peer id.
    bonds: watch::Sender<Arc<Vec<BondedPeer>>>,
    queue: Arc<Queue>,
    client_outcomes: ClientOutcomes,
    /// The functions that the member serves to clients.
    handlers: Mutex<Vec<UnlistedHandler>>,
    /// The client session of this node's calls. The incarnation may not know it yet.
    session: AtomicU64,
    node: ArcSwapOption<RaftNode>,
    leader_status: watch::Sender<LeaderStatus>,
    /// The last command that was applied, and the last in the log.
    applied: watch::Sender<LogEndTracker>,
    logged: watch::Sender<LogEndTracker>,
    events: EventSender<GroupEvent>,
    counts: MemberCounters,
    clock: GroupClock,
    /// The source of metrics about the replicated state.
    content: OnceLock<Arc<dyn Metered>>,
    /// The entries, if the group is a collection.
    collection: OnceLock<Arc<dyn CollectionContent>>,
    /// Its outboxes or topics.
    outboxes: Mutex<Vec<Arc<dyn OutboxContent>>>,
    /// Set when the member starts.
    pub(in crate::groups) replica_factory: OnceLock<ReplicaFactory>,
    operations: mpsc::Sender<OperationRequest>,
    /// True once the member was requested to leave.
    leaving: AtomicBool,
    /// True while the member is an observer.
    observer: AtomicBool,
    reader: ReaderControl,
    origin: ArcSwap<StateOrigin>,
    /// The recent replays that this member has emitted.
    pub(in crate::groups) reported: Mutex<BTreeSet<ReportId>>,
    results: MemberResults,
    storage_error: ArcSwapOption<StorageError>,
    /// The voters that the leader has blocked, for reports.
    pub(in crate::groups) blocked: ArcSwap<BTreeSet<MemberId>>,
    health: MemberHealth,
    shutdown: Shutdown,
    random: Random,
    tasks: Tasks,
}

impl MemberState {
    pub(crate) fn new(parts: MemberStateParts) -> (Self, mpsc::Receiver<OperationRequest>) {
        let MemberStateParts { config, local, discovery, health, results, shutdown, random, tasks } =
            parts;
        let (operations, requests) = mpsc::channel(OPERATIONS);
        let observer = config.preference == LeadershipPreference::Observer;
        let core = Self {
            formats: Arc::new(MemberFormats::new(config.formats.clone(), config.upgrade)),
            config,
            local,
            discovery,
            bonds: watch::Sender::default(),
            queue: Arc::new(Queue::new()),
            client_outcomes: ClientOutcomes::default(),
            handlers: Mutex::default(),
            session: AtomicU64::new(0),
            node: ArcSwapOption::empty(),
            leader_status: watch::Sender::default(),
            applied: watch::Sender::default(),
            logged: watch::Sender::default(),
            events: EventSender::new(EVENTS),
            counts: MemberCounters::default(),
            clock: GroupClock::default(),
            content: OnceLock::new(),
            collection: OnceLock::new(),
            outboxes: Mutex::default(),
            replica_factory: OnceLock::new(),
            operations,
            leaving: AtomicBool::new(false),
            observer: AtomicBool::new(observer),
            reader: ReaderControl::default(),
            origin: ArcSwap::default(),
            reported: Default::default(),
            results,
            storage_error: ArcSwapOption::empty(),
            blocked: ArcSwap::default(),
            health,
            shutdown,
            random,
            tasks,
        };
        (core, requests)
    }

    pub(crate) fn config(&self) -> &GroupConfig {
        &self.config
    }

    pub(crate) fn formats(&self) -> &Arc<MemberFormats> {
        &self.formats
    }

    pub(crate) fn results(&self) -> &MemberResults {
        &self.results
    }

    pub(crate) fn local(&self) -> PeerId {
        self.local
    }

    pub(crate) fn discovery(&self) -> &Discovery {
        &self.discovery
    }

    pub(crate) fn bonds(&self) -> &watch::Sender<Arc<Vec<BondedPeer>>> {
        &self.bonds
    }

    /// Publishes the current bonds. A peer's record is kept as long as its bond lasts.
    pub(crate) fn set_bonds(&self, bonds: Vec<BondHandle>) {
        let catalog = self.discovery.catalog();
        let before = self.bonds.borrow().clone();
        let kept =
            |bond: &BondHandle| before.iter().find(|it| it.bond.id() == bond.id())?.entry.clone();
        let bonded = |bond: BondHandle| {
            let entry = catalog.get_signed(&bond.peer()).cloned();
            BondedPeer { entry: entry.or_else(|| kept(&bond)), bond }
        };
        self.bonds.send_replace(Arc::new(bonds.into_iter().map(bonded).collect()));
    }

    /// The bond with a member, if there is one.
    pub(crate) fn bond_with(&self, member: &MemberId) -> Option<BondHandle> {
        let bonds = self.bonds.borrow();
        bonds.iter().map(|it| &it.bond).find(|bond| bond.member() == *member).cloned()
    }

    /// Returns a member's peer id. Looks among the known peers first, because validating a public
    /// key is slow.
    pub(crate) fn peer_of(&self, member: &MemberId) -> Option<PeerId> {
        if member.is_of(&self.local) {
            return Some(self.local);
        }
        let bonds = self.bonds.borrow();
        let known = bonds.iter().map(|it| it.bond.peer()).find(|peer| member.is_of(peer));
        drop(bonds);
        known.or_else(|| member.peer())
    }

    pub(crate) fn queue(&self) -> &Arc<Queue> {
        &self.queue
    }

    pub(crate) fn client_outcomes(&self) -> &ClientOutcomes {
        &self.client_outcomes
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

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    pub(crate) fn random(&self) -> &Random {
        &self.random
    }

    pub(crate) fn set_leaving(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    /// Returns true if the member is leaving or has stopped, so a new join needs a new member.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed) || self.tasks.token().is_cancelled()
    }

    pub(crate) fn is_observer(&self) -> bool {
        self.observer.load(Ordering::Relaxed)
    }

    /// Makes a reader that tails a member, or may do so later, an observer until it leaves.
    pub(crate) fn require_raft(&self) {
        if self.is_observer() {
            self.reader.require_raft();
        }
    }

    pub(crate) fn reader(&self) -> &ReaderControl {
        &self.reader
    }

    /// Turns an observer into a regular member. The worker is notified as soon as its operation
    /// queue has capacity.
    pub(crate) fn enlist(self: &Arc<Self>) {
        self.require_raft();
        if !self.observer.swap(false, Ordering::Relaxed) {
            return;
        }
        let core = self.clone();
        self.tasks.spawn("groups.enlist", async move {
            // The group may have ended meanwhile.
            let _ = core.operate(Operation::Enlist).await;
        });
    }

    /// The Raft node of the incarnation that this member is in.
    pub(crate) fn node(&self) -> Option<Arc<RaftNode>> {
        self.node.load_full()
    }

    pub(crate) fn set_node(&self, node: Option<Arc<RaftNode>>) {
        self.node.store(node);
    }

    /// Returns the state of the voters, or `None` while this node knows no membership. A voter has
    /// failed if it is not bonded or, between the leader and a follower, is silent.
    pub(crate) fn redundancy(&self) -> Option<Redundancy> {
        let node = self.node()?;
        let configs = node.current_view().members.configs.clone();
        let is_bonded = |voter: &MemberId| self.bond_with(voter).is_some_and(|it| !it.is_over());
        Redundancy::new(&configs, |it| *it == node.me() || is_bonded(it) && !node.is_silent(it))
    }

    /// Returns the number of voters that may still fail before the group loses its quorum, as this
    /// member knows it; 0 also if it is lost. See [`Self::redundancy`].
    pub(crate) fn tolerated_failures(&self) -> Option<usize> {
        self.redundancy().map(|it| it.tolerated_failures)
    }

    pub(crate) fn leader_status(&self) -> &watch::Sender<LeaderStatus> {
        &self.leader_status
    }

    /// Publishes the status that the application sees, and emits events for its changes.
    pub(crate) fn set_leader_status(&self, now: LeaderStatus) {
        let before = self.leader_status.send_replace(now);
        self.counts.record_status_change(&before, &now);
        if before.leader != now.leader || before.leader.is_some() && before.term != now.term {
            self.emit(GroupEvent::LeaderChanged { leader: now.leader, term: now.term });
        }
        match (before.online, now.online) {
            (false, true) => self.emit(GroupEvent::Online),
            (true, false) => self.emit(GroupEvent::Offline),
            _ => {}
        }
    }

    /// Publishes the metrics of the replicated state along with the member's own.
    pub(crate) fn set_content(&self, content: Arc<dyn Metered>) {
        // Called once, before the member's state is shared.
        let _ = self.content.set(content);
    }

    pub(crate) fn content(&self) -> Option<&Arc<dyn Metered>> {
        self.content.get()
    }

    /// Makes a collection's entries readable for operators. Called once, like `set_content`.
    pub(crate) fn set_collection(&self, collection: Arc<dyn CollectionContent>) {
        let _ = self.collection.set(collection);
    }

    pub(crate) fn collection(&self) -> Option<&Arc<dyn CollectionContent>> {
        self.collection.get()
    }

    pub(crate) fn add_outbox(&self, outbox: Arc<dyn OutboxContent>) {
        self.outboxes.lock().push(outbox);
    }

    pub(crate) fn outboxes(&self) -> Vec<Arc<dyn OutboxContent>> {
        self.outboxes.lock().clone()
    }

    pub(crate) fn counts(&self) -> &MemberCounters {
        &self.counts
    }

    pub(crate) fn applied(&self) -> Cursor {
        self.applied.borrow().end()
    }

    pub(crate) fn applied_watch(&self) -> &watch::Sender<LogEndTracker> {
        &self.applied
    }

    /// Returns the channel on which the log publishes its end.
    pub(crate) fn logged_watch(&self) -> &watch::Sender<LogEndTracker> {
        &self.logged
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

    pub(crate) fn set_origin(&self, origin: StateOrigin) {
        if self.origin() != origin {
            self.origin.store(Arc::new(origin));
        }
    }

    pub(crate) fn storage_error(&self) -> Option<StorageError> {
        self.storage_error.load().as_deref().cloned()
    }

    /// Publishes the state of the member's storage. Returns true, and emits an event, for a new error.
    pub(crate) fn set_storage_error(&self, error: Option<StorageError>) -> bool {
        let before = self.storage_error.swap(error.clone().map(Arc::new));
        let new = error.filter(|error| before.as_deref() != Some(error));
        new.map(|error| self.emit(GroupEvent::StorageFailed(error))).is_some()
    }

    pub(crate) fn health(&self) -> &MemberHealth {
        &self.health
    }

    /// Returns the node's shutdown.
    pub(crate) fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }

    /// Returns the error with which the member has ended, if it has.
    pub(crate) fn failure(&self) -> Option<GroupFailure> {
        self.health.failure().cloned()
    }

    /// Returns the reason why a member that has ended did so.
    pub(crate) fn end_reason(&self) -> GroupFailure {
        self.failure().unwrap_or_else(|| GroupFailure::new(&self.config, FailureCause::Stopped))
    }

    /// Returns the reason why the running member cannot serve, as a sentence with the group's name.
    pub(crate) fn unready(&self) -> Option<String> {
        self.health.unready()
    }

    /// Ends the member: its calls fail, and its tasks are cancelled.
    pub(crate) fn end(&self, cause: FailureCause) {
        if let FailureCause::Storage(error) = &cause {
            self.set_storage_error(Some(error.clone()));
        }
        self.health.end(GroupFailure::new(&self.config, cause));
        self.set_node(None);
        self.queue.end();
        self.handlers.lock().clear();
        self.leader_status.send_replace(LeaderStatus::default());
        self.events.close();
        self.tasks.cancel();
    }

    /// Returns a guard that ends the member when the task that holds it is dropped with its runtime.
    pub(crate) fn end_on_drop(self: &Arc<Self>) -> MemberEndGuard {
        MemberEndGuard(self.clone())
    }

    /// Returns the future of a condition of this member.
    pub(crate) fn wait<T>(
        self: &Arc<Self>,
        condition: impl Future<Output = T> + Send + Sync + 'static,
    ) -> Wait<T, GroupFailure> {
        let core = self.clone();
        Wait::new(condition, self.tasks.token().clone(), move || core.end_reason())
    }

    /// Emits an event to all subscribers.
    pub(crate) fn emit(&self, event: GroupEvent) {
        tracing::debug!(group = %self.config.group_id().fmt_short(), ?event, "group event");
        self.events.send(event);
    }

    /// Sends an operation to the worker and waits for the result.
    pub(crate) async fn operate(&self, operation: Operation) -> Result<(), OperateError> {
        if !matches!(operation, Operation::Withdraw) {
            self.require_raft();
        }
        let (done, outcome) = oneshot::channel();
        let sent = self.operations.send((operation, done)).await;
        sent.map_err(|_| OperateError::GroupTerminated)?;
        outcome.await.map_err(|_| OperateError::GroupTerminated)?
    }
}

pub(crate) struct MemberEndGuard(Arc<MemberState>);

impl Drop for MemberEndGuard {
    fn drop(&mut self) {
        if !self.0.queue.is_closed() {
            self.0.end(FailureCause::Stopped);
        }
    }
}

/// A member's shared state, including the typed state of its state machine.
pub(crate) struct TypedMember<M> {
    core: Arc<MemberState>,
    published: PublishedState<M>,
    when: When,
}

impl<M: StateMachine> TypedMember<M> {
    pub(crate) fn new(core: Arc<MemberState>, published: PublishedState<M>) -> Self {
        let when = When::new(core.clone());
        Self { core, published, when }
    }

    pub(crate) fn core(&self) -> &Arc<MemberState> {
        &self.core
    }

    pub(crate) fn published(&self) -> &PublishedState<M> {
        &self.published
    }

    pub(crate) fn when(&self) -> &When {
        &self.when
    }
}
