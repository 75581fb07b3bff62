//! The options of a node.

use std::{collections::BTreeSet, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures::FutureExt;
use iroh::{RelayMode, SecretKey};

use super::{
    Network, confidential::KeySource, config::NetworkConfig, error::Error,
    simulated::SimulatedNode, start::start,
};
use crate::{
    discovery, functions,
    groups::{self, Storage},
    id::{NetworkId, PeerId},
    streams,
    system::{clock::Clock, encryption::StorageKey, tls::TlsRoots},
    tickets::{self, TicketValidator},
    transport::{self, AddressServer, AddressServices, RotatedKeys, sim::SimNet},
};

/// Configures and starts a [`Network`]. Each method states its default.
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct NetworkBuilder {
    pub(super) config: NetworkConfig,
    /// The network's name in logs.
    pub(super) name: Option<Arc<str>>,
    pub(super) secret: Option<Vec<u8>>,
    pub(super) key_source: KeySource,
    #[cfg(feature = "jwt")]
    pub(super) policies: Vec<tickets::PolicyDocument>,
    pub(super) sim: Option<SimulatedNode>,
    pub(super) is_unsampled: bool,
    /// True if `#[mosaik::main]` waits for the node's shutdown.
    pub(super) is_managed: bool,
    pub(super) is_in_local_cluster: bool,
}

impl NetworkBuilder {
    /// The network to take part in: a name, or an id. Must be set. An id from [`NetworkId::random`] guards
    /// the network as a [secret](Self::secret) does.
    pub fn with_network_id(mut self, id: impl Into<NetworkId>) -> Self {
        let id = id.into();
        self.name = Some(id.name().into());
        self.config.network_id = Some(id);
        self
    }

    /// Sets the name for logs; without it, it is guessed from the id.
    #[cfg(feature = "main")]
    pub(crate) fn named(mut self, name: &str) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Leaves the wait for the node's shutdown to the caller, who can then cut it short.
    #[cfg(feature = "main")]
    pub(crate) fn managed(mut self) -> Self {
        self.is_managed = true;
        self
    }

    /// Says whether a local cluster has started the node, with all others of its role.
    #[cfg(feature = "main")]
    pub(crate) fn in_local_cluster(mut self, is_in_local_cluster: bool) -> Self {
        self.is_in_local_cluster = is_in_local_cluster;
        self
    }

    /// Sets a secret that all nodes of the network share, so that the name alone admits no peer.
    ///
    /// The network's id becomes `blake3(id ‖ secret)`. Use at least 16 random bytes: anyone who knows the
    /// name can test guesses. [`build`](Self::build) refuses an empty secret.
    ///
    /// A node accepts at most 16 KiB from a peer until the peer proves that it knows the network's id.
    pub fn secret(mut self, secret: impl AsRef<[u8]>) -> Self {
        self.secret = Some(secret.as_ref().to_vec());
        self
    }

    /// Lets the node reach other machines although its network has no secret, tickets or random id, so that
    /// **anyone who guesses the name can join.** Default: such a node
    /// [stays on its machine](crate::guide::networks#who-can-join).
    pub fn open(mut self) -> Self {
        self.config.open = true;
        self
    }

    /// Sets the [key](Network::group_key) of groups that name none, so that not every node of the network can
    /// join or call them. Default: the network's secret.
    pub fn with_group_key(mut self, key: impl Into<groups::GroupKey>) -> Self {
        self.config.group_key = Some(key.into());
        self
    }

    /// Admits peers by these secrets. The original [`secret`](Self::secret) stays, and only names the network.
    pub fn with_rotated_secrets(mut self, secrets: RotatedKeys) -> Self {
        self.config.rotated_secrets = Some(secrets);
        self
    }

    /// Admits the members, clients and operators of a group or collection by these keys. Its original key
    /// stays, and only names it. `group` is its name, its type's, or ten or more digits of its id.
    pub fn with_rotated_keys(mut self, group: impl Into<String>, keys: RotatedKeys) -> Self {
        self.config.rotated_keys.insert(group.into(), keys);
        self
    }

    /// Disables relays, address services and the DHT, overriding their own settings. Nodes on one
    /// machine or LAN still find each other. Default: off.
    pub fn offline(mut self) -> Self {
        self.config.offline = true;
        self
    }

    /// Relays for nodes that cannot reach each other directly. Default: those of iroh.
    ///
    /// [`with_address_services`](Self::with_address_services) selects the servers to which this
    /// node publishes its relay. The guide lists
    /// [what is sent to whom](crate::guide::networks#what-is-sent-to-whom).
    pub fn with_relay_mode(mut self, mode: RelayMode) -> Self {
        self.config.relay_mode = mode;
        self
    }

    /// States the bytes that the process may take, where it cannot see its
    /// [limit](crate::guide::storage#memory). A lower limit of the system counts instead. It holds for all nodes of
    /// the process, from this one's start.
    pub const fn with_memory_limit(mut self, bytes: u64) -> Self {
        self.config.memory_limit = Some(bytes);
        self
    }

    /// Trusts these certificates for relays and address servers, beside the public authorities. It can be repeated.
    pub fn with_tls_roots(mut self, roots: TlsRoots) -> Self {
        self.config.tls_roots.extend(roots);
        self
    }

    /// Sets the internet services to which this node publishes its relay, and at which it looks up
    /// the relay of every peer that it dials. Default: those of iroh, even with custom relays; none
    /// for a node without relays.
    ///
    /// Without them a peer behind a relay is found by discovery: by its ticket, or through any node
    /// that knows it.
    ///
    /// ```
    /// # fn example(secret: &str, relay: mosaik::iroh::RelayUrl) {
    /// use mosaik::{Network, iroh::RelayMode, network::AddressServices};
    ///
    /// let builder = Network::builder("my-app")
    ///     .secret(secret)
    ///     .with_relay_mode(RelayMode::custom([relay]))
    ///     .with_address_services(AddressServices::Disabled);
    /// # }
    /// ```
    pub fn with_address_services(mut self, services: AddressServices) -> Self {
        self.config.address_services = services;
        self
    }

    /// An address server of your own, in place of those of iroh; several are used together. Default: none.
    ///
    /// The node publishes its relay there and, unlike at iroh's servers, its IP addresses, so nodes
    /// without relays also find each other by id. [`AddressServices::Disabled`] and
    /// [`offline`](Self::offline) turn it off.
    ///
    /// ```
    /// # fn example(secret: &str) -> Result<(), mosaik::network::AddressServerError> {
    /// # use mosaik::Network;
    /// let server = "https://addresses.example.org/pkarr".parse()?;
    /// let builder = Network::builder("my-app").secret(secret).with_address_server(server);
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_address_server(mut self, server: AddressServer) -> Self {
        self.config.address_servers.push(server);
        self
    }

    /// Sets the listen addresses: one port for each IP address, or for a whole family (`0.0.0.0`,
    /// `[::]`). Default: a random port on all interfaces, or on loopback if the network is
    /// [unguarded](crate::guide::networks#who-can-join).
    pub fn with_addresses(mut self, addresses: impl Into<BTreeSet<SocketAddr>>) -> Self {
        self.config.addresses = addresses.into();
        self
    }

    /// Listens at `address`, too; port 0 means a random one.
    pub fn bind(mut self, address: SocketAddr) -> Self {
        self.config.addresses.insert(address);
        self
    }

    /// An address at which others reach this node, beside those that it finds itself: for port
    /// forwards and containers.
    pub fn advertise(mut self, address: SocketAddr) -> Self {
        self.config.advertise.insert(address);
        self
    }

    /// The node's key, and so its id. Default: the one in [`NetworkBuilder::data_dir`], else a
    /// random one for this run.
    pub fn with_secret_key(mut self, key: impl Into<SecretKey>) -> Self {
        self.config.secret_key = Some(key.into());
        self
    }

    /// Sets the directory for persistent state: the node's key (mode 0600), its last start time, and
    /// its groups, unless they [stay in memory](Self::with_storage). The directory is created if it is missing.
    /// Only one running node can use it at a time.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.config.data_dir = Some(crate::system::text::path(&path.into()));
        self
    }

    /// [Encrypts](crate::guide::storage#encryption) the data directory and the node's backups. A directory has
    /// one key for life. It replaces [`confidential`](Self::confidential). Default: no encryption.
    pub fn with_storage_key(self, key: impl Into<StorageKey>) -> Self {
        self.with_key_source(KeySource::Given(key.into()))
    }

    /// Makes the node [confidential](crate::guide::confidential), so that its trust zones can have groups on
    /// disk and backups. It replaces [`with_storage_key`](Self::with_storage_key).
    ///
    /// With a data directory, [`build`](Self::build) first calls `fetch_key`, which must get the storage key
    /// from a place that the host cannot read or imitate.
    pub fn confidential<K, E, Fut>(
        self,
        fetch_key: impl Fn() -> Fut + Send + Sync + 'static,
    ) -> Self
    where
        Fut: Future<Output = Result<K, E>> + Send + 'static,
        K: Into<StorageKey>,
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let convert = |key: Result<K, E>| key.map(Into::into).map_err(Into::into);
        self.with_key_source(KeySource::Fetched(Arc::new(move |_| {
            fetch_key().map(convert).boxed()
        })))
    }

    /// Gives a document to the [governed policy](crate::guide::confidential#the-policy) that it names, unless
    /// the data directory or a peer has a later one.
    #[cfg(feature = "jwt")]
    pub fn with_policy(mut self, document: tickets::PolicyDocument) -> Self {
        self.policies.push(document);
        self
    }

    /// Sets the storage of all groups and collections that name none. Default: [`Storage::Disk`] with a
    /// [`data_dir`](Self::data_dir), which that needs, and else [`Storage::Memory`].
    pub fn with_storage(mut self, storage: Storage) -> Self {
        self.config.storage = Some(storage);
        self
    }

    /// Keeps the node unready while this group or collection is empty, and lets its commands, queries
    /// and readers wait for its [restore](crate::groups::Group::restore). It has no effect on one that has a state.
    pub fn await_restore(mut self, group: impl Into<String>) -> Self {
        self.config.awaited_restores.push(group.into());
        self
    }

    /// Applies [`join_only`](crate::groups::GroupBuilder::join_only) to all groups and collections of the
    /// node, except those that [await a restore](Self::await_restore).
    pub fn join_only(mut self) -> Self {
        self.config.joins_only = true;
        self
    }

    /// Names the program's build, in 1 to 128 bytes without control characters. Default: a hash of
    /// the executable, which does not cover shared libraries.
    ///
    /// Members of a group rely on equal builds to compute equal results. So programs may share an id
    /// only if their commands behave alike, and it must change whenever a command does; see
    /// [upgrading](crate::guide::upgrading).
    ///
    /// If the linker has noted a GNU build id in the executable, the default derives from that.
    pub fn with_build_id(mut self, id: impl Into<String>) -> Self {
        self.config.build_id = Some(id.into());
        self
    }

    /// Admits only peers with a ticket that passes this validator. With several validators, a peer
    /// must pass all. Other peers are refused when they connect, or disconnected when their tickets
    /// expire or are removed, and their announcements are ignored. All nodes of a network should
    /// have the same requirements.
    ///
    /// A node that has to show a ticket starts with it: see
    /// [`with_tickets`](crate::discovery::ConfigBuilder::with_tickets).
    pub fn require_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.config.ticket_validators.push(tickets::required(validator));
        self
    }

    /// Sets the program's [roles](crate::guide::roles). The node gets a tag for each that it runs, and
    /// reports all to the tools.
    ///
    /// A program has at most 64 roles, each with a name of up to 48 bytes.
    pub fn with_roles(mut self, roles: super::Roles) -> Self {
        self.config.roles = roles;
        self
    }

    /// Sets the configuration of peer discovery.
    pub fn with_discovery(mut self, discovery: discovery::ConfigBuilder) -> Self {
        self.config.discovery = discovery;
        self
    }

    /// Sets the defaults for functions, which individual builders can override.
    pub fn with_functions(mut self, functions: functions::ConfigBuilder) -> Self {
        self.config.functions = functions;
        self
    }

    /// Sets the defaults for streams, which individual builders can override.
    pub fn with_streams(mut self, streams: streams::ConfigBuilder) -> Self {
        self.config.streams = streams;
        self
    }

    /// Sets the configuration of groups.
    pub fn with_groups(mut self, groups: groups::ConfigBuilder) -> Self {
        self.config.groups = groups;
        self
    }

    /// Sets the timeouts and limits of connections. [`build`](Self::build) refuses invalid ones.
    pub fn with_transport(mut self, transport: transport::Config) -> Self {
        self.config.transport = transport;
        self
    }

    /// Sets whether streams, replication and the requests of a group's clients travel by TLS over TCP,
    /// which takes less CPU time than QUIC. Default: false.
    ///
    /// The node then also listens on TCP, on the numbers of its UDP ports. It keeps to QUIC with a peer
    /// that lacks the setting, that is reached through a relay, or whose TCP port does not respond.
    ///
    /// A connection gets in only with a peer's key, and a token that the peer has received after its
    /// admission. While any node uses TCP, `mosaik peers` has the column `CARRIER`, and its JSON lists
    /// each node's `tcp_peers`. A lane opens at its first use, so a node that has had no such traffic
    /// shows QUIC.
    ///
    /// # When the port fails
    /// The lanes move to QUIC, and the node that has dialled logs a warning and counts
    /// `mosaik.network.tcp.fallbacks`. Traffic pauses for less than a second, plus up to ten round
    /// trips. No item, command or call is lost, though one with a shorter timeout fails as after any
    /// delay. A stopping node waits for the move too; one that serves functions always waits the whole
    /// second.
    ///
    /// A lane whose port fails when it opens uses QUIC until the connection of the two nodes ends, as
    /// at a restart. After a later failure, even a brief one, the lane goes on inside one stream of
    /// QUIC. It tries TCP again after 2 s, and then at pauses that double up to 5 minutes.
    pub fn with_tcp_lanes(mut self, is_used: bool) -> Self {
        self.config.tcp_lanes = is_used;
        self
    }

    /// Sets whether admitted peers may [inspect](crate::inspect) this node. Default: true.
    ///
    /// They then learn the names of its streams, functions, groups and collections. A collection's
    /// name is all that is needed to open it, unless it requires a ticket.
    ///
    /// The tools count a node without inspection as ready for the roles in its tags.
    pub fn with_inspection(mut self, is_allowed: bool) -> Self {
        self.config.inspection = is_allowed;
        self
    }

    /// Sets the longest time that [draining](Network::drain) and [leaving](Network::shutdown) take
    /// together. Draining gets two thirds of it at most. Default 9 s, which fits `docker stop`.
    pub fn with_shutdown_timeout(mut self, limit: Duration) -> Self {
        self.config.shutdown_timeout = limit;
        self
    }

    /// Makes a [drain](Network::drain) begin with this time, in which the node is unready and works as
    /// before, so that load balancers stop sending it requests. It adds to the shutdown timeout. Default 0.
    pub fn with_shutdown_delay(mut self, delay: Duration) -> Self {
        self.config.shutdown_delay = delay;
        self
    }

    /// Serves metrics for Prometheus at this address, by HTTP: `/metrics`, and beside it `/healthz`
    /// and `/readyz`. Default: nowhere.
    ///
    /// Networks of one process that are given the same address share it, and `/metrics` shows all
    /// networks of the process. Port 0 means a random one, see [`Network::prometheus_addr`]. There
    /// is no authentication: choose an address that only trusted clients can reach.
    ///
    /// ```
    /// # fn example() -> Result<(), std::net::AddrParseError> {
    /// # use mosaik::Network;
    /// let builder = Network::builder("my-app").with_prometheus_addr("127.0.0.1:9000".parse()?);
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "prometheus")]
    pub fn with_prometheus_addr(mut self, address: SocketAddr) -> Self {
        self.config.prometheus_addr = Some(address);
        self
    }

    /// Returns the configuration set so far.
    #[must_use]
    pub fn config(&self) -> &NetworkConfig {
        &self.config
    }

    /// Not for applications: runs no metrics sampler, so that benches can measure its cost.
    #[doc(hidden)]
    pub fn without_sampler(mut self) -> Self {
        self.is_unsampled = true;
        self
    }

    /// Puts the node on a simulated network.
    pub(crate) fn simulated(self, net: &SimNet, date: Clock) -> Self {
        self.at(SimulatedNode::new(net, date))
    }

    /// Gives a simulated node a simulated disk, in place of its data directory.
    pub(crate) fn with_simulated_disk(mut self) -> Self {
        self.sim = self.sim.map(SimulatedNode::with_disk);
        self
    }

    /// Sets the node's simulation state.
    pub(super) fn at(mut self, node: SimulatedNode) -> Self {
        self.sim = Some(node);
        self
    }

    /// Adds bootstrap peers.
    pub(super) fn with_bootstrap_peers(mut self, others: Vec<PeerId>) -> Self {
        self.config.discovery = self.config.discovery.with_bootstrap(others);
        self
    }

    /// Starts the node.
    ///
    /// Returns when its socket is bound and others can reach it, in a few milliseconds and without
    /// any internet; relays, address services and other nodes join in when they can.
    ///
    /// # Errors
    /// See [`Error`]: nothing was started then.
    pub async fn build(self) -> Result<Network, Error> {
        start(self).await
    }
}
