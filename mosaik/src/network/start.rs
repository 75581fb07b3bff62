//! Starts a node: checks its configuration, binds its socket and starts each subsystem.

use std::{net::SocketAddr, path::Path, sync::Arc};

use futures::future::OptionFuture;
use iroh::SecretKey;

use super::{
    Network, NetworkBuilder,
    admission::{NetworkAdmission, TicketGate, watch_gate},
    build_id,
    config::NetworkConfig,
    error::Error,
    goodbye::Goodbye,
    identity::DataDir,
    local::LocalNode,
    rotations::RotationRecord,
    simulated::SimulatedNode,
    startup_log::{AddressSummary, DiscoveryMethods},
};
#[cfg(feature = "prometheus")]
use crate::telemetry::Exporter;
use crate::{
    discovery::{self, DiscoveryParts, SourceOptions},
    functions::{Functions, FunctionsParts},
    groups::{DirectoryLock, DiskStore, Groups, GroupsParts, NamedSettings, Storage, StorageError},
    id::NetworkId,
    inspect::{InspectParts, Inspector},
    lifecycle::{Readiness, Shutdown},
    streams::{Streams, StreamsParts},
    system::{clock::Clock, disk::Disk, random::Random, tasks::Tasks},
    telemetry::Sampler,
    tickets::Zones,
    transport::{EndpointOptions, Internet, Keyring, Transport, TransportSetup},
};

/// Starts the node that `builder` describes; see [`NetworkBuilder::build`].
pub(super) async fn start(builder: NetworkBuilder) -> Result<Network, Error> {
    let again = builder.sim.is_some().then(|| NetworkBuilder { sim: None, ..builder.clone() });
    let NetworkBuilder { config, name: network_name, secret, sim, is_unsampled } = builder;
    let network_name = network_name.unwrap_or_default();
    let is_secret = secret.as_ref().is_some_and(|secret| !secret.is_empty());
    if secret.is_some() && !is_secret {
        tracing::warn!("the network's secret is empty, and keeps nobody out: give it a value");
    }
    let sim = sim.map(SimulatedNode::for_start);
    let name = config.network_id.ok_or(Error::MissingNetworkId)?;
    let original = NetworkId::from_hex_or_hash(&String::from_utf8_lossy(
        secret.as_deref().unwrap_or_default(),
    ));
    let network_id = secret.map_or(name, |secret| name.derive(secret));
    let is_nowhere = |address: &&SocketAddr| address.ip().is_unspecified() || address.port() == 0;
    if let Some(&address) = config.advertise.iter().find(is_nowhere) {
        return Err(Error::Advertised { address });
    }
    let mut discovery_config = config.discovery.clone().build()?;
    if sim.is_some() {
        isolate_from_machine(&mut discovery_config);
    }
    discovery_config.no_dht_bootstrap |= config.offline;
    let streams_config = config.streams.clone().build()?;
    let functions_config = config.functions.clone().build()?;
    let groups_config = config.groups.clone().build()?;
    config.transport.check()?;
    let build = build_id::resolve(config.build_id.as_deref(), sim.is_some()).await?;
    let simulated_disk = sim.as_ref().and_then(SimulatedNode::disk).cloned();
    let data_dir = match &config.data_dir {
        _ if simulated_disk.is_some() => None,
        Some(path) => Some(Arc::new(DataDir::open_when_free(path).await?)),
        None if config.storage == Storage::Disk => return Err(StorageError::NoDataDir.into()),
        None => None,
    };
    let keyring = Keyring::new(config.rotated_secrets).bound_to(original);
    let group_keyrings = config
        .rotated_keys
        .iter()
        .map(|(name, keys)| (name.clone(), Keyring::new(Some(*keys))))
        .collect();
    let rotations = data_dir
        .as_ref()
        .map(|it| RotationRecord::open(it.path(), &keyring, &group_keyrings))
        .transpose()?;
    let keys = sim.as_ref().map_or_else(Random::from_system, |sim| sim.net().keys().clone());
    let secret_key = secret_key(&config, data_dir.as_deref(), &keys)?;
    let random = match &sim {
        Some(sim) => sim.net().node_random(secret_key.public()),
        None => keys,
    };
    let clock = sim.as_ref().map_or_else(Clock::system, SimulatedNode::clock);
    let tasks = Tasks::of_node(&network_id, &secret_key.public());
    let leaving = Tasks::new();
    let place: Option<(Disk, &Path, Arc<DirectoryLock>)> = match (simulated_disk, &data_dir) {
        (Some(disk), _) => Some((Disk::Simulated(disk), Path::new("/data"), Arc::new(()))),
        (None, Some(data_dir)) => Some((Disk::Real, data_dir.path(), data_dir.clone())),
        (None, None) => None,
    };
    let store = place.map(|(disk, path, lock)| {
        DiskStore::open(disk, path, lock, secret_key.public(), random.clone(), tasks.clone())
    });
    let store = OptionFuture::from(store).await.transpose()?;
    let readiness = Readiness::starting();
    let shutdown = Shutdown::new(config.shutdown_timeout, config.shutdown_delay, &readiness);
    #[cfg(feature = "prometheus")]
    let exporter = exporter(&config, &network_id, &readiness)?;
    let (mut sampler, telemetry) = Sampler::new(&network_id);
    let now = u64::try_from(clock.now().timestamp_micros()).unwrap_or(0);
    let parts = TransportSetup {
        network: network_id,
        keyring,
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
    let discovery = discovery::start(DiscoveryParts {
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
        shutdown: shutdown.clone(),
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
        functions: functions.clone(),
        clock,
        random: random.clone(),
        config: groups_config,
        named: NamedSettings::new(group_keyrings, &config.awaited_restores, &readiness),
        build,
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
    if let Some(rotations) = rotations {
        tasks.spawn("network.rotations", rotations.keep(tasks.clone()));
    }
    transport.listen();
    let is_private = is_secret || config.rotated_secrets.is_some();
    let sources = SourceOptions {
        data_dir: data_dir.as_deref().map(DataDir::path),
        // The bootstrap peers of a simulated restart stand for discovery on a LAN.
        awaits_bootstrap: !sim.as_ref().is_some_and(SimulatedNode::is_restart),
        // The public DHT is on by default, and must not slow a first try without any setting.
        awaits_dht: ways.by_dht && (is_private || !ways.by_public_dht),
    };
    discovery.start_sources(sources, &random);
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
    if ways.by_public_dht && !is_private {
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
    data_dir: Option<&DataDir>,
    random: &Random,
) -> Result<SecretKey, Error> {
    let generate = || SecretKey::from_bytes(&random.bytes());
    match (&config.secret_key, data_dir) {
        (Some(key), _) => Ok(key.clone()),
        (None, Some(data_dir)) => data_dir.key(generate),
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
