//! What a node's host and clients of one service share: its declaration, and its founding id.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::StreamExt;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::DropGuard;

use super::{
    Sharded, ShardsParts,
    protocol::{HostCaller, HostPhase, HostStatus, ServiceSize, service_id},
};
use crate::{
    groups::{
        AwaitedBackup, GroupBuilder, GroupInstance, GroupKey, MemberRefusal, OfflineCause, Quorum,
        services::clients::ClientError,
    },
    id::{GroupId, UniqueId},
    lifecycle::{Ended, ReadinessGuard, Wait},
    system::tasks::Tasks,
    util::{backoff::Backoff, sync::Mutex},
};

/// The first and the longest pause of the search for the founding id.
const SEARCH_PAUSES: [Duration; 2] = [Duration::from_millis(10), Duration::from_secs(1)];
/// The time after a first founding id in which a host with another one is still heard. Dead hosts stay in the
/// catalog for minutes, so the search cannot wait for all.
const OTHER_FOUNDINGS_WAIT: Duration = Duration::from_millis(250);
/// The time for which a search fails before its cause is logged. A starting node knows no host yet.
const SILENCE: Duration = Duration::from_secs(5);

/// What the type of a service says about it.
pub(super) struct ServiceDeclaration {
    name: &'static str,
    id: UniqueId,
    shards: u32,
    declare: fn(GroupBuilder<'_>) -> GroupBuilder<'_>,
}

impl ServiceDeclaration {
    pub(super) fn of<M: Sharded>() -> Self {
        Self { name: M::INTENT, id: M::ID, shards: M::SHARDS, declare: M::__declare }
    }
}

/// One service on one node. Its groups are numbered: the shards, and then the directory.
pub(super) struct Service {
    pub(super) hosts: Arc<HostCaller>,
    pub(super) size: ServiceSize,
    declare: fn(GroupBuilder<'_>) -> GroupBuilder<'_>,
    /// True if the node was started to await the service's restore.
    pub(super) needs_backup: bool,
    /// Set once.
    founding: watch::Sender<Option<UniqueId>>,
    /// The reason why the founding id is not known yet.
    waiting: Mutex<String>,
    pub(super) tasks: Tasks,
    _cancel: DropGuard,
}

impl Service {
    /// Begins to search for the founding id. Until that is known, the node is not ready.
    pub(super) fn start(
        node: &Arc<ShardsParts>,
        ServiceDeclaration { name, id, shards, declare }: ServiceDeclaration,
        key: GroupKey,
    ) -> Arc<Self> {
        let builder = declare(node.groups.with_key(key));
        let hosts = Arc::new(HostCaller::new(node, builder, service_id(&key, &id), name));
        let copies = match hosts.config.quorum {
            Quorum::Strict(copies) => copies as u32,
            Quorum::Elastic | Quorum::Majority => unreachable!("the macro refuses it"),
        };

        let waiting = format!("{name} has not reached a host yet");
        let readiness = hosts.config.holds_readiness.then(|| node.groups.readiness().guard());
        readiness.iter().for_each(|guard| guard.set_until_ready(Some(waiting.clone())));

        let tasks = node.tasks.child();
        let service = Arc::new(Self {
            needs_backup: node.groups.take_over_restore(&hosts.config),
            hosts,
            size: ServiceSize { shards, copies },
            declare,
            founding: watch::Sender::default(),
            waiting: Mutex::new(waiting),
            _cancel: tasks.cancel_on_drop(),
            tasks,
        });

        let search = search(Arc::downgrade(&service), service.hosts.clone(), readiness);
        let founded = service.founded();
        service.tasks.spawn("shards.search", async move {
            tokio::select! {
                biased;
                _ = founded => {}
                _ = search => {}
            }
        });
        service
    }

    pub(super) fn id(&self) -> UniqueId {
        self.hosts.config.id
    }

    pub(super) fn node(&self) -> &ShardsParts {
        &self.hosts.node
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.node().shutdown.has_started()
    }

    pub(super) fn founding(&self) -> Option<UniqueId> {
        *self.founding.borrow()
    }

    pub(super) fn founded(&self) -> Wait<UniqueId> {
        let mut founding = self.founding.subscribe();
        let known = async move {
            let known = founding.wait_for(Option::is_some).await.ok().and_then(|id| *id);
            match known {
                Some(id) => id,
                None => std::future::pending().await,
            }
        };
        Wait::new(known, self.tasks.token().clone(), || Ended)
    }

    /// Returns the reason why the founding id is not known; `None` if it is.
    pub(super) fn waiting(&self) -> Option<String> {
        self.founding().is_none().then(|| self.waiting.lock().clone())
    }

    /// Returns the reason why a call has found no client of its shard.
    pub(super) fn cause(&self) -> OfflineCause {
        let text = self
            .waiting()
            .unwrap_or_else(|| format!("{} has only just reached a host", self.hosts.name));
        OfflineCause::new(Some(MemberRefusal::Offline), text)
    }

    /// Sets the founding id. Returns false if the service has another one.
    pub(super) fn adopt(&self, founding: UniqueId) -> bool {
        let groups = (0..=self.size.shards).map(|group| self.group_id(founding, group));
        self.node().groups.add_instances(groups);

        self.founding.send_if_modified(|known| {
            let is_new = known.is_none();
            known.get_or_insert(founding);
            is_new
        });
        self.founding() == Some(founding)
    }

    pub(super) fn group_id(&self, founding: UniqueId, group: u32) -> GroupId {
        self.hosts.group_id(founding, group)
    }

    pub(super) fn group_name(&self, group: u32) -> String {
        let name = &self.hosts.name;
        if group == self.size.shards {
            format!("{name}/directory")
        } else {
            format!("{name}/{group}")
        }
    }

    /// Returns the builder of one group, with the options of the attribute.
    pub(super) fn builder(
        &self,
        founding: UniqueId,
        group: u32,
        backup: Option<AwaitedBackup>,
    ) -> GroupBuilder<'_> {
        let id = self.group_id(founding, group);
        let instance = GroupInstance { id, family: self.hosts.name.clone(), backup };
        let builder = (self.declare)(self.node().groups.with_key(self.hosts.config.key));
        builder.instance(instance).with_name(self.group_name(group))
    }
}

/// Asks the hosts until they name one founding. It holds the service only briefly, since that owns its task.
async fn search(
    service: std::sync::Weak<Service>,
    hosts: Arc<HostCaller>,
    readiness: Option<ReadinessGuard>,
) -> Option<()> {
    let size = service.upgrade()?.size;
    let started = Instant::now();
    let [first, longest] = SEARCH_PAUSES;
    let mut pauses = Backoff::new(first, longest);
    let mut logged = None;

    loop {
        let changed = hosts.pool.changed();
        let reason = match find_founding(&hosts).await {
            Ok((_, theirs)) if theirs != size => format!(
                "{} was founded with {theirs}, and this program has {size}; declare the former",
                hosts.name
            ),
            Ok((founding, _)) => {
                service.upgrade()?.adopt(founding);
                return Some(());
            }
            Err(reason) => format!("{} {reason}", hosts.name),
        };

        if started.elapsed() >= SILENCE && logged.replace(reason.clone()).as_ref() != Some(&reason)
        {
            tracing::warn!("{reason}");
        }
        readiness.iter().for_each(|guard| guard.set_until_ready(Some(reason.clone())));
        *service.upgrade()?.waiting.lock() = reason;

        tokio::select! {
            () = changed, if hosts.pool.peers().is_empty() => {}
            () = sleep(pauses.pause()) => {}
        }
    }
}

/// Returns the one founding id that the hosts have, and its size; or else a reason that follows the service's
/// name.
pub(super) async fn find_founding(hosts: &HostCaller) -> Result<(UniqueId, ServiceSize), String> {
    let mut statuses = hosts.statuses();
    let mut deadline = Instant::now() + hosts.config.consensus.query_timeout * 2;
    let mut foundings = BTreeMap::new();
    let mut unfounded = Vec::new();
    let mut failure = None;

    while let Ok(Some((_, status))) = timeout_at(deadline, statuses.next()).await {
        match status {
            Ok(HostStatus { phase: HostPhase::Founded(id), size, .. }) => {
                foundings.insert(id, size);
                deadline = deadline.min(Instant::now() + OTHER_FOUNDINGS_WAIT);
            }
            Ok(status) => unfounded.push(status),
            Err(ClientError::Unreachable(_) | ClientError::NotServed) => {}
            Err(error) => failure = Some(error),
        }
    }

    let count = unfounded.first().map(|host| unfounded.len().max(host.size.copies as usize));
    let is_restored = |host: &HostStatus| {
        host.needs_backup || matches!(host.phase, HostPhase::Founding { source: Some(_), .. })
    };
    let name = &hosts.name;
    match (Vec::from_iter(foundings).as_slice(), failure) {
        ([founding], _) => Ok(*founding),
        ([_, _, ..], _) => Err("has been founded twice; stop the hosts of one founding, \
            which `mosaik status` lists"
            .into()),
        ([], Some(error)) => Err(error.to_string()),
        ([], None) if let Some(count) = count => Err(match unfounded.iter().any(is_restored) {
            true => format!("waits for `mosaik restore {name} BACKUP --hosts {count}`"),
            false => format!(
                "has no founded host in reach. If it is new, start its hosts and run \
                `mosaik found {name} --hosts {count}`; otherwise start its earlier hosts"
            ),
        }),
        ([], None) => {
            Err("has no host in reach; start them, or check the key and their tickets".into())
        }
    }
}
