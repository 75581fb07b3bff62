//! The groups that this node has joined. All handles to a group share one member.

use std::{
    any::{Any, TypeId},
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, OnceLock, Weak},
};

use futures::FutureExt;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::Instrument;

use super::{
    builder::JoinError,
    group::{Group, MemberHandle},
    named::NamedSettings,
    namesakes,
};
use crate::{
    discovery::{Discovery, PeerEntry, Roles},
    functions::Functions,
    groups::{
        Encryption, GroupCaller, LeadershipPreference, Storage,
        commands::{backup::BackupContext, method_tickets::MethodTickets, scrub},
        consensus::{
            bonds::{BondRegistry, BondRegistryParts, Mismatch},
            grid::TickGrid,
        },
        health::status::{FailureCause, MemberHealth, report_unreadable},
        member::{
            caller::{GroupCallerParts, LeaderCounts},
            results::MemberResults,
            state::{MemberState, MemberWriter, OperationRequest},
            typed::TypedMember,
        },
        replica::{
            config::GroupConfig,
            machine::{CallRecorder, ErasedMachine, MachineHost, StateMachine},
            state::{Replica, ReplicaFactory},
        },
        services::{
            clients::{self, ClientAccess, ClientHandle, ClientHealth},
            outbox, readers, timers,
        },
        storage::{DiskStore, StoredMember},
        types::{config::Config, error::storage::StorageError, key::GroupKey},
        worker::{self, WorkerParts, WorkerSuccession},
    },
    id::{GroupId, NetworkId, PeerId, UniqueId},
    lifecycle::{Readiness, Shutdown},
    schema,
    system::{clock::Clock, random::Random, spans, tasks::Tasks},
    telemetry::Meters,
    tickets::{TicketValidator, Zones},
    transport::Transport,
    util::{sync::Mutex, weak_list::WeakList},
};

/// A type-erased member handle: a `MemberHandle<M>`, or the handle of a collection.
type AnyHandle = dyn Any + Send + Sync;

/// Creates the handle of a new member. It is boxed so that the registry is not compiled for each type.
type BeginMember<'a> = Box<dyn FnOnce(NewMemberParts) -> (Arc<AnyHandle>, MachineFactory) + 'a>;

/// Creates a state machine in its initial state, for the next incarnation.
pub(crate) type MachineFactory = Box<dyn Fn() -> Box<dyn ErasedMachine> + Send + Sync>;

/// The dependencies of `Groups`.
#[derive(Debug)]
pub(crate) struct GroupsParts {
    /// Must not be listening yet, because the bond handlers are still to be registered.
    pub(crate) transport: Transport,
    pub(crate) discovery: Discovery,
    pub(crate) functions: Functions,
    /// Cancelled before the connections are closed.
    pub(crate) tasks: Tasks,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) config: Config,
    pub(crate) named: NamedSettings,
    /// The id of the program's build.
    pub(crate) build: Arc<str>,
    pub(crate) roles: Roles,
    /// The storage of groups that name none.
    pub(crate) storage: Storage,
    pub(crate) joins_only: bool,
    /// The key of groups that name none.
    pub(crate) group_key: GroupKey,
    /// `None` without a data directory.
    pub(crate) store: Option<DiskStore>,
    pub(crate) encryption: Encryption,
    pub(crate) local: PeerId,
    pub(crate) network_id: NetworkId,
    pub(crate) telemetry: Meters,
    pub(crate) zones: Zones,
    pub(crate) readiness: Readiness,
    pub(crate) shutdown: Shutdown,
}

/// The parts from which the handle of a new member is built.
pub(crate) struct NewMemberParts {
    pub(crate) core: Arc<MemberState>,
    /// Makes the member leave when it is dropped with the handle.
    pub(crate) leave: DropGuard,
    /// `None` for a member that has ended already.
    pub(crate) clients: Option<Arc<ClientAccess>>,
}

/// The registry's entry for a group, kept until its member has stopped, or after a failure until its
/// last handle is dropped.
struct JoinedGroup {
    handle: Weak<AnyHandle>,
    core: Weak<MemberState>,
    /// Cancelled when the member has stopped and released all its resources.
    gone: CancellationToken,
}

impl JoinedGroup {
    /// Returns the handle, unless the member is leaving.
    fn handle(&self) -> Option<(Arc<AnyHandle>, Arc<MemberState>)> {
        let core = self.core.upgrade().filter(|core| !core.is_leaving())?;
        Some((self.handle.upgrade()?, core))
    }

    fn is_kept(&self) -> bool {
        !self.gone.is_cancelled()
            || self.core.upgrade().is_some_and(|core| core.failure().is_some())
    }
}

#[derive(derive_more::Debug)]
#[debug("Registry({} groups)", groups.lock().len())]
pub(crate) struct Registry {
    groups: Mutex<HashMap<GroupId, JoinedGroup>>,
    /// By a digest of the settings in which clients must be equal to share a session.
    clients: Mutex<HashMap<UniqueId, Weak<ClientHandle>>>,
    pub(super) node: GroupsParts,
    bonds: BondRegistry,
    grid: TickGrid,
    /// Set if a test compares each command.
    pub(crate) recorder: OnceLock<CallRecorder>,
    /// The members that could not be opened, also those of a group that the node is in already.
    pub(super) unopened: WeakList<MemberState>,
    /// The instances of the families that this node uses. Its start-up waits for none that only peers hold.
    pub(super) instances: Mutex<BTreeSet<GroupId>>,
    leaders: Arc<LeaderCounts>,
    /// Cancelled when the node leaves all groups.
    leaving: CancellationToken,
    /// Counts the members and clients that have not left yet.
    members: tokio_util::task::TaskTracker,
}

impl Registry {
    pub(crate) fn start(node: GroupsParts) -> Self {
        let bonds = BondRegistry::start(BondRegistryParts {
            transport: node.transport.clone(),
            tasks: node.tasks.clone(),
            random: node.random.clone(),
            clock: node.clock.clone(),
            handshake_timeout: node.config.handshake_timeout,
        });

        Self {
            groups: Mutex::default(),
            clients: Mutex::default(),
            node,
            bonds,
            grid: TickGrid::new(),
            recorder: OnceLock::new(),
            unopened: WeakList::default(),
            instances: Mutex::default(),
            leaders: Arc::default(),
            leaving: CancellationToken::new(),
            members: tokio_util::task::TaskTracker::new(),
        }
    }

    /// Returns the known leader of each group that this node is in.
    pub(crate) fn leaders(&self) -> BTreeMap<GroupId, PeerId> {
        let groups = self.groups.lock();
        let leader = |joined: &JoinedGroup| joined.core.upgrade()?.condition().leader;
        groups.iter().filter_map(|(group, joined)| Some((*group, leader(joined)?))).collect()
    }

    /// Returns the members that are not leaving, and those that have failed.
    pub(crate) fn members(&self) -> Vec<Arc<MemberState>> {
        let members: Vec<_> =
            self.groups.lock().values().map(|joined| joined.core.clone()).collect();
        members
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|core| !core.is_leaving() || core.failure().is_some())
            .collect()
    }

    pub(crate) fn clients(&self) -> Vec<Arc<ClientHandle>> {
        self.clients.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Returns what a starting node probably still lacks, although all its groups are ready.
    pub(crate) fn expected(
        &self,
        has_opened_all: bool,
        may_find_peers_late: bool,
    ) -> Option<&'static str> {
        let mut opened: BTreeSet<GroupId> = self.groups.lock().keys().copied().collect();
        let catalog = self.node.discovery.catalog();
        let peers = || catalog.peers().filter(|peer| *peer.id() != self.node.local);

        if may_find_peers_late && peers().next().is_none() {
            return Some("it has found no peer yet");
        }
        if has_opened_all {
            return None;
        }
        if self.node.store.iter().flat_map(DiskStore::groups).any(|group| !opened.contains(&group))
        {
            return Some(
                "its disk holds groups that the program has not opened yet, or has opened with another key, name or secret",
            );
        }

        opened.extend(&*self.instances.lock());
        let has_opened_nothing = opened.is_empty() && self.clients.lock().is_empty();
        // A peer with a group in common probably runs the same program.
        let is_alike = |groups: &&BTreeSet<_>| has_opened_nothing || !groups.is_disjoint(&opened);
        let own = self.node.discovery.me();
        peers()
            .filter(|peer| self.node.roles.are_equal(peer.tags(), own.tags()))
            .map(PeerEntry::groups)
            .filter(is_alike)
            .any(|groups| !groups.is_subset(&opened))
            .then_some("its peers are in groups that the program has not opened yet")
    }

    pub(crate) async fn depart(&self) {
        self.leaving.cancel();
        self.members.close();
        self.members.wait().await;
    }

    pub(crate) fn join<M: StateMachine>(
        &self,
        config: GroupConfig,
        machine: M,
    ) -> Result<Group<M>, JoinError> {
        let may_vote = config.preference != LeadershipPreference::Observer;
        let start = Arc::new(machine);
        let handle = self.join_with(config, |parts| self.begin_machine(parts, start.clone()))?;

        // The node has opened a reader first. If it founds the group, it does so with that reader's state.
        let core = handle.shared.core();
        if may_vote
            && core.is_observer()
            && let Some(first) = &handle.reader_start
        {
            let [running, asked] = [first, &start].map(|state| state.digest().ok());
            if running != asked {
                return Err(JoinError::ReaderFirst);
            }
            worker::remove_observer_tag(core);
            core.enlist();
        }
        Ok(Group::new(handle))
    }

    /// Creates the handle and the machine factory of a new member, and starts the machine's services.
    fn begin_machine<M: StateMachine>(
        &self,
        NewMemberParts { core, leave, clients }: NewMemberParts,
        start: Arc<M>,
    ) -> (MemberHandle<M>, MachineFactory) {
        let is_reader =
            core.is_observer() && start.leadership_preference() != LeadershipPreference::Observer;
        let reader_start = is_reader.then(|| start.clone());
        let published = MachineHost::begin(start.clone()).published();

        let state = published.clone();
        let zone = core.config().zone;
        let recorder = self.recorder.get().map(|recorder| {
            recorder.add_member(core.config().clone(), self.node.local, &self.node.build)
        });
        let factory: MachineFactory = Box::new(move || {
            let host = MachineHost::again(start.clone(), state.clone());
            Box::new(host.in_zone(zone).with_recorder(recorder.clone()))
        });

        let shared = Arc::new(TypedMember::new(core, published));
        if let Some(access) = clients {
            start_services(&shared, &access);
        }
        (MemberHandle { shared, reader_start, _leave: leave }, factory)
    }

    /// Returns the existing member's handle, or starts a member with the handle that `begin`
    /// creates.
    pub(super) fn join_with<H: Send + Sync + 'static>(
        &self,
        config: GroupConfig,
        begin: impl FnOnce(NewMemberParts) -> (H, MachineFactory),
    ) -> Result<Arc<H>, JoinError> {
        let id = config.id;
        let begin: BeginMember<'_> = Box::new(|parts| {
            let (handle, factory) = begin(parts);
            (Arc::new(handle), factory)
        });
        self.join_erased(config, TypeId::of::<H>(), begin)?
            .downcast()
            .or(Err(JoinError::TypeMismatch(id)))
    }

    fn join_erased(
        &self,
        config: GroupConfig,
        handle_type: TypeId,
        begin: BeginMember<'_>,
    ) -> Result<Arc<AnyHandle>, JoinError> {
        if self.leaving.is_cancelled() || self.node.tasks.token().is_cancelled() {
            return Err(JoinError::NetworkGone);
        }
        self.check_storage(&config)?;

        let id = config.id;
        let mut groups = self.groups.lock();
        groups.retain(|_, joined| joined.is_kept());

        let running = groups.get(&id).and_then(JoinedGroup::handle);
        if let Some((handle, core)) = running {
            // A handle must not be dropped while the registry is locked.
            drop(groups);
            if (*handle).type_id() != handle_type {
                return Err(JoinError::TypeMismatch(id));
            }
            check_agreement(core.config(), &config)?;
            check_client_tickets(core.config(), &config)?;
            return Ok(handle);
        }

        let is_member = self.begins_as_member(&config);
        if is_member {
            let is_observer = config.preference == LeadershipPreference::Observer;
            let announced = worker::add_to_record(&self.node.discovery, &config, is_observer);
            announced.map_err(|error| JoinError::NotAnnounced(error.to_string()))?;
        }

        let gone = CancellationToken::new();
        let earlier = groups.get(&id).map(|earlier| earlier.gone.clone());
        let succession = WorkerSuccession { earlier, gone: gone.clone() };
        let (handle, core) = self.begin(config, begin, succession, is_member);
        groups.insert(id, JoinedGroup { handle: Arc::downgrade(&handle), core, gone });
        Ok(handle)
    }

    /// Returns false for a reader that begins by tailing a member.
    fn begins_as_member(&self, config: &GroupConfig) -> bool {
        !config.is_reader()
            || config.storage == Storage::Disk && self.store_with_log(&config.id).is_some()
            || !readers::has_enough_members(&self.node.discovery, &config.id)
    }

    pub(super) fn store_with_log(&self, group: &GroupId) -> Option<&DiskStore> {
        let last = |store: &DiskStore| store.read(group, StoredMember::last_index).flatten();
        self.node.store.as_ref().filter(|store| last(store).is_some())
    }

    fn has_node_key(&self, config: &GroupConfig) -> bool {
        config.profile.operator_key == self.node.group_key
    }

    fn check_storage(&self, config: &GroupConfig) -> Result<(), StorageError> {
        let stored = self.store_with_log(&config.id);
        // An observer never votes, so it may keep its copy in memory.
        let needs_store = config.preference != LeadershipPreference::Observer;
        match (config.storage, stored) {
            (Storage::Disk, _)
                if config.zone.is_some() && !self.node.encryption.is_confidential =>
            {
                Err(StorageError::InTrustZone)
            }
            (Storage::Disk, _) if needs_store && self.node.store.is_none() => {
                Err(StorageError::NoDataDir)
            }
            (Storage::Disk, Some(store)) => worker::stored_format(config, store).map(drop),
            (Storage::Memory, _) | (_, None) => Ok(()),
        }
    }

    fn new_member(
        &self,
        config: GroupConfig,
        tasks: Tasks,
    ) -> (MemberWriter, mpsc::Receiver<OperationRequest>) {
        let health = MemberHealth::new(&config, &self.node.readiness, self.node.telemetry.clone());
        let caller = self.new_caller(config, tasks);
        let results =
            MemberResults::new(self.node.build.clone(), &caller, self.node.functions.clone());
        let (writer, operations) = MemberState::create(caller, health, results);

        let member = writer.member();
        member.service::<std::sync::OnceLock<BackupContext>>().get_or_init(|| BackupContext {
            encryption: self.node.encryption.clone(),
            store: self.node.store.clone().filter(|_| member.config().storage == Storage::Disk),
        });
        (writer, operations)
    }

    fn new_caller(&self, config: GroupConfig, tasks: Tasks) -> Arc<GroupCaller> {
        let joins_only = config.joins_only || self.node.joins_only && !config.is_instance();
        GroupCaller::new(GroupCallerParts {
            config: GroupConfig { joins_only, ..config },
            leaders: self.leaders.clone(),
            local: self.node.local,
            discovery: self.node.discovery.clone(),
            shutdown: self.node.shutdown.clone(),
            random: self.node.random.clone(),
            tasks,
        })
    }

    /// `is_member` is false for a reader that begins by tailing a member.
    fn begin(
        &self,
        config: GroupConfig,
        begin: BeginMember<'_>,
        succession: WorkerSuccession,
        is_member: bool,
    ) -> (Arc<AnyHandle>, Weak<MemberState>) {
        let leave = self.leaving.child_token();
        let tasks = self.node.tasks.for_group(&config.id).in_zone(config.zone.is_some());
        let (writer, operations) = self.new_member(config, tasks.child());
        let core = writer.member().clone();

        let access = self.start_member_services(&core);
        let (handle, make_machine) = begin(NewMemberParts {
            core: core.clone(),
            leave: leave.clone().drop_guard(),
            clients: Some(access),
        });

        let replica_factory = self.replica_factory(core.config(), make_machine);
        let is_on_disk = core.config().storage == Storage::Disk;
        let parts = WorkerParts {
            core: core.clone(),
            writer,
            replica_factory: core.replica_factory.get_or_init(|| replica_factory).clone(),
            store: if is_on_disk { self.node.store.clone() } else { None },
            node_store: self.node.store.clone(),
            has_node_key: self.has_node_key(core.config()),
            operations,
            bonds: self.bonds.clone(),
            discovery: self.node.discovery.clone(),
            clock: self.node.clock.clone(),
            grid: self.grid,
            random: self.node.random.clone(),
            telemetry: self.node.telemetry.clone(),
            leave,
            succession,
        };
        self.spawn_worker(&tasks, parts, is_member);

        (handle, Arc::downgrade(&core))
    }

    /// Starts the services that do not depend on the type of a member's state machine.
    fn start_member_services(&self, core: &Arc<MemberState>) -> Arc<ClientAccess> {
        if let Some(store) = &self.node.store {
            let has_node_key = self.has_node_key(core.config());
            let namesakes = namesakes::watch(core.clone(), store.clone(), has_node_key);
            core.tasks().spawn("groups.namesakes", namesakes);
            core.tasks().spawn("groups.scrub", scrub::follow(core.clone(), store.clone()));
        }
        self.node.named.await_restore(core, &self.node.readiness);

        let access = clients::serve(core, &self.node.functions);
        if core.config().is_collection() {
            readers::serve_log(core, &access);
        }
        access
    }

    fn replica_factory(
        &self,
        config: &GroupConfig,
        make_machine: MachineFactory,
    ) -> ReplicaFactory {
        let GroupConfig { id, zone, .. } = *config;
        let formats = config.formats.clone();
        let network_id = self.node.network_id;
        let replay_limit = if config.replays() { config.consensus.replay_limit.max(1) } else { 0 };

        Arc::new(move || {
            Replica::new(make_machine(), id, network_id)
                .with_formats(formats.clone())
                .with_replay(replay_limit, zone)
        })
    }

    /// Starts a member's task, for which [`Self::depart`] waits.
    fn spawn_worker(&self, tasks: &Tasks, parts: WorkerParts, is_member: bool) {
        let core = parts.core.clone();
        let is_reader = core.config().is_reader();
        let functions = self.node.functions.clone();
        let serve = move |mut parts: WorkerParts| match is_reader {
            true => readers::serve(parts, functions, is_member).boxed(),
            false => async move { worker::serve(&mut parts).await }.boxed(),
        };
        let worker = Box::pin(worker::run(parts, clients::relay_responses(core.clone()), serve));

        // The span is made inside the task, so that it is no child of the caller's.
        let name = core.config().title.name.clone();
        let end_guard = core.end_on_drop();
        let worker = async move {
            let _end_guard = end_guard;
            worker.instrument(spans::group(&name)).await;
        };
        tasks.spawn_uncancelled("groups.worker", self.members.track_future(worker));
    }

    /// Creates a handle to an already terminated member. Used when joining fails.
    pub(crate) fn ended<M: StateMachine>(
        &self,
        config: GroupConfig,
        cause: FailureCause,
        machine: M,
    ) -> Group<M> {
        let NewMemberParts { core, leave, .. } = self.ended_member(config, cause);
        let shared = Arc::new(TypedMember::new(core, MachineHost::new(machine).published()));
        Group::new(Arc::new(MemberHandle { shared, reader_start: None, _leave: leave }))
    }

    pub(super) fn ended_member(&self, config: GroupConfig, cause: FailureCause) -> NewMemberParts {
        let core = self.new_member(config, self.node.tasks.child()).0.member().clone();
        core.end(cause);
        self.unopened.add(&core);

        let gone = core.tasks().token().clone();
        let failed = JoinedGroup { handle: Weak::<()>::new(), core: Arc::downgrade(&core), gone };
        let mut groups = self.groups.lock();
        groups.retain(|_, joined| joined.is_kept());
        groups.entry(core.config().id).or_insert(failed);
        drop(groups);

        NewMemberParts { core, leave: CancellationToken::new().drop_guard(), clients: None }
    }

    pub(crate) fn client(&self, config: GroupConfig, key: Option<GroupKey>) -> Arc<ClientHandle> {
        let agreement =
            schema::encode(&(worker::agreement(&config), config.formats.own.id(), key.is_some()));
        let id = config.id.derive(agreement.unwrap_or_default());

        let mut clients = self.clients.lock();
        clients.retain(|_, client| client.strong_count() > 0);
        if let Some(client) = clients.get(&id).and_then(Weak::upgrade) {
            return client;
        }

        let client = Arc::new(self.start_client(config, key));
        clients.insert(id, Arc::downgrade(&client));
        client
    }

    fn start_client(&self, config: GroupConfig, key: Option<GroupKey>) -> ClientHandle {
        let tasks = self.node.tasks.for_group(&config.id).in_zone(config.zone.is_some()).child();
        let guard = || self.node.readiness.guard_of(&config.title.name, config.id);
        let readiness = config.holds_readiness.then(guard);
        report_unreadable(&config);
        self.node.named.on_opened(&config);

        let core = self.new_caller(config, tasks);
        let health = ClientHealth::new(core.clone(), readiness);
        self.node.telemetry.add(health.meter());

        // The node's departure waits for the client's outstanding calls.
        let leaving = self.leaving.clone();
        let flush = clients::flush(core.clone());
        let flush = self.members.track_future(async move {
            leaving.cancelled().await;
            flush.await;
        });
        core.tasks().spawn("groups.flush", flush);

        clients::start(core, &self.node.functions, key, health)
    }
}

/// Refuses a second handle that differs from the running member in a setting on which members must agree.
fn check_agreement(running: &GroupConfig, asked: &GroupConfig) -> Result<(), JoinError> {
    // Handshakes do not tell `Majority` from `Elastic`, but one member has only one of them.
    if running.quorum != asked.quorum && asked.preference != LeadershipPreference::Observer {
        let [running, asked] = [running, asked].map(GroupConfig::quorum_text);
        return Err(JoinError::ConfigMismatch { field: "quorum", running, asked });
    }

    let [ours, mut theirs] = [running, asked].map(worker::agreement);
    if asked.preference == LeadershipPreference::Observer {
        theirs.storage.clone_from(&ours.storage);
    }

    match ours.differs_from(&theirs) {
        None => Ok(()),
        Some(Mismatch { field, ours: running, theirs: asked, .. }) => {
            Err(JoinError::ConfigMismatch { field, running, asked })
        }
    }
}

/// Refuses a second handle that names a validator of clients which the running member does not enforce.
fn check_client_tickets(running: &GroupConfig, asked: &GroupConfig) -> Result<(), JoinError> {
    fn enforced(validators: &[Arc<dyn TicketValidator>]) -> BTreeSet<UniqueId> {
        let enforced = validators.iter().filter(|validator| !validator.__is_dry_run());
        enforced.map(|validator| validator.signature()).collect()
    }

    let lists = running.client_tickets.lists().into_iter().zip(asked.client_tickets.lists());
    for ((field, running), (_, asked)) in lists {
        let [running, asked] = [running, asked].map(enforced);
        if !asked.is_subset(&running) {
            let [running, asked] = [running, asked].map(|signatures| format!("{signatures:?}"));
            return Err(JoinError::ConfigMismatch { field, running, asked });
        }
    }
    Ok(())
}

/// Serves a state machine's queries and outboxes, and runs its timers.
fn start_services<M: StateMachine>(member: &Arc<TypedMember<M>>, access: &Arc<ClientAccess>) {
    let core = member.core().clone();
    let state = member.published().clone();
    core.service::<MethodTickets>().set(M::__method_validators());
    clients::serve_queries(access, member);
    outbox::start(&core, &state, access);
    timers::start(&core, &state);
}
