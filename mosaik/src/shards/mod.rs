//! Shards: one service on many nodes.
//!
//! A `#[group_state]` with `shards` is split by a key into strict groups on disk. They live on *hosts*, and
//! send each other [`Mail`]. See the [guide](crate::guide::shards).
//!
//! ```
//! use mosaik::{Network, imbl::OrdMap};
//!
//! #[mosaik::group_state("docs.scores", quorum = 3, shards = 32, key = String)]
//! #[derive(Clone, Default)]
//! struct Scores(OrdMap<String, u64>);
//!
//! #[mosaik::group_state]
//! impl Scores {
//!     #[key(player)]
//!     pub fn add(&mut self, player: String, points: u64) {
//!         *self.0.entry(player).or_default() += points;
//!     }
//! }
//!
//! # async fn example(network: Network) -> anyhow::Result<()> {
//! // On each node that is to hold shards:
//! let _host = network.host::<Scores>();
//!
//! // On any node:
//! let scores = network.sharded_client::<Scores>();
//! scores.add("ann".into(), 5).await?;
//! # Ok(())
//! # }
//! ```

pub(crate) mod backup;
mod client;
mod directory;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
pub(crate) mod generated;
mod host;
mod local;
mod mail;
mod mail_sender;
mod operate;
mod outbox;
mod placement;
mod plan;
mod protocol;
mod report;
mod service;
mod split;
mod state;

use std::{
    any::{Any, TypeId},
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};

pub(crate) use self::protocol::{CallKind, HostCaller, service_id};
pub use self::{
    backup::Manifest,
    client::{ShardedClient, ShardedClientOf},
    error::Error,
    host::ShardHost,
    local::LocalShards,
    mail::{Mail, MailFull},
    operate::OperatorKey,
    outbox::{ShardDelivery, ShardedOutbox, ShardedSubscription},
    report::HostReport,
    split::Split,
    state::Sharded,
};
use self::{
    client::ShardRouter,
    host::RunningHost,
    service::{Service, ServiceDeclaration},
};
use crate::{
    discovery::Discovery,
    functions::Functions,
    groups::{GroupFailure, GroupKey, Groups},
    id::{PeerId, UniqueId},
    lifecycle::Shutdown,
    system::{random::Random, tasks::Tasks},
    telemetry::Meters,
    transport::sim::SimNet,
    util::sync::Mutex,
};

/// The most services in a node's report.
pub(crate) const MAX_REPORTED: usize = 64;

/// Knows all hosts of a service, and so may found it.
#[derive(Clone, Debug)]
pub(crate) enum HostCensus {
    /// The number of nodes that a local cluster starts with this node's role.
    LocalCluster(usize),
    Simulation(SimNet),
}

/// The dependencies of [`Shards`].
#[derive(Debug)]
pub(crate) struct ShardsParts {
    pub(crate) groups: Groups,
    pub(crate) functions: Functions,
    pub(crate) discovery: Discovery,
    pub(crate) tasks: Tasks,
    pub(crate) random: Random,
    pub(crate) shutdown: Shutdown,
    pub(crate) telemetry: Meters,
    pub(crate) local: PeerId,
    /// The id of the program's build.
    pub(crate) build: Arc<str>,
    /// `None` if only an operator founds services.
    pub(crate) census: Option<HostCensus>,
}

/// The values that a node has open, each shared by all handles with its id.
struct SharedValues<T: ?Sized>(Mutex<BTreeMap<UniqueId, Weak<T>>>);

impl<T: ?Sized> SharedValues<T> {
    fn new() -> Self {
        Self(Mutex::default())
    }

    fn get_or_open(&self, id: UniqueId, open: impl FnOnce() -> Arc<T>) -> Arc<T> {
        let mut values = self.0.lock();
        values.retain(|_, value| value.strong_count() > 0);
        values.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let value = open();
            values.insert(id, Arc::downgrade(&value));
            value
        })
    }

    fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().values().filter_map(Weak::upgrade).collect()
    }
}

/// The entry point to a node's sharded services. Cheap to clone.
///
/// [`Network::host`](crate::Network::host) and [`Network::sharded_client`](crate::Network::sharded_client)
/// open a service under the node's key. This takes any key, and has the operator's requests.
#[derive(Clone, derive_more::Debug)]
#[debug("Shards {{ .. }}")]
pub struct Shards(Arc<OpenServices>);

struct OpenServices {
    node: Arc<ShardsParts>,
    routers: SharedValues<dyn Any + Send + Sync>,
    hosts: SharedValues<RunningHost>,
}

impl Shards {
    pub(crate) fn new(node: ShardsParts) -> Self {
        Self(Arc::new(OpenServices {
            node: Arc::new(node),
            routers: SharedValues::new(),
            hosts: SharedValues::new(),
        }))
    }

    /// Makes this node a host of the service, until the last clone of the handle is dropped. It opens the
    /// shards on its disk, and takes its share of the others.
    ///
    /// Without a data directory, or with one whose service has another number of shards or another quorum,
    /// the host fails as a group would: it logs the cause, its node is not ready, and
    /// [`Network::run`](crate::Network::run) returns an error.
    #[must_use = "the host stops when its last handle is dropped"]
    pub fn host<M: Sharded>(&self, key: impl Into<GroupKey>) -> ShardHost {
        let router = self.router::<M>(key.into());
        let service = router.service.clone();
        let id = service.id();

        let start = || RunningHost::start(service, Box::new(router));
        ShardHost(self.0.hosts.get_or_open(id, start))
    }

    /// Returns a client of the service, which sends each call to the shard of its key.
    #[must_use]
    pub fn client<M: Sharded>(&self, key: impl Into<GroupKey>) -> ShardedClientOf<M> {
        M::__client(ShardedClient::new(self.router(key.into())))
    }

    /// Founds the service of this name, as `mosaik found` does. It waits up to `timeout` until `hosts`
    /// hosts run, and then up to two minutes until all shards are open.
    ///
    /// If it fails, or is dropped, after all hosts have begun, repeat it. If a host has restarted meanwhile,
    /// empty the data directories first.
    ///
    /// # Errors
    /// [`Error::Founded`] if a host knows a founding, [`Error::Refused`] if the hosts cannot found it, and
    /// [`Error::Timeout`].
    pub async fn found(
        &self,
        name: &str,
        key: impl Into<OperatorKey>,
        hosts: usize,
        timeout: Duration,
    ) -> Result<(), Error> {
        let caller = self.operator(name, key.into());
        operate::found(&caller, hosts, timeout).await
    }

    /// Moves all copies away from a host, as `mosaik retire` does, and returns when it may stop for good. A
    /// host that has died is replaced at once. The moves go on if this is dropped or times out.
    ///
    /// A retired host gets no copy again, also after a restart. With an empty data directory it is a new one.
    ///
    /// # Errors
    /// [`Error::Refused`] if the peer is no host, or if fewer hosts than the quorum would remain and no other
    /// joins within 5 s. [`Error::Timeout`] after `timeout`.
    pub async fn retire(
        &self,
        name: &str,
        key: impl Into<OperatorKey>,
        host: PeerId,
        timeout: Duration,
    ) -> Result<(), Error> {
        let caller = self.operator(name, key.into());
        operate::retire(&caller, host, timeout).await
    }

    /// Resolves when a shard of a running host has failed; to `None` if no such host is left.
    pub(crate) async fn first_failure(&self) -> Option<GroupFailure> {
        let hosts = self.0.hosts.all().into_iter().map(|host| host.first_failure());
        FuturesUnordered::from_iter(hosts).filter_map(std::future::ready).next().await
    }

    pub(crate) fn reports(&self) -> Vec<HostReport> {
        let hosts = self.0.hosts.all().into_iter().take(MAX_REPORTED);
        hosts.map(|host| ShardHost(host).report()).collect()
    }

    /// Returns a caller that lacks the service's types.
    pub(crate) fn operator(
        &self,
        name: &str,
        OperatorKey { key, service }: OperatorKey,
    ) -> HostCaller {
        let node = &self.0.node;
        let id = service.unwrap_or_else(|| service_id(&key, &name.into()));
        HostCaller::new(node, node.groups.with_key(key), id, name)
    }

    fn router<M: Sharded>(&self, key: GroupKey) -> Arc<ShardRouter<M>> {
        // A test of an upgrade may open two versions of one service on a node.
        let id = service_id(&key, &M::ID).derive(format!("{:?}", TypeId::of::<M>()));
        let open = || -> Arc<dyn Any + Send + Sync> {
            let service = Service::start(&self.0.node, ServiceDeclaration::of::<M>(), key);
            ShardRouter::<M>::start(service)
        };

        let router = self.0.routers.get_or_open(id, open);
        router.downcast().unwrap_or_else(|_| unreachable!("the id follows from the type"))
    }
}
