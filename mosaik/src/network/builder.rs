//! Building a node.

use std::{collections::BTreeSet, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures::future::OptionFuture;
use iroh::{RelayMode, SecretKey};

use super::{
    Network,
    admission::{NetworkAdmission, TicketGate, watch_gate},
    config::NetworkConfig,
    error::Error,
    goodbye::Goodbye,
    identity::DataDir,
    local::LocalNode,
    simulated::SimulatedNode,
    startup_log::{AddressSummary, DiscoveryMethods},
};
#[cfg(feature = "prometheus")]
use crate::telemetry::Exporter;
use crate::{
    discovery::{self, Discovery, DiscoveryParts},
    functions::{self, Functions, FunctionsParts},
    groups::{self, DiskStore, Groups, GroupsParts, Storage, StorageError},
    id::{NetworkId, PeerId},
    inspect::{InspectParts, Inspector},
    lifecycle::{Readiness, Shutdown},
    streams::{self, Streams, StreamsParts},
    system::{clock::Clock, random::Random, tasks::Tasks},
    telemetry::Sampler,
    tickets::{self, TicketValidator, Zones},
    transport::{
        self, AddressServer, AddressServices, EndpointOptions, Internet, Transport, TransportSetup,
        sim::SimNet,
    },
};

/// Configures and starts a [`Network`]. Each method states its default.
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct NetworkBuilder {
    config: NetworkConfig,
    /// The network's name in logs.
    name: Option<Arc<str>>,
    secret: Option<Vec<u8>>,
    sim: Option<SimulatedNode>,
    is_unsampled: bool,
}

impl NetworkBuilder {
    /// The network to take part in: a name, or an id. Must be set.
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

    /// Sets a secret that all nodes of the network share, so that the name alone admits no peer.
    ///
    /// The network's id becomes `blake3(id ‖ secret)`. Without a secret, anyone who guesses the
    /// name can join. Use at least 16 random bytes: anyone who knows the name can test guesses.
    pub fn secret(mut self, secret: impl AsRef<[u8]>) -> Self {
        self.secret = Some(secret.as_ref().to_vec());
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

    /// Sets the internet services to which this node publishes its relay, and at which it looks up
    /// the relay of every peer that it dials. Default: those of iroh, even with custom relays; none
    /// for a node without relays.
    ///
    /// Without them a peer behind a relay is found by discovery: by its ticket, or through any node
    /// that knows it.
    ///
    /// ```
    /// # fn example(relay: mosaik::iroh::RelayUrl) {
    /// use mosaik::{Network, iroh::RelayMode, network::AddressServices};
    ///
    /// let builder = Network::builder("my-app")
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
    /// # fn example() -> Result<(), mosaik::network::AddressServerError> {
    /// # use mosaik::Network;
    /// let server = "https://addresses.example.org/pkarr".parse()?;
    /// let builder = Network::builder("my-app").with_address_server(server);
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_address_server(mut self, server: AddressServer) -> Self {
        self.config.address_servers.push(server);
        self
    }

    /// Sets the listen addresses: one port for each IP address, or for a whole family (`0.0.0.0`,
    /// `[::]`). Default: all interfaces, a random port.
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
    /// its groups on disk. The directory is created if it is missing. Only one running node can use it
    /// at a time.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.config.data_dir = Some(crate::system::text::path(&path.into()));
        self
    }

    /// Sets the storage of all groups and collections that name none and are in no trust zone. Default:
    /// [`Storage::Memory`]. [`Storage::Disk`] needs a [`data_dir`](Self::data_dir).
    pub fn with_storage(mut self, storage: Storage) -> Self {
        self.config.storage = storage;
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

    /// Sets whether admitted peers may [inspect](crate::inspect) this node. Default: true.
    ///
    /// They then learn the names of its streams, functions, groups and collections. A collection's
    /// name is all that is needed to open it, unless it requires a ticket.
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

    /// Sets the node's simulation state.
    pub(super) fn at(mut self, place: SimulatedNode) -> Self {
        self.sim = Some(place);
        self
    }

    /// Adds bootstrap peers.
    pub(super) fn with_acquaintances(mut self, others: Vec<PeerId>) -> Self {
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
        let again = self.sim.is_some().then(|| Self { sim: None, ..self.clone() });
        let Self { config, name: network_name, secret, sim, is_unsampled } = self;
        let network_name = network_name.unwrap_or_default();
        let is_secret = secret.as_ref().is_some_and(|secret| !secret.is_empty());
        if secret.is_some() && !is_secret {
            tracing::warn!("the network's secret is empty, and keeps nobody out: give it a value");
        }
        let sim = sim.map(SimulatedNode::taken);
        let name = config.network_id.ok_or(Error::MissingNetworkId)?;
        let network_id = secret.map_or(name, |secret| name.derive(secret));
        let is_nowhere =
            |address: &&SocketAddr| address.ip().is_unspecified() || address.port() == 0;
        if let Some(&address) = config.advertise.iter().find(is_nowhere) {
            return Err(Error::Advertised { address });
        }
        let mut discovery_config = config.discovery.clone().build()?;
        if sim.is_some() {
            keep_to_the_simulation(&mut discovery_config);
        }
        discovery_config.no_dht_bootstrap |= config.offline;
        let streams_config = config.streams.clone().build()?;
        let functions_config = config.functions.clone().build()?;
        let groups_config = config.groups.clone().build()?;
        config.transport.check()?;
        let data_dir = match &config.data_dir {
            Some(path) => Some(Arc::new(DataDir::open_when_free(path).await?)),
            None if config.storage == Storage::Disk => return Err(StorageError::NoDataDir.into()),
            None => None,
        };
        let keys = sim.as_ref().map_or_else(Random::from_system, |sim| sim.net().keys().clone());
        let secret_key = secret_key(&config, data_dir.as_deref(), &keys)?;
        let random = match &sim {
            Some(sim) => sim.net().node_random(secret_key.public()),
            None => keys,
        };
        let clock = sim.as_ref().map_or_else(Clock::system, SimulatedNode::clock);
        let (tasks, leaving) = (Tasks::of_node(&network_id, &secret_key.public()), Tasks::new());
        let store = data_dir.as_ref().map(|data_dir| {
            DiskStore::open(
                data_dir.path(),
                data_dir.clone(),
                secret_key.public(),
                random.clone(),
                tasks.clone(),
            )
        });
        let store = OptionFuture::from(store).await.transpose()?;
        let readiness = Readiness::starting();
        let shutdown = Shutdown::new(config.shutdown_timeout, &readiness);
        #[cfg(feature = "prometheus")]
        let exporter = exporter(&config, &network_id, &readiness)?;
        let (mut sampler, telemetry) = Sampler::new(&network_id);
        let now = u64::try_from(clock.now().timestamp_micros()).unwrap_or(0);
        let parts = TransportSetup {
            network: network_id,
            secret_key: secret_key.clone(),
            start: data_dir.as_ref().map_or(Ok(now), |data_dir| data_dir.start(now))?,
            config: config.transport.clone(),
            clock: clock.clone(),
            random: random.clone(),
            tasks: tasks.clone(),
        };
        let transport = match &sim {
            Some(sim) => Transport::simulated(parts, sim.net()),
            None => Transport::bind(parts, options(&config, &secret_key)).await?,
        };
        let ways = DiscoveryMethods::of(&config, &discovery_config);
        let discovery = Discovery::start(DiscoveryParts {
            network_id,
            network_name: network_name.clone(),
            secret_key: secret_key.clone(),
            transport: transport.clone(),
            clock: clock.clone(),
            random: random.clone(),
            tasks: tasks.clone(),
            config: discovery_config,
            gate: TicketGate::of(&config.ticket_validators),
        });
        let discovery = match discovery {
            Ok(discovery) => discovery,
            Err(error) => {
                transport.close().await;
                tasks.cancel();
                return Err(error.into());
            }
        };
        let admission = Arc::new(NetworkAdmission::new(discovery.hello()));
        transport.set_admission(admission.clone());
        let upper_tasks = tasks.child();
        let zones = Zones::default();
        let streams = Streams::start(StreamsParts {
            transport: transport.clone(),
            discovery: discovery.clone(),
            tasks: upper_tasks.clone(),
            random: random.clone(),
            config: streams_config,
            local: secret_key.public(),
            network_id,
            telemetry: telemetry.clone(),
            zones: zones.clone(),
        });
        let functions = Functions::start(FunctionsParts {
            transport: transport.clone(),
            discovery: discovery.clone(),
            tasks: upper_tasks.clone(),
            random: random.clone(),
            config: functions_config,
            shutdown: shutdown.clone(),
            telemetry: telemetry.clone(),
            zones: zones.clone(),
        });
        let groups = Groups::start(GroupsParts {
            transport: transport.clone(),
            discovery: discovery.clone(),
            tasks: upper_tasks.clone(),
            clock,
            random: random.clone(),
            config: groups_config,
            storage: config.storage,
            store,
            local: secret_key.public(),
            network_id,
            telemetry,
            zones: zones.clone(),
            readiness: readiness.clone(),
            shutdown: shutdown.clone(),
        });
        let inspector = Inspector::start(InspectParts {
            transport: transport.clone(),
            discovery: discovery.clone(),
            streams: streams.clone(),
            functions: functions.clone(),
            groups: groups.clone(),
            tasks: upper_tasks.clone(),
            is_open: config.inspection,
        });
        if !config.ticket_validators.is_empty() {
            watch_gate(&tasks, &discovery, &transport);
        }
        transport.listen();
        discovery.look_for_peers(&random);
        let goodbye = Goodbye {
            tasks: tasks.clone(),
            upper_tasks,
            leaving: leaving.token().clone(),
            shutdown: shutdown.clone(),
            functions: functions.clone(),
            groups: groups.clone(),
            streams: streams.clone(),
            discovery: discovery.clone(),
            transport: transport.clone(),
            data_dir,
        };
        tasks.spawn_uncancelled("network.goodbye", goodbye.run(ways.may_take_seconds()));
        if sim.is_none() && !is_unsampled {
            sampler.add(transport.meter());
            sampler.add(discovery.meter());
            sampler.add(zones.meter());
            sampler.add(Arc::new(readiness));
            tasks.spawn("telemetry.sampler", sampler.run());
        }
        #[cfg(feature = "prometheus")]
        let prometheus_addr = exporter.map(|exporter| exporter.serve(&tasks));
        let again = again.map(|builder| builder.with_secret_key(secret_key.clone()));
        let sim = sim.zip(again).map(|(sim, builder)| sim.built_by(builder));
        let local = LocalNode::new(network_id, secret_key, transport);
        tracing::info!(
            "node {} is up in \"{network_name}\" ({}, fingerprint {}), {}; others are found \
             {ways}",
            local.id().fmt_short(),
            if is_secret { "with a secret" } else { "no secret" },
            network_id.fmt_short(),
            AddressSummary(&local.addr()),
        );
        if ways.by_public_dht && !is_secret {
            tracing::info!(
                "anyone who guesses the name \"{network_name}\" can join from anywhere: give the \
                 network a secret, or turn the DHT off"
            );
        }
        Ok(Network {
            #[cfg(feature = "tee")]
            tee: super::tee::Tee::new(discovery.clone(), tasks.clone()),
            name: network_name,
            zones,
            local,
            discovery,
            streams,
            functions,
            groups,
            inspector,
            admission,
            tasks,
            leaving,
            shutdown,
            sim,
            #[cfg(feature = "prometheus")]
            prometheus_addr,
        })
    }
}

/// Binds the metrics address, if one is configured.
#[cfg(feature = "prometheus")]
fn exporter(
    config: &NetworkConfig,
    network_id: &NetworkId,
    readiness: &Readiness,
) -> Result<Option<Exporter>, Error> {
    let open = |address| {
        Exporter::open(address, network_id, readiness.clone()).map_err(|error| {
            Error::Prometheus(format!("{address}: {error}; choose a free address"))
        })
    };
    config.prometheus_addr.map(open).transpose()
}

/// Isolates a simulated node from the machine: no local directory, multicast, DHT or DNS.
fn keep_to_the_simulation(discovery: &mut discovery::Config) {
    discovery.local = false;
    discovery.mdns = false;
    discovery.no_dht_bootstrap = true;
    discovery.bootstrap_hosts.clear();
}

fn secret_key(
    config: &NetworkConfig,
    data_dir: Option<&DataDir>,
    random: &Random,
) -> Result<SecretKey, Error> {
    let make = || SecretKey::from_bytes(&random.bytes());
    match (&config.secret_key, data_dir) {
        (Some(key), _) => Ok(key.clone()),
        (None, Some(data_dir)) => data_dir.key(make),
        (None, None) => Ok(make()),
    }
}

fn options(config: &NetworkConfig, secret_key: &SecretKey) -> EndpointOptions {
    let internet = if config.offline {
        Internet::Unused
    } else {
        Internet::Used {
            relays: config.relay_mode.clone(),
            address_services: config.address_services,
            address_servers: config.address_servers.clone(),
        }
    };
    EndpointOptions {
        secret_key: secret_key.clone(),
        bind: config.addresses.clone(),
        advertise: config.advertise.clone(),
        internet,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::sim::SimConfig;

    #[tokio::test(start_paused = true)]
    async fn a_simulated_node_leaves_the_machine_alone() {
        let base = tempfile::tempdir().unwrap();
        let directory = base.path().join("local");
        let id = |seed| SecretKey::from_bytes(&[seed; 32]).public();
        let host: discovery::Bootstrap = format!("{}@localhost:1", id(1)).parse().unwrap();
        let config = discovery::Config::builder()
            .with_local_directory(&directory)
            .with_bootstrap(host)
            .with_bootstrap(id(2));
        let net = SimNet::new(1, SimConfig::default());
        let _node = Network::builder("simulated")
            .with_discovery(config.clone())
            .simulated(&net, Clock::system())
            .build()
            .await
            .unwrap();
        assert!(!directory.exists());
        let mut config = config.build().unwrap();
        keep_to_the_simulation(&mut config);
        assert_eq!(config.bootstrap_peers_ids(), [id(2)]);
    }
}
