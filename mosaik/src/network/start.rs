//! Starts a node: checks its configuration, binds its socket and starts each subsystem.

use std::{collections::BTreeMap, net::SocketAddr, path::Path, sync::Arc};

use iroh::SecretKey;

use super::{
    Network, NetworkBuilder,
    access::{self, NetworkAccess},
    admission::{NetworkAdmission, TicketGate, watch_gate},
    build_id,
    config::NetworkConfig,
    error::{Error, GUARD_ADVICE},
    goodbye::{Goodbye, LeaveGuard},
    group_key::node_key,
    identity::{DataDir, refuse_links},
    local::LocalNode,
    rotations::RotationRecord,
    simulated::SimulatedNode,
    startup_log::{AddressSummary, DiscoveryMethods},
    zones::ZoneWatch,
};
#[cfg(feature = "prometheus")]
use crate::telemetry::Exporter;
use crate::{
    discovery::{self, Discovery, DiscoveryParts, SourceOptions},
    functions::{self, Functions, FunctionsParts},
    groups::{
        self, DirectoryLock, DiskStore, Encryption, GroupKey, Groups, GroupsParts, NamedSettings,
        Storage, StorageError,
    },
    id::NetworkId,
    inspect::{AttestationReport, InspectParts, Inspector},
    lifecycle::{Readiness, Shutdown},
    pipelines::Pipelines,
    shards::{HostCensus, Shards, ShardsParts},
    streams::{self, Streams, StreamsParts},
    system::{
        clock::{self, Clock},
        disk::Disk,
        memory::MemoryReport,
        random::Random,
        tasks::Tasks,
    },
    telemetry::{MemoryMeter, Meters, Sampler},
    tickets::Zones,
    transport::{EndpointOptions, Internet, Keyring, Transport, TransportSetup},
    util::sync::Mutex,
};

/// Starts the node that `builder` describes; see [`NetworkBuilder::build`].
pub(super) async fn start(builder: NetworkBuilder) -> Result<Network, Error> {
    let restart = builder.sim.is_some().then(|| NetworkBuilder { sim: None, ..builder.clone() });
    let NetworkBuilder { mut config, name, secret, sim, is_unsampled, is_managed, .. } =
        builder.clone();
    let name = name.unwrap_or_default();
    let access = NetworkAccess::of(&config, secret.as_deref())?;
    let is_confined = access == NetworkAccess::Unguarded && sim.is_none();
    let sim = sim.map(SimulatedNode::for_start);

    // Check the settings before anything is locked or bound.
    let (network_id, keyring) = network_id_and_keyring(&config, secret.as_deref())?;
    check_advertised(&config)?;
    let mut discovery_config = discovery_config(&config, sim.is_some())?;
    if is_confined {
        access::confine(&mut config, &mut discovery_config)?;
        config.data_dir.as_deref().map_or(Ok(()), access::refuse_remembered_peers)?;
    }
    let group_key = node_key(&config, secret.as_deref());
    let settings = SubsystemSettings::resolve(&config, group_key, sim.is_some()).await?;

    // Lock the data directory, and read what earlier runs have left in it.
    let encryption = builder.encryption().await?;
    let data_dir = open_data_dir(&config, &encryption, sim.as_ref()).await?;
    let rotations = match &data_dir {
        Some(dir) => Some(RotationRecord::open(dir.path(), &keyring, &settings.group_keyrings)?),
        None => None,
    };
    let node = NodeContext::new(config, encryption, network_id, data_dir.as_deref(), sim.as_ref())?;
    let store = node.open_store(data_dir.as_ref(), sim.as_ref()).await?;

    // Bind the sockets. The start of discovery is the last step that can fail.
    #[cfg(feature = "prometheus")]
    let exporter = exporter(&node.config, &network_id, &node.readiness)?;
    let (sampler, telemetry) = Sampler::new(&network_id);
    let transport = node.bind_transport(keyring, data_dir.as_deref(), sim.as_ref()).await?;
    let ways = DiscoveryMethods::of(&node.config, &discovery_config);
    let discovery = node.start_discovery(&name, discovery_config, &transport).await?;

    // Start all that serves peers, before the first connection is accepted.
    let admission = Arc::new(NetworkAdmission::new(discovery.hello()));
    transport.set_admission(admission.clone());
    #[cfg(feature = "tee")]
    let tee = node.tee(&discovery, builder.policies, store.clone());
    let census = host_census(&node.config, sim.as_ref(), builder.is_in_local_cluster);
    let subsystems =
        node.start_subsystems(settings, store, census, telemetry, &transport, &discovery);
    if !node.config.ticket_validators.is_empty() {
        watch_gate(&node.tasks, &discovery, &transport);
    }
    if let Some(rotations) = rotations {
        node.tasks.spawn("network.rotations", rotations.keep(node.tasks.clone()));
    }

    // Accept connections, and look for peers.
    transport.listen();
    let sources = SourceOptions {
        data_dir: data_dir.as_deref().map(DataDir::path),
        // The bootstrap peers of a simulated restart stand for discovery on a LAN.
        awaits_bootstrap: !sim.as_ref().is_some_and(SimulatedNode::is_restart),
        awaits_dht: ways.by_dht,
    };
    discovery.start_sources(sources, &node.random);

    // Spawn the tasks that shut the node down and report its metrics.
    let mut goodbye = node.goodbye(&subsystems, &transport, &discovery, data_dir);
    let leave = LeaveGuard::new(&mut goodbye, !is_managed && sim.is_none());
    node.tasks.spawn_uncancelled("network.goodbye", goodbye.run(ways.may_take_seconds()));
    if sim.is_none() && !is_unsampled {
        node.spawn_sampler(sampler, &transport, &discovery, &subsystems.zones);
    }
    #[cfg(feature = "prometheus")]
    let prometheus_addr = exporter.map(|exporter| exporter.serve(&node.tasks));

    // A simulated node restarts with the same settings and key.
    let restart = restart.map(|builder| builder.with_secret_key(node.secret_key.clone()));
    let sim = sim.zip(restart).map(|(sim, builder)| sim.built_by(builder));

    let local = LocalNode::new(network_id, node.secret_key, transport);
    log_start(&local, &name, &ways, access, is_confined);
    Ok(Network {
        leave_guard: Arc::new(leave),
        group_key,
        #[cfg(feature = "tee")]
        tee,
        name,
        zones: subsystems.zones,
        local,
        discovery,
        streams: subsystems.streams,
        functions: subsystems.functions,
        groups: subsystems.groups,
        pipelines: subsystems.pipelines,
        shards: subsystems.shards,
        inspector: subsystems.inspector,
        admission,
        tasks: node.tasks,
        leaving: node.leaving,
        shutdown: node.shutdown,
        sim,
        #[cfg(feature = "prometheus")]
        prometheus_addr,
    })
}

/// Derives the network's id from its name and secret, and the keys that admit peers to it.
fn network_id_and_keyring(
    config: &NetworkConfig,
    secret: Option<&[u8]>,
) -> Result<(NetworkId, Keyring), Error> {
    let name = config.network_id.ok_or(Error::MissingNetworkId)?;
    let network_id = secret.map_or(name, |secret| name.derive(secret));

    let original =
        NetworkId::from_hex_or_hash(&String::from_utf8_lossy(secret.unwrap_or_default()));
    let keyring = Keyring::new(config.rotated_secrets).bound_to(original);
    Ok((network_id, keyring))
}

/// Refuses an advertised address that no peer could dial.
fn check_advertised(config: &NetworkConfig) -> Result<(), Error> {
    let is_nowhere = |address: &&SocketAddr| address.ip().is_unspecified() || address.port() == 0;
    match config.advertise.iter().find(is_nowhere) {
        Some(&address) => Err(Error::Advertised { address }),
        None => Ok(()),
    }
}

/// Builds discovery's configuration, without the sources that an offline or simulated node lacks.
fn discovery_config(
    config: &NetworkConfig,
    is_simulated: bool,
) -> Result<discovery::Config, Error> {
    let mut discovery = config.discovery.clone().with_tags(config.roles.tags()).build()?;
    if is_simulated {
        isolate_from_machine(&mut discovery);
    }
    discovery.no_dht_bootstrap |= config.offline;
    Ok(discovery)
}

/// The checked settings of the subsystems above discovery.
struct SubsystemSettings {
    streams: streams::Config,
    functions: functions::Config,
    groups: groups::Config,
    build_id: Arc<str>,
    /// The rotated keys of groups and collections, by their names.
    group_keyrings: BTreeMap<String, Keyring>,
    group_key: GroupKey,
}

impl SubsystemSettings {
    /// Builds these settings, and checks those of the transport too.
    async fn resolve(
        config: &NetworkConfig,
        group_key: GroupKey,
        is_simulated: bool,
    ) -> Result<Self, Error> {
        let streams = config.streams.clone().build()?;
        let functions = config.functions.clone().build()?;
        let groups = config.groups.clone().build()?;
        config.transport.check()?;

        let build_id = build_id::resolve(config.build_id.as_deref(), is_simulated).await?;
        let group_keyrings = config
            .rotated_keys
            .iter()
            .map(|(name, keys)| (name.clone(), Keyring::new(Some(*keys))))
            .collect();
        Ok(Self { streams, functions, groups, build_id, group_keyrings, group_key })
    }
}

/// Locks the data directory, if the node has one. A simulated disk takes its place.
async fn open_data_dir(
    config: &NetworkConfig,
    encryption: &Encryption,
    sim: Option<&SimulatedNode>,
) -> Result<Option<Arc<DataDir>>, Error> {
    if sim.and_then(SimulatedNode::disk).is_some() {
        return Ok(None);
    }

    match &config.data_dir {
        Some(path) => {
            if encryption.is_confidential {
                refuse_links(path)?;
            }
            Ok(Some(Arc::new(DataDir::open_when_free(path).await?)))
        }
        None if config.storage == Some(Storage::Disk) => Err(StorageError::NoDataDir.into()),
        None => Ok(None),
    }
}

/// Returns what knows all hosts of the node's sharded services, if anything does and the node may found.
fn host_census(
    config: &NetworkConfig,
    sim: Option<&SimulatedNode>,
    is_in_local_cluster: bool,
) -> Option<HostCensus> {
    let own = config.roles.declared().iter().find(|role| role.is_own && is_in_local_cluster);
    let census = match sim {
        Some(sim) => HostCensus::Simulation(sim.net().clone()),
        None => HostCensus::LocalCluster(own?.wanted.into()),
    };
    (!config.joins_only).then_some(census)
}

/// The values that all layers of a starting node share. Its methods are the steps of [`start`].
struct NodeContext {
    config: NetworkConfig,
    encryption: Encryption,
    attestation: Arc<Mutex<AttestationReport>>,
    #[cfg(feature = "tee")]
    endorsements: crate::tickets::tee::NodeEndorsements,
    network_id: NetworkId,
    secret_key: SecretKey,
    random: Random,
    clock: Clock,
    /// Reads the memory of the process. A simulated node has none of its own.
    memory: fn() -> Option<MemoryReport>,
    /// All of the node's tasks.
    tasks: Tasks,
    /// Cancelled to begin a graceful shutdown.
    leaving: Tasks,
    readiness: Readiness,
    shutdown: Shutdown,
}

/// The running subsystems above discovery.
struct Subsystems {
    /// Their tasks, which a shutdown cancels before those of discovery and the transport.
    tasks: Tasks,
    zones: Zones,
    streams: Streams,
    functions: Functions,
    groups: Groups,
    pipelines: Pipelines,
    shards: Shards,
    inspector: Inspector,
}

impl NodeContext {
    /// Reads or generates the node's key. A simulated node gets its randomness and its clock from the
    /// simulation.
    fn new(
        config: NetworkConfig,
        encryption: Encryption,
        network_id: NetworkId,
        data_dir: Option<&DataDir>,
        sim: Option<&SimulatedNode>,
    ) -> Result<Self, Error> {
        let keys = sim.map_or_else(Random::from_system, |sim| sim.net().keys().clone());
        let secret_key = secret_key(&config, &encryption, data_dir, &keys)?;
        let random = match sim {
            Some(sim) => sim.net().node_random(secret_key.public()),
            None => keys,
        };
        let clock = sim.map_or_else(Clock::system, SimulatedNode::clock);

        if let Some(bytes) = config.memory_limit {
            crate::system::memory::state_limit(bytes);
        }

        let tasks = Tasks::of_node(&network_id, &secret_key.public());
        let leaving = Tasks::new();
        let readiness = Readiness::starting();
        let shutdown = Shutdown::new(config.shutdown_timeout, config.shutdown_delay, &readiness);

        let is_confidential = encryption.is_confidential;
        let storage_key = encryption.cipher().map(|cipher| cipher.fingerprint);
        let attestation = AttestationReport { is_confidential, storage_key, ..Default::default() };

        Ok(Self {
            config,
            encryption,
            attestation: Arc::new(Mutex::new(attestation)),
            #[cfg(feature = "tee")]
            endorsements: Default::default(),
            network_id,
            secret_key,
            random,
            memory: if sim.is_some() { || None } else { MemoryReport::of_process },
            clock,
            tasks,
            leaving,
            readiness,
            shutdown,
        })
    }

    /// Opens the store of groups on the simulated disk or in the data directory, if there is either.
    async fn open_store(
        &self,
        data_dir: Option<&Arc<DataDir>>,
        sim: Option<&SimulatedNode>,
    ) -> Result<Option<DiskStore>, Error> {
        let simulated_disk = sim.and_then(SimulatedNode::disk).cloned();
        let (disk, path, lock): (Disk, &Path, Arc<DirectoryLock>) = match (simulated_disk, data_dir)
        {
            (Some(disk), _) => (Disk::Simulated(disk), Path::new("/data"), Arc::new(())),
            (None, Some(data_dir)) if self.encryption.is_confidential => {
                (Disk::RealWithoutLinks, data_dir.path(), data_dir.clone())
            }
            (None, Some(data_dir)) => (Disk::Real, data_dir.path(), data_dir.clone()),
            (None, None) => return Ok(None),
        };

        let owner = self.secret_key.public();
        let encryption = self.encryption.clone();
        let store = DiskStore::open(
            disk,
            path,
            lock,
            owner,
            encryption,
            self.random.clone(),
            self.tasks.clone(),
        );
        Ok(Some(store.await?))
    }

    /// Records the start time of this run and binds the node's sockets, which accept nothing yet.
    async fn bind_transport(
        &self,
        keyring: Keyring,
        data_dir: Option<&DataDir>,
        sim: Option<&SimulatedNode>,
    ) -> Result<Transport, Error> {
        let now = clock::micros(self.clock.now());
        let start = match data_dir {
            Some(data_dir) => data_dir.start(now)?,
            None => now,
        };

        let setup = TransportSetup {
            network: self.network_id,
            keyring,
            secret_key: self.secret_key.clone(),
            start,
            config: self.config.transport.clone(),
            clock: self.clock.clone(),
            random: self.random.clone(),
            tasks: self.tasks.clone(),
        };
        match sim {
            Some(sim) => Ok(Transport::simulated(setup, sim.net())),
            None => Ok(Transport::bind(setup, options(&self.config, &self.secret_key)).await?),
        }
    }

    /// Starts discovery. If that fails, it closes the transport and cancels the node's tasks.
    async fn start_discovery(
        &self,
        network_name: &Arc<str>,
        config: discovery::Config,
        transport: &Transport,
    ) -> Result<Discovery, Error> {
        let started = discovery::start(DiscoveryParts {
            network_id: self.network_id,
            network_name: network_name.clone(),
            secret_key: self.secret_key.clone(),
            transport: transport.clone(),
            clock: self.clock.clone(),
            random: self.random.clone(),
            tasks: self.tasks.clone(),
            config,
            gate: TicketGate::of(&self.config.ticket_validators),
        });

        if started.is_err() {
            transport.close().await;
            self.tasks.cancel();
        }
        Ok(started?)
    }

    #[cfg(feature = "tee")]
    fn tee(
        &self,
        discovery: &Discovery,
        given: Vec<crate::tickets::PolicyDocument>,
        store: Option<DiskStore>,
    ) -> super::tee::Tee {
        let epochs = self.encryption.epochs.clone();
        let has_lasting_key = self.config.secret_key.is_some() || self.config.data_dir.is_some();
        super::tee::Tee::new(super::tee::TeeParts {
            discovery: discovery.clone(),
            tasks: self.tasks.clone(),
            endorsements: self.endorsements.clone(),
            policies: super::policies::Policies { given, store, epochs, running: Mutex::default() },
            report: self.attestation.clone(),
            is_key_exposed: has_lasting_key && !self.encryption.is_confidential,
        })
    }

    /// Starts streams, functions, groups and the inspector.
    fn start_subsystems(
        &self,
        settings: SubsystemSettings,
        store: Option<DiskStore>,
        census: Option<HostCensus>,
        telemetry: Meters,
        transport: &Transport,
        discovery: &Discovery,
    ) -> Subsystems {
        let tasks = self.tasks.child();
        let zones = Zones::default();

        let streams = Streams::start(StreamsParts {
            transport: transport.clone(),
            discovery: discovery.clone(),
            tasks: tasks.clone(),
            random: self.random.clone(),
            config: settings.streams,
            shutdown: self.shutdown.clone(),
            local: self.secret_key.public(),
            network_id: self.network_id,
            telemetry: telemetry.clone(),
            zones: zones.clone(),
        });

        let functions = Functions::start(FunctionsParts {
            transport: transport.clone(),
            discovery: discovery.clone(),
            tasks: tasks.clone(),
            random: self.random.clone(),
            config: settings.functions,
            shutdown: self.shutdown.clone(),
            telemetry: telemetry.clone(),
            zones: zones.clone(),
        });

        let pipelines =
            Pipelines::new(&tasks, self.random.clone(), self.shutdown.clone(), telemetry.clone());

        let default_storage = if store.is_some() { Storage::Disk } else { Storage::Memory };
        let restores = &self.config.awaited_restores;
        let groups = Groups::start(GroupsParts {
            transport: transport.clone(),
            discovery: discovery.clone(),
            tasks: tasks.clone(),
            functions: functions.clone(),
            clock: self.clock.clone(),
            random: self.random.clone(),
            config: settings.groups,
            named: NamedSettings::new(settings.group_keyrings, restores, &self.readiness),
            build: settings.build_id.clone(),
            roles: self.config.roles.clone(),
            storage: self.config.storage.unwrap_or(default_storage),
            joins_only: self.config.joins_only,
            group_key: settings.group_key,
            store,
            encryption: self.encryption.clone(),
            local: self.secret_key.public(),
            network_id: self.network_id,
            telemetry: telemetry.clone(),
            zones: zones.clone(),
            readiness: self.readiness.clone(),
            shutdown: self.shutdown.clone(),
        });

        let shards = Shards::new(ShardsParts {
            groups: groups.clone(),
            functions: functions.clone(),
            discovery: discovery.clone(),
            tasks: tasks.clone(),
            random: self.random.clone(),
            shutdown: self.shutdown.clone(),
            telemetry,
            local: self.secret_key.public(),
            build: settings.build_id,
            census,
        });

        let inspector = Inspector::start(InspectParts {
            transport: transport.clone(),
            discovery: discovery.clone(),
            streams: streams.clone(),
            functions: functions.clone(),
            groups: groups.clone(),
            pipelines: pipelines.clone(),
            shards: shards.clone(),
            tasks: tasks.clone(),
            attestation: self.attestation.clone(),
            #[cfg(feature = "tee")]
            endorsements: self.endorsements.clone(),
            memory: self.memory,
            is_open: self.config.inspection,
        });

        let watch = ZoneWatch {
            zones: zones.clone(),
            discovery: discovery.clone(),
            inspector: inspector.clone(),
            readiness: self.readiness.clone(),
        };
        tasks.spawn("network.zones", watch.run());

        Subsystems { tasks, zones, streams, functions, groups, pipelines, shards, inspector }
    }

    /// Collects all that the node's shutdown acts on.
    fn goodbye(
        &self,
        subsystems: &Subsystems,
        transport: &Transport,
        discovery: &Discovery,
        data_dir: Option<Arc<DataDir>>,
    ) -> Goodbye {
        Goodbye {
            tasks: self.tasks.clone(),
            upper_tasks: subsystems.tasks.clone(),
            leaving: self.leaving.token().clone(),
            shutdown: self.shutdown.clone(),
            functions: subsystems.functions.clone(),
            groups: subsystems.groups.clone(),
            pipelines: subsystems.pipelines.clone(),
            inspector: subsystems.inspector.clone(),
            streams: subsystems.streams.clone(),
            discovery: discovery.clone(),
            transport: transport.clone(),
            data_dir,
            end_signal: None,
        }
    }

    /// Runs the metrics sampler, with the sources that last as long as the node.
    fn spawn_sampler(
        &self,
        mut sampler: Sampler,
        transport: &Transport,
        discovery: &Discovery,
        zones: &Zones,
    ) {
        sampler.add(transport.meter());
        sampler.add(discovery.meter());
        sampler.add(zones.meter());
        sampler.add(Arc::new(MemoryMeter::default()));
        sampler.add(Arc::new(self.readiness.clone()));
        self.tasks.spawn("telemetry.sampler", sampler.run());
    }
}

/// Logs where the node listens and how it finds peers, and whether anyone could join its network.
fn log_start(
    local: &LocalNode,
    network_name: &str,
    ways: &DiscoveryMethods,
    access: NetworkAccess,
    is_confined: bool,
) {
    tracing::info!(
        "node {} is up in \"{network_name}\" ({}, fingerprint {}), {}; others are found \
         {ways}",
        local.id().fmt_short(),
        access.summary(),
        local.network_id().fmt_short(),
        AddressSummary(&local.addr()),
    );

    if is_confined {
        tracing::info!(
            "the node stays on this machine, since a name is no secret. To reach others, {GUARD_ADVICE}"
        );
    } else if ways.by_public_dht && !access.is_guarded() {
        tracing::info!(
            "anyone who guesses the name \"{network_name}\" can join from anywhere: give the \
             network a secret, or turn the DHT off"
        );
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
fn isolate_from_machine(discovery: &mut discovery::Config) {
    discovery.local = false;
    discovery.mdns = false;
    discovery.no_dht_bootstrap = true;
    discovery.bootstrap_hosts.clear();
    discovery.bootstrap_names.clear();
}

fn secret_key(
    config: &NetworkConfig,
    encryption: &Encryption,
    data_dir: Option<&DataDir>,
    random: &Random,
) -> Result<SecretKey, Error> {
    let generate = || SecretKey::from_bytes(&random.bytes());
    match (&config.secret_key, data_dir) {
        (Some(key), _) => Ok(key.clone()),
        (None, Some(data_dir)) => data_dir.key(encryption, generate),
        (None, None) => Ok(generate()),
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
            tls_roots: config.tls_roots.clone(),
        }
    };
    EndpointOptions {
        secret_key: secret_key.clone(),
        bind: config.addresses.clone(),
        advertise: config.advertise.clone(),
        internet,
        tcp_lanes: config.tcp_lanes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::sim::{SimConfig, SimNet};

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
        isolate_from_machine(&mut config);
        assert_eq!(config.bootstrap_peers_ids(), [id(2)]);
    }
}
