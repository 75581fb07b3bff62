//! A host: holds its share of a service's groups, and responds to the requests of `protocol.rs`.

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};

use super::{
    HostCensus, HostReport, Sharded,
    client::ShardRouter,
    directory::{self, Directory, SharedDirectoryView},
    mail_sender::{self, UndeliveredMail},
    operate,
    placement::{LocalCopy, PlacementStep, next_step},
    plan::{BalancePause, ShardPlan},
    protocol::{HostPhase, HostRequest, HostResponse, HostStatus, ServiceSize},
    report::MAX_STUCK,
    service::Service,
};
use crate::{
    discovery::FAILURE_DOMAIN,
    groups::{
        Access, FailureCause, Group, GroupBuilder, MemberState, Operation, StateMachine,
        StorageError,
    },
    id::{Digest, PeerId, UniqueId},
    lifecycle::{Ended, Wait},
    schema,
    system::tasks::Tasks,
    util::sync::Mutex,
};

/// The pause between two looks at the groups while some are not as planned.
const STEP_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The time after its last word from the directory for which a host follows its plan. One that is cut off from
/// the directory would otherwise join, again and again, a group that has evicted it.
const PLAN_LIFETIME: Duration = Duration::from_secs(15);

/// A node's part in holding a sharded service. Cheap to clone.
///
/// When the last clone is dropped, the host stops, and keeps its shards on its disk. Pass it to
/// [`Network::run`](crate::Network::run) to keep it until the node stops.
#[derive(Clone, derive_more::Debug)]
#[debug("ShardHost({})", _0.state.service.hosts.name)]
pub struct ShardHost(pub(super) Arc<RunningHost>);

impl ShardHost {
    /// Resolves when this host is part of a founded service. It does not wait for any shard.
    pub fn online(&self) -> Wait<()> {
        let mut is_founded = self.0.state.is_founded.subscribe();
        let founded = async move {
            if is_founded.wait_for(|is_founded| *is_founded).await.is_err() {
                std::future::pending().await
            }
        };
        Wait::new(founded, self.0.state.tasks.token().clone(), || Ended)
    }

    /// Returns the shards that this host holds and leads, and what keeps the service from working.
    #[must_use]
    pub fn report(&self) -> HostReport {
        self.0.report()
    }
}

/// The content of a host's file. It grows at its end.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct StoredFounding {
    pub(super) id: UniqueId,
    pub(super) size: ServiceSize,
}

/// A member that this host keeps open.
pub(super) struct HeldGroup {
    core: Arc<MemberState>,
    _handle: Box<dyn Any + Send + Sync>,
    /// The start of its join, until it has been online.
    joins_since: Option<Instant>,
}

impl HeldGroup {
    fn new<M: StateMachine>(group: Group<M>) -> Self {
        Self { core: group.core().clone(), _handle: Box::new(group), joins_since: None }
    }

    /// Returns true while its state is on the way. A join of a group that is down holds up no other.
    fn is_receiving(&self) -> bool {
        let patience = self.core.config().consensus().bootstrap_delay;
        self.joins_since.is_some_and(|since| since.elapsed() < patience || self.core.has_leader())
    }

    /// Returns true if the member or its disk has failed. An error of the state would move with the shard.
    fn is_broken(&self) -> bool {
        match self.core.storage_error() {
            Some(error) => !matches!(error, StorageError::Machine(_)),
            None => self.core.failure().is_some(),
        }
    }
}

type ShardOpener = Box<dyn Fn(GroupBuilder<'_>, u32) -> HeldGroup + Send + Sync>;

/// Returns the only part of a host that depends on the service's type.
pub(super) fn shard_opener<M: Sharded>(router: Arc<ShardRouter<M>>) -> ShardOpener {
    Box::new(move |builder, shard| {
        let group = builder.with_state_machine(M::default()).join();
        mail_sender::start(&group, shard, router.clone());
        HeldGroup::new(group)
    })
}

/// The value that the clones of a [`ShardHost`] share. Dropping it stops the host.
pub(super) struct RunningHost {
    state: Arc<HostState>,
    /// The handler of the host's function, or else the handle that reports its failure.
    _kept: Box<dyn Any + Send + Sync>,
    failure: Option<String>,
}

impl RunningHost {
    pub(super) fn start(service: Arc<Service>, open_shard: ShardOpener) -> Arc<Self> {
        let state = Arc::new(HostState {
            tasks: service.tasks.child(),
            service,
            open_shard,
            holdings: Mutex::default(),
            is_founded: watch::Sender::default(),
            synced: Notify::new(),
            directory: SharedDirectoryView::default(),
        });
        let hosts = &state.service.hosts;

        if let Err(cause) = state.resume() {
            state.tasks.cancel();
            let failure = Some(cause.to_string());
            let failed = hosts.node.groups.failed_family(hosts.config.clone(), cause);
            return Arc::new(Self { state, _kept: Box::new(failed), failure });
        }

        let server = state.clone();
        let handler = hosts.serve(move |caller, request| server.clone().respond(caller, request));
        state.tasks.spawn("shards.host", state.clone().run());
        if let Some(census) = hosts.node.census.clone() {
            // At once, so that the first host of a test knows those that are opened with it.
            census.count(state.service.id(), hosts.node.local);
            state.tasks.spawn("shards.founding", found_by_census(state.service.clone(), census));
        }
        Arc::new(Self { state, _kept: Box::new(handler), failure: None })
    }

    pub(super) fn report(&self) -> HostReport {
        let HostState { service, holdings, directory, .. } = &*self.state;
        let holdings = holdings.lock();
        let shards = || holdings.groups.range(..service.size.shards);
        let led = shards().filter(|(_, held)| held.core.condition().leads(service.node().local));

        let stuck_mail = shards().flat_map(|(sender, held)| {
            UndeliveredMail::stuck(&held.core).into_iter().map(|(receiver, cause)| {
                let [sender, receiver] = [*sender, receiver].map(|shard| service.group_name(shard));
                format!("mail from {sender} waits for {receiver}: {cause}")
            })
        });

        let founding = match (&self.failure, service.founding()) {
            (None, Some(founding)) => Ok(founding.masked()),
            (failure, _) => Err(failure.clone().or_else(|| service.waiting()).unwrap_or_default()),
        };
        let directory = directory.lock();
        HostReport {
            name: service.hosts.name.to_string(),
            id: service.id(),
            founding,
            held: shards().map(|(shard, _)| *shard).collect(),
            led: led.map(|(shard, _)| *shard).collect(),
            stuck_mail: stuck_mail.take(MAX_STUCK).collect(),
            moving: directory.as_ref().map(|view| view.moving.len() as u32),
            paused: directory.as_ref().and_then(|view| view.pause).map(|pause| match pause {
                BalancePause::SilentHost(host) => {
                    format!("its host {} is silent or broken", host.fmt_short())
                }
                BalancePause::BuildsDiffer => "its hosts run different builds".into(),
            }),
        }
    }
}

/// The tag stays, since another host of the service may be starting on this node. Callers find no function.
impl Drop for RunningHost {
    fn drop(&mut self) {
        self.state.tasks.cancel();
        self.state.holdings.lock().groups.clear();
    }
}

struct HostState {
    service: Arc<Service>,
    open_shard: ShardOpener,
    holdings: Mutex<Holdings>,
    /// True once the founding id is stored, and the groups on the disk are open.
    is_founded: watch::Sender<bool>,
    /// Notified of each word from the directory.
    synced: Notify,
    directory: SharedDirectoryView,
    tasks: Tasks,
}

#[derive(Default)]
struct Holdings {
    /// The founding to which the groups belong. It may not be complete.
    founding: Option<UniqueId>,
    groups: BTreeMap<u32, HeldGroup>,
    plan: Option<ReceivedPlan>,
}

struct ReceivedPlan {
    /// The holders of each group, the leader first.
    holders: Vec<Vec<PeerId>>,
    hash: Digest,
    confirmed_at: Instant,
}

/// The way in which a host comes to a group.
enum GroupOpening {
    /// With the directory's first plan.
    Found(Bytes),
    Resume,
    Join,
}

impl HostState {
    /// Announces the host, and opens the groups on its disk without asking anybody.
    fn resume(&self) -> Result<(), FailureCause> {
        let service = &self.service;
        let node = service.node();
        let stored = match node.groups.family_note(&service.id()) {
            Ok(bytes) => schema::decode_prefix::<StoredFounding>(&bytes).ok(),
            Err(error @ StorageError::NoDataDir) => return Err(FailureCause::Storage(error)),
            Err(error) => {
                tracing::warn!(%error, "this host of {} has lost its founding id, and asks the others; check the disk", service.hosts.name);
                None
            }
        };

        if let Some(StoredFounding { id, size }) = stored {
            if size != service.size {
                return Err(FailureCause::Declaration(format!(
                    "it was founded with {size}, and this program has {}; declare the former",
                    service.size
                )));
            }
            if !service.adopt(id) {
                return Err(FailureCause::Declaration(
                    "the data directory is of another founding than the running hosts; empty it"
                        .into(),
                ));
            }
            self.enter(id);
        }

        let announced = node.discovery.try_add_tags(service.id());
        announced
            .map_err(|error| FailureCause::Declaration(format!("it cannot be announced: {error}")))
    }

    /// Becomes a host of the founding whose id is stored.
    fn enter(&self, founding: UniqueId) {
        let service = &self.service;
        let mut holdings = self.holdings.lock();
        if holdings.founding.replace(founding) != Some(founding) {
            holdings.groups.clear();
        }

        for group in 0..=service.size.shards {
            if service.node().groups.is_stored(&service.group_id(founding, group)) {
                self.open(&mut holdings, group, GroupOpening::Resume);
            }
        }
        self.is_founded.send_replace(true);
    }

    fn open(&self, holdings: &mut Holdings, group: u32, opening: GroupOpening) {
        let service = &self.service;
        let is_over = self.tasks.token().is_cancelled() || service.is_stopping();
        let Some(founding) = holdings.founding else { return };
        if is_over || holdings.groups.contains_key(&group) {
            return;
        }

        // A starting node waits only for the shards on its disk.
        let is_directory = group == service.size.shards;
        let is_late = matches!(opening, GroupOpening::Join);
        let is_awaited =
            !is_directory && (!is_late || service.node().groups.readiness().was_ready());
        let builder = service.builder(founding, group);
        let builder = builder.with_readiness(service.hosts.config.holds_readiness && is_awaited);

        let (builder, plan) = match opening {
            GroupOpening::Found(plan) => (builder, plan),
            GroupOpening::Resume | GroupOpening::Join => (builder.join_only(), Bytes::new()),
        };
        let held = if is_directory {
            let group = builder.with_state_machine(Directory(plan)).join();
            directory::start(&group, service.clone(), self.directory.clone());
            HeldGroup::new(group)
        } else {
            (self.open_shard)(builder, group)
        };
        holdings
            .groups
            .insert(group, HeldGroup { joins_since: is_late.then(Instant::now), ..held });
    }

    async fn store(&self, id: UniqueId) -> Result<(), StorageError> {
        let service = &self.service;
        let note = schema::encode(&StoredFounding { id, size: service.size }).unwrap_or_default();
        let stored = service.node().groups.store_family_note(&service.id(), note).await;
        stored.inspect_err(|error| {
            tracing::error!(%error, "this host of {} cannot store its founding id; free space, or repair the disk", service.hosts.name);
        })
    }

    async fn respond(self: Arc<Self>, caller: PeerId, request: HostRequest) -> HostResponse {
        let founding_of_groups = self.holdings.lock().founding;
        let is_own = |founding| founding_of_groups == Some(founding);
        match request {
            HostRequest::Found { founding, plan } => self.found(caller, founding, plan),
            HostRequest::Confirm { founding } if is_own(founding) => {
                // Stored first: with the id, this node's clients begin to write.
                let is_new = !*self.is_founded.borrow();
                if is_new && self.store(founding).await.is_ok() && self.service.adopt(founding) {
                    self.enter(founding);
                }
            }
            HostRequest::Sync { founding, hash, plan } if is_own(founding) => self.sync(hash, plan),
            HostRequest::Lead { founding, group } if is_own(founding) => {
                let core = self.holdings.lock().groups.get(&group).map(|held| held.core.clone());
                if let Some(core) = core {
                    // The caller sees the outcome in its own member.
                    let _ = core.operate(Operation::TransferTo(caller)).await;
                }
            }
            HostRequest::Retire(host) => {
                if let Some(view) = &mut *self.directory.lock() {
                    return HostResponse::Retiring(view.retire(&self.service, host));
                }
            }
            HostRequest::Status
            | HostRequest::Confirm { .. }
            | HostRequest::Sync { .. }
            | HostRequest::Lead { .. } => {}
        }
        HostResponse::Status(self.status())
    }

    /// The only place that lets a member found its group. That permission is not stored.
    fn found(&self, operator: PeerId, founding: UniqueId, encoded: Bytes) {
        let service = &self.service;
        let mut holdings = self.holdings.lock();
        let is_empty = self.phase(&holdings) == HostPhase::Empty && service.founding().is_none();
        let Some(plan) = ShardPlan::decode(&encoded, service.size).filter(|_| is_empty) else {
            return;
        };

        let (name, hosts) = (&service.hosts.name, plan.hosts.len());
        tracing::info!("{} founds {name} on {hosts} hosts", operator.fmt_short());
        holdings.founding = Some(founding);
        for (group, holders) in plan.groups() {
            if holders.contains(&service.node().local) {
                self.open(&mut holdings, group, GroupOpening::Found(encoded.clone()));
            }
        }
    }

    /// Takes the directory's plan, even an earlier one: `recover` may have set the directory back.
    fn sync(&self, hash: Digest, encoded: Option<Bytes>) {
        let plan = encoded.and_then(|encoded| ShardPlan::decode(&encoded, self.service.size));
        let holders = plan.map(|plan| plan.groups().map(|(_, holders)| holders).collect());

        let mut holdings = self.holdings.lock();
        let known = holdings.plan.take().filter(|known| known.hash == hash);
        let holders = holders.or(known.map(|known| known.holders));
        holdings.plan =
            holders.map(|holders| ReceivedPlan { holders, hash, confirmed_at: Instant::now() });
        self.synced.notify_one();
    }

    fn phase(&self, holdings: &Holdings) -> HostPhase {
        let service = &self.service;
        match holdings.founding {
            Some(id) if *self.is_founded.borrow() => HostPhase::Founded(id),
            Some(id) => {
                let is_open = holdings.groups.values().all(|held| held.core.serves(Access::Call));
                HostPhase::Founding { id, is_open }
            }
            None if service
                .node()
                .groups
                .stores_closed_group(&format!("{}/", service.hosts.name)) =>
            {
                HostPhase::Occupied
            }
            None => HostPhase::Empty,
        }
    }

    fn status(&self) -> HostStatus {
        let node = self.service.node();
        let holdings = self.holdings.lock();
        let is_settled = |(group, held): &(&u32, &HeldGroup)| {
            let planned = holdings.plan.as_ref().map(|plan| &plan.holders[**group as usize]);
            held.core.condition().leads(node.local)
                && planned.is_some_and(|planned| self.copy_of(held).is_settled(planned))
        };

        let me = node.discovery.me();
        let domain = me.label(FAILURE_DOMAIN).filter(|name| !name.is_empty());
        HostStatus {
            size: self.service.size,
            phase: self.phase(&holdings),
            domain: domain.map(|name| UniqueId::hash(name.as_bytes())),
            build: Digest::hash(node.build.as_bytes()),
            plan: holdings.plan.as_ref().map(|plan| plan.hash),
            settled: holdings.groups.iter().filter(is_settled).map(|(group, _)| *group).collect(),
            is_broken: holdings.groups.values().any(HeldGroup::is_broken),
        }
    }

    fn copy_of(&self, held: &HeldGroup) -> LocalCopy {
        let seen = held.core.condition();
        LocalCopy {
            is_stored: self.service.node().groups.is_stored(&held.core.config().id),
            leader: seen.leader.filter(|_| seen.serves(Access::Replica)),
            members: held.core.member_list(),
        }
    }

    /// Stores the founding id that the service finds, and then follows the plan.
    async fn run(self: Arc<Self>) {
        let founding = self.service.founded().await;
        while !*self.is_founded.borrow() {
            match self.store(founding).await {
                Ok(()) => self.enter(founding),
                Err(_) => sleep(RETRY_PAUSE * 10).await,
            }
        }

        let mut steps = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        loop {
            let (started, is_settled) = self.follow_plan(founding, &busy);
            for (group, step) in started {
                busy.insert(group);
                steps.push(step.map(move |()| group));
            }

            tokio::select! {
                () = self.synced.notified() => {}
                Some(group) = steps.next() => drop(busy.remove(&group)),
                () = sleep(STEP_PAUSE), if !is_settled => {}
            }
        }
    }

    /// Takes the next step for each group that is not `busy`. Returns the steps that take time, and true if
    /// nothing is left to do until the directory's next word.
    fn follow_plan(
        &self,
        founding: UniqueId,
        busy: &BTreeSet<u32>,
    ) -> (Vec<(u32, BoxFuture<'static, ()>)>, bool) {
        let service = &self.service;
        let me = service.node().local;
        let mut holdings = self.holdings.lock();
        let Holdings { groups, plan, .. } = &mut *holdings;

        // An evicted member has ended, and deleted its files. One that has failed stays, and reports that.
        groups.retain(|_, held| !held.core.is_leaving() || held.core.failure().is_some());
        for held in groups.values_mut() {
            held.joins_since.take_if(|_| held.core.serves(Access::Call));
        }
        let plan = plan.as_ref().filter(|plan| plan.confirmed_at.elapsed() < PLAN_LIFETIME);
        let Some(plan) = plan.filter(|_| !service.is_stopping()) else { return (Vec::new(), true) };

        let mut started = Vec::new();
        let mut lacking = Vec::new();
        let mut is_settled = true;
        for (group, planned) in (0..).zip(&plan.holders) {
            let held = groups.get(&group);
            let copy = held.map(|held| self.copy_of(held));
            is_settled &= copy.as_ref().is_none_or(|copy| copy.is_settled(planned));

            match (next_step(me, planned, copy.as_ref()), held) {
                _ if busy.contains(&group) => {}
                (Some(PlacementStep::Join), _) => lacking.push(group),
                (Some(PlacementStep::Close), _) => drop(groups.remove(&group)),
                (Some(PlacementStep::Evict(peer)), Some(held)) => {
                    started.push((group, evict(held.core.clone(), peer).boxed()));
                }
                (Some(PlacementStep::RequestLead(leader)), _) => {
                    let request = HostRequest::Lead { founding, group };
                    started.push((group, request_lead(service.clone(), leader, request).boxed()));
                }
                _ => {}
            }
        }

        if !groups.values().any(HeldGroup::is_receiving)
            && let Some(group) = self.most_urgent(founding, &lacking, &plan.holders)
        {
            self.open(&mut holdings, group, GroupOpening::Join);
        }
        (started, is_settled && lacking.is_empty())
    }

    /// Returns the group with the fewest members on hosts that stay, so that repairs come first.
    fn most_urgent(
        &self,
        founding: UniqueId,
        groups: &[u32],
        holders: &[Vec<PeerId>],
    ) -> Option<u32> {
        let catalog = self.service.node().discovery.catalog();
        let planned = BTreeSet::from_iter(holders.iter().flatten());
        groups.iter().copied().min_by_key(|group| {
            // A dead host stays in the catalog, but not in the plan.
            let id = self.service.group_id(founding, *group);
            let members = catalog.peers().filter(|peer| peer.groups().contains(&id));
            members.filter(|peer| planned.contains(peer.id())).count()
        })
    }
}

async fn evict(core: Arc<MemberState>, peer: PeerId) {
    if let Err(error) = core.operate(Operation::Evict(peer)).await {
        tracing::debug!(%error, "{} has not evicted {} yet", core.config().title.name, peer.fmt_short());
    }
    // It also succeeds if it has only barred the member.
    sleep(STEP_PAUSE).await;
}

async fn request_lead(service: Arc<Service>, leader: PeerId, request: HostRequest) {
    if let Err(error) = service.hosts.call(leader, &request).await {
        tracing::debug!(%error, "{} has not passed on its leadership", leader.fmt_short());
    }
    sleep(RETRY_PAUSE).await;
}

impl HostCensus {
    /// Adds this host, and returns the number of all.
    fn count(&self, service: UniqueId, host: PeerId) -> usize {
        match self {
            Self::LocalCluster(hosts) => *hosts,
            Self::Simulation(net) => net.count_with(service, host),
        }
    }
}

/// Founds the service in an operator's place. That needs a response from every host, so it cannot overlook
/// an earlier founding. The search for the founding id reports why that takes long.
async fn found_by_census(service: Arc<Service>, census: HostCensus) {
    let me = service.node().local;
    while service.founding().is_none() {
        let count = census.count(service.id(), me);
        let known = service.hosts.pool.peers();
        if known.len() >= count
            && known.iter().min() == Some(&me)
            && let Err(error) = operate::found(&service.hosts, count, Duration::ZERO).await
        {
            tracing::debug!(%error, "{} does not found itself", service.hosts.name);
        }
        sleep(STEP_PAUSE).await;
    }
}
