//! A host: holds its share of a service's groups.

mod held;
mod moves;
mod requests;

use std::{any::Any, collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};

use self::held::{HeldGroup, HostedType};
use super::{
    HostCensus, HostReport,
    directory::{self, Directory, SharedDirectoryView},
    mail_sender::UndeliveredMail,
    operate,
    plan::BalancePause,
    protocol::{BackupSource, ServiceSize},
    report::MAX_STUCK,
    service::Service,
};
use crate::{
    groups::{
        AwaitedBackup, FailureCause, GroupFailure, MemberState, StorageError, Upgrade,
        replica::format::DeclaredFormats,
    },
    id::{Digest, PeerId, UniqueId},
    lifecycle::{Ended, Wait},
    schema,
    system::tasks::Tasks,
    telemetry::{self, Metered, Sample},
    util::sync::Mutex,
};

/// The pause between two looks at the groups while some are not as planned.
const STEP_PAUSE: Duration = Duration::from_millis(100);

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
        self.0.state.report(self.0.failure.clone())
    }
}

/// The content of a host's file. It grows at its end.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct StoredFounding {
    pub(super) id: UniqueId,
    pub(super) size: ServiceSize,
}

/// The value that the clones of a [`ShardHost`] share. Dropping it stops the host.
pub(super) struct RunningHost {
    state: Arc<HostState>,
    /// The handler of the host's function, or else the handle that reports its failure.
    _kept: Box<dyn Any + Send + Sync>,
    failure: Option<String>,
}

impl RunningHost {
    pub(super) fn start(service: Arc<Service>, hosted: Box<dyn HostedType>) -> Arc<Self> {
        let state = Arc::new(HostState {
            tasks: service.tasks.child(),
            service,
            formats: hosted.formats(),
            hosted,
            holdings: Mutex::default(),
            is_founded: watch::Sender::default(),
            failure: watch::Sender::default(),
            synced: Notify::new(),
            directory: SharedDirectoryView::default(),
        });
        let hosts = &state.service.hosts;

        if let Err(cause) = state.resume() {
            state.tasks.cancel();
            state.holdings.lock().groups.clear();
            let failure = Some(cause.to_string());
            let failed = hosts.node.groups.failed_family(hosts.config.clone(), cause);
            return Arc::new(Self { state, _kept: Box::new(failed), failure });
        }

        let server = state.clone();
        let handler = hosts.serve(move |caller, request| server.clone().respond(caller, request));
        state.tasks.spawn("shards.host", state.clone().run());
        if let Some(census) = hosts.node.census.clone().filter(|_| !state.service.needs_backup) {
            // At once, so that the first host of a test knows those that are opened with it.
            census.count(state.service.id(), hosts.node.local);
            state.tasks.spawn("shards.founding", found_by_census(state.service.clone(), census));
        }

        let meter = Arc::new(HostMeter(state.clone()));
        hosts.node.telemetry.add(meter.clone());
        Arc::new(Self { state, _kept: Box::new((handler, meter)), failure: None })
    }

    /// Resolves when one of its members has failed, whenever that was opened; to `None` if the host stops.
    pub(super) fn first_failure(&self) -> impl Future<Output = Option<GroupFailure>> + use<> {
        let mut failure = self.state.failure.subscribe();
        async move { failure.wait_for(Option::is_some).await.ok()?.clone() }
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
    hosted: Box<dyn HostedType>,
    formats: DeclaredFormats,
    holdings: Mutex<Holdings>,
    /// True once the founding id is stored, and the groups on the disk are open.
    is_founded: watch::Sender<bool>,
    /// The last failure of one of its members.
    failure: watch::Sender<Option<GroupFailure>>,
    /// Notified of each word from the directory.
    synced: Notify,
    directory: SharedDirectoryView,
    tasks: Tasks,
}

#[derive(Default)]
struct Holdings {
    /// The founding to which the groups belong. It may not be complete.
    founding: Option<UniqueId>,
    /// The backup that this founding restores.
    source: Option<BackupSource>,
    groups: BTreeMap<u32, HeldGroup>,
    plan: Option<ReceivedPlan>,
}

struct ReceivedPlan {
    /// The holders of each group, the leader first.
    holders: Vec<Vec<PeerId>>,
    is_retired: bool,
    /// True if the service's types are to be this host's.
    orders_switch: bool,
    /// True if this host cannot hold the service's types.
    is_outdated: bool,
    hash: Digest,
    confirmed_at: Instant,
}

impl ReceivedPlan {
    /// Returns the reason why this host gets no copy.
    fn remark(&self) -> Option<&'static str> {
        if self.is_retired {
            Some("is retired; stop it, or empty its data directory to add it again")
        } else {
            self.is_outdated.then_some("lacks the types that the service uses; run its program")
        }
    }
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
            self.refuse_migration()?;
        }

        let announced = node.discovery.try_add_tags(service.id());
        announced
            .map_err(|error| FailureCause::Declaration(format!("it cannot be announced: {error}")))
    }

    /// The members lack the migration, and would advise to add it.
    fn refuse_migration(&self) -> Result<(), FailureCause> {
        let holdings = self.holdings.lock();
        let mut failures = holdings.groups.values().filter_map(|held| held.core.failure());
        let stored = failures.find_map(|failure| match *failure.cause() {
            FailureCause::Storage(StorageError::MachineVersion { stored, current, .. }) => {
                (stored < current).then_some(stored)
            }
            _ => None,
        });

        stored.map_or(Ok(()), |stored| {
            Err(FailureCause::Declaration(format!(
                "its shards have version {stored}, and do not migrate in place. Run that version, make \
                a backup with --final, and restore it on empty hosts with this program"
            )))
        })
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
        let source = holdings.source.filter(|_| !is_directory);
        let source = source.filter(|_| matches!(opening, GroupOpening::Found(_)));
        let backup = source.map(|BackupSource { shards, is_final, .. }| AwaitedBackup {
            may_migrate: is_final,
            filter: self.hosted.splitter(group, shards).filter(|_| shards < service.size.shards),
        });
        let builder = service.builder(founding, group, backup);
        let builder = builder.with_readiness(service.hosts.config.holds_readiness && is_awaited);

        let (builder, plan) = match opening {
            GroupOpening::Found(plan) => (builder, plan),
            #[cfg(any(test, feature = "faults"))]
            _ if crate::test_hooks::faults::is_present(
                crate::test_hooks::faults::Fault::FoundsAgain,
            ) =>
            {
                (builder, Bytes::new())
            }
            GroupOpening::Resume | GroupOpening::Join => (builder.join_only(), Bytes::new()),
        };
        let held = if is_directory {
            let group = builder.with_state_machine(Directory(plan)).join();
            let types = self.formats.own.clone();
            directory::start(&group, service.clone(), types, self.directory.clone());
            HeldGroup::new(group)
        } else {
            // The directory orders the switch.
            self.hosted.open(builder.with_upgrade(Upgrade::ByHand), group)
        };
        self.watch_for_failure(&held.core);
        holdings.groups.entry(group).or_insert(held).joins_since = is_late.then(Instant::now);
    }

    fn watch_for_failure(&self, member: &Arc<MemberState>) {
        let ended = member.tasks().token().clone().cancelled_owned();
        // Weak, so that a member which leaves is freed. The host keeps one that fails.
        let (member, failure) = (Arc::downgrade(member), self.failure.clone());
        self.tasks.spawn("shards.failure", async move {
            ended.await;
            if let Some(found) = member.upgrade().and_then(|member| member.failure()) {
                failure.send_replace(Some(found));
            }
        });
    }

    async fn store(&self, id: UniqueId) -> Result<(), StorageError> {
        let service = &self.service;
        let note = StoredFounding { id, size: service.size };
        let note = schema::encode(&note).expect("it is plain data");
        let stored = service.node().groups.store_family_note(&service.id(), note).await;
        stored.inspect_err(|error| {
            tracing::error!(%error, "this host of {} cannot store its founding id; free space, or repair the disk", service.hosts.name);
        })
    }

    fn report(&self, failure: Option<String>) -> HostReport {
        let Self { service, holdings, directory, .. } = self;
        let holdings = holdings.lock();
        let shards = || holdings.groups.range(..service.size.shards);
        let plan = holdings.plan.as_ref();
        let planned = (0..service.size.shards).zip(plan.iter().flat_map(|plan| &plan.holders));
        let planned = planned.filter(|(_, holders)| holders.contains(&service.node().local));

        let stuck_mail = shards().filter(|(_, held)| held.leads()).flat_map(|(sender, held)| {
            UndeliveredMail::stuck(&held.core).into_iter().map(|(receiver, cause)| {
                let [sender, receiver] = [*sender, receiver].map(|shard| service.group_name(shard));
                format!("mail from {sender} waits for {receiver}: {cause}")
            })
        });

        let founding = match (failure, service.founding()) {
            (None, Some(founding)) => Ok(founding.masked()),
            (failure, _) => Err(failure.or_else(|| service.waiting()).unwrap_or_default()),
        };
        let directory = directory.lock();
        HostReport {
            name: service.hosts.name.to_string(),
            id: service.id(),
            has_rotated_keys: service.hosts.keys() != (service.hosts.config.key, None),
            shards: service.size.shards,
            founding,
            groups: holdings.groups.values().map(|held| held.core.config().id).collect(),
            held: shards().map(|(shard, _)| *shard).collect(),
            led: shards().filter(|(_, held)| held.leads()).map(|(shard, _)| *shard).collect(),
            planned: plan.map(|_| planned.map(|(shard, _)| shard).collect()),
            refusal: plan.and_then(ReceivedPlan::remark).map(Into::into),
            stuck_mail: stuck_mail.take(MAX_STUCK).collect(),
            holds_mail: shards()
                .any(|(_, held)| held.led_mail().is_some_and(|mail| mail.held_since.is_some())),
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

#[derive(derive_more::Debug)]
#[debug("HostMeter({})", _0.service.hosts.name)]
struct HostMeter(Arc<HostState>);

impl Metered for HostMeter {
    fn intent(&self) -> Option<&Arc<str>> {
        Some(&self.0.service.hosts.name)
    }

    fn sample(&self, sample: &mut Sample) {
        let HostReport { id, shards, held, led, stuck_mail, moving, .. } = self.0.report(None);
        let holdings = self.0.holdings.lock();
        let mail = holdings.groups.values().filter_map(HeldGroup::led_mail);

        for (metric, value) in [
            (&telemetry::SHARDS_COUNT, shards.into()),
            (&telemetry::SHARDS_HELD, held.len() as u64),
            (&telemetry::SHARDS_LED, led.len() as u64),
            (&telemetry::SHARDS_MOVING, moving.unwrap_or(0).into()),
            (&telemetry::SHARDS_MAIL_WAITING, mail.map(|mail| mail.waiting).sum()),
            (&telemetry::SHARDS_MAIL_STUCK, stuck_mail.len() as u64),
        ] {
            sample.of(id, metric, value);
        }
    }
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
