//! Resolves a program's settings. Flags override the environment, and both override the attribute.

mod confidential;
#[cfg(feature = "console")]
mod console;
mod env;
mod error;
mod folders;
mod networks;
mod roles;
#[cfg(test)]
mod tests;
mod unknown;

#[cfg(feature = "prometheus")]
use std::net::SocketAddr;
use std::{ffi::OsString, fmt, path::PathBuf, time::Duration};

use iroh::RelayMode;

use self::{
    env::{Env, or_else},
    networks::NetworkSettings,
};
pub(super) use self::{
    error::SettingsError,
    folders::{Folder, assign as assign_folders},
    unknown::unknown_variables,
};
use super::{
    flags::{ClusterMode, MosaikFlags},
    logging,
    parameters::NetworkCount,
    program::Program,
    relays,
    values::{build_id, failure_domain, group_file, parsed, span},
};
#[cfg(feature = "jwt")]
use crate::tickets::PolicyDocument;
use crate::{
    Network,
    discovery::{self, Bootstrap, Label, Roles},
    groups::{self, GroupKey, Storage, Upgrade},
    id::Tag,
    lifecycle::Shutdown,
    network::{AddressServer, AddressServices, KeySource, NetworkBuilder, refuse_links},
    system::{text, tls::TlsRoots},
    transport::RotatedKeys,
};

/// The settings of a program's nodes, and of its log.
pub(crate) struct ProgramSettings {
    /// The per-network settings. There is at least one network.
    pub(crate) networks: Vec<NetworkSettings>,
    pub(crate) roles: Roles,
    pub(crate) cluster: ClusterMode,
    /// True for a node that a local cluster has started.
    pub(crate) is_local_node: bool,
    /// The directory that holds the folders of all networks.
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) bootstrap: Vec<Bootstrap>,
    pub(crate) tags: Vec<Tag>,
    pub(crate) labels: Vec<Label>,
    pub(crate) offline: bool,
    open: bool,
    pub(crate) storage: Option<Storage>,
    key_source: KeySource,
    #[cfg(feature = "jwt")]
    policies: Vec<PolicyDocument>,
    upgrade: Upgrade,
    build_id: Option<String>,
    pub(crate) awaited_restores: Vec<String>,
    joins_only: bool,
    pub(crate) group_key: Option<GroupKey>,
    rotated_secrets: Option<RotatedKeys>,
    rotated_keys: Vec<(String, RotatedKeys)>,
    pub(crate) relays: RelayMode,
    tls_roots: TlsRoots,
    memory_limit: Option<u64>,
    tcp_lanes: bool,
    pub(crate) address_services: AddressServices,
    pub(crate) address_servers: Vec<AddressServer>,
    #[cfg(feature = "mdns")]
    pub(crate) mdns: bool,
    #[cfg(feature = "dht")]
    pub(crate) dht: bool,
    #[cfg(feature = "dht")]
    pub(crate) dht_nodes: Vec<String>,
    #[cfg(feature = "prometheus")]
    pub(crate) prometheus_addr: Option<SocketAddr>,
    inspection: bool,
    pub(crate) shutdown_timeout: Duration,
    pub(crate) shutdown_delay: Duration,
    #[cfg(feature = "console")]
    pub(crate) console: Option<crate::console::Config>,
    /// The log filter, in the syntax of tracing's `EnvFilter`.
    pub(crate) log: String,
    /// Warnings about characters dropped from names and secrets.
    pub(crate) warnings: Vec<String>,
}

impl ProgramSettings {
    /// `env` looks a variable up.
    pub(super) fn resolve(
        program: &Program,
        flags: MosaikFlags,
        networks: NetworkCount,
        env: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, SettingsError> {
        let env = Env::new(env, networks)?;
        let (roles, cluster) = roles::resolve(&program.roles, &flags.roles, &env)?;
        let data_dir = match &flags.data_dir {
            Some(path) => Some(text::path(path)),
            None => env.nonempty_path("MOSAIK_DATA_DIR")?.or(program.data_dir.clone()),
        };

        // Before any file is read.
        let is_confidential = program.storage_key.is_some();
        if is_confidential {
            confidential::check(&flags, &env)?;
            data_dir.as_deref().map_or(Ok(()), refuse_links).map_err(SettingsError::Node)?;
        }
        let key_source = match &program.storage_key {
            Some(fetched) => fetched.clone(),
            None => env
                .storage_key(flags.storage_key_file.as_deref())?
                .map_or(KeySource::None, KeySource::Given),
        };
        let networks = networks::resolve(program, &flags, data_dir.clone(), &env)?;

        let tags = env.names(("--tag", &flags.tag), ("MOSAIK_TAG", true))?;
        let tags = tags.iter().map(|tag| Tag::from(tag.as_str()));
        let labels =
            or_else(flags.label, || env.list("MOSAIK_LABEL", "label such as `zone=eu`", parsed))?;
        let domain = match flags.failure_domain {
            Some(domain) => Some(domain),
            None => {
                env.value("MOSAIK_FAILURE_DOMAIN", "name of at most 49 bytes", failure_domain)?
            }
        };
        let key_files = or_else(flags.rotated_keys, || {
            env.list("MOSAIK_ROTATED_KEYS", "GROUP=FILE", group_file)
        })?;

        Ok(Self {
            networks,
            roles,
            cluster,
            is_local_node: false,
            data_dir,
            key_source,
            #[cfg(feature = "jwt")]
            policies: or_else(flags.policy_file, || {
                env.list("MOSAIK_POLICY_FILE", "file", parsed)
            })?
            .into_iter()
            .map(read_policy)
            .collect::<Result<_, _>>()?,
            awaited_restores: or_else(flags.await_restore, || {
                env.list("MOSAIK_AWAIT_RESTORE", "name", parsed)
            })?,
            group_key: env.group_key(flags.group_key_file.as_deref())?,
            rotated_secrets: match flags.rotated_secrets {
                Some(path) => Some(read_keys(path)?),
                None => env.nonempty_path("MOSAIK_ROTATED_SECRETS")?.map(read_keys).transpose()?,
            },
            rotated_keys: key_files
                .into_iter()
                .map(|(group, path)| Ok((group, read_keys(path)?)))
                .collect::<Result<_, SettingsError>>()?,
            bootstrap: or_else(flags.bootstrap, || env.list("MOSAIK_BOOTSTRAP", "node", parsed))?,
            tags: program.tags.iter().copied().chain(tags).collect(),
            labels: program.labels.iter().cloned().chain(labels).chain(domain).collect(),
            open: match flags.open {
                Some(open) => open,
                None => env.flag("MOSAIK_OPEN")?.unwrap_or(program.open),
            },
            offline: match flags.offline {
                Some(offline) => offline,
                None => env.flag("MOSAIK_OFFLINE")?.unwrap_or(program.offline),
            },
            storage: match flags.storage {
                Some(storage) => Some(storage),
                None => env.value("MOSAIK_STORAGE", "kind of storage: memory or disk", parsed)?,
            },
            upgrade: match flags.upgrade {
                Some(upgrade) => upgrade,
                None => env
                    .value("MOSAIK_UPGRADE", "way to upgrade: automatic or by-hand", parsed)?
                    .unwrap_or_default(),
            },
            build_id: match flags.build_id {
                Some(id) => Some(id),
                None => env.value(
                    "MOSAIK_BUILD_ID",
                    "build id of at most 128 bytes without control characters",
                    build_id,
                )?,
            },
            relays: relays::mode(or_else(flags.relay, || env.list("MOSAIK_RELAY", "URL", parsed))?),
            tls_roots: match flags.tls_root_file.or_else(|| env.path("MOSAIK_TLS_ROOT_FILE")) {
                Some(path) => read_tls_roots(&path)?,
                None => TlsRoots::default(),
            },
            memory_limit: match flags.memory_limit {
                Some(bytes) => Some(bytes),
                None => env.value(
                    "MOSAIK_MEMORY_LIMIT",
                    "size such as 512MiB or 2GB",
                    super::values::memory_limit,
                )?,
            },
            joins_only: match flags.join_only {
                Some(joins_only) => joins_only,
                None => env.flag("MOSAIK_JOIN_ONLY")?.unwrap_or_default(),
            },
            tcp_lanes: match flags.tcp_lanes {
                Some(is_used) => is_used,
                None => env.flag("MOSAIK_TCP_LANES")?.unwrap_or_default(),
            },
            address_services: match flags.address_services {
                Some(used) => relays::address_services(used),
                None => env
                    .flag("MOSAIK_ADDRESS_SERVICES")?
                    .map_or_else(AddressServices::default, relays::address_services),
            },
            address_servers: or_else(flags.address_server, || {
                env.list("MOSAIK_ADDRESS_SERVER", "URL of an address server", parsed)
            })?,
            #[cfg(feature = "mdns")]
            mdns: match flags.mdns {
                Some(mdns) => mdns,
                None => env.flag("MOSAIK_MDNS")?.unwrap_or(true),
            },
            #[cfg(feature = "dht")]
            dht: match flags.dht {
                Some(dht) => dht,
                None => env.flag("MOSAIK_DHT")?.unwrap_or(true),
            },
            #[cfg(feature = "dht")]
            dht_nodes: or_else(flags.dht_node, || {
                env.list("MOSAIK_DHT_NODE", "host with a port", parsed)
            })?,
            #[cfg(feature = "prometheus")]
            prometheus_addr: match flags.prometheus_addr {
                Some(address) => Some(address),
                None => {
                    env.value("MOSAIK_PROMETHEUS_ADDR", "socket address", super::values::address)?
                }
            },
            inspection: match flags.inspection {
                Some(inspection) => inspection,
                None => env.flag("MOSAIK_INSPECTION")?.unwrap_or(true),
            },
            shutdown_delay: match flags.shutdown_delay {
                Some(delay) => delay,
                None => env
                    .value("MOSAIK_SHUTDOWN_DELAY", "time such as `5s`", span)?
                    .unwrap_or_default(),
            },
            shutdown_timeout: match flags.shutdown_timeout {
                Some(limit) => limit,
                None => env
                    .value("MOSAIK_SHUTDOWN_TIMEOUT", "time such as `25s`", span)?
                    .unwrap_or(Shutdown::DEFAULT_LIMIT),
            },
            #[cfg(feature = "console")]
            console: console::resolve(
                flags.console,
                cluster != ClusterMode::Off,
                is_confidential,
                &env,
            )?,
            log: log_filter(program, flags.verbose, &env)?,
            warnings: env.warnings.take(),
        })
    }

    /// Returns the builder for the node of one network.
    pub(super) fn builder(&self, network: &NetworkSettings) -> NetworkBuilder {
        let discovery = discovery::Config::builder()
            .with_tags(self.tags.clone())
            .with_labels(self.labels.clone())
            .with_bootstrap(self.bootstrap.clone());
        #[cfg(feature = "mdns")]
        let discovery = discovery.with_mdns(self.mdns);
        #[cfg(feature = "dht")]
        let discovery = discovery.with_dht(self.dht).with_dht_nodes(self.dht_nodes.clone());

        let mut builder = Network::builder(network.name.as_str())
            .named(&network.shown_name())
            .with_discovery(discovery)
            .with_roles(self.roles.clone())
            .in_local_cluster(self.is_local_node)
            .with_key_source(self.key_source.clone())
            .with_groups(groups::Config::builder().with_upgrade(self.upgrade))
            .with_inspection(self.inspection)
            .with_shutdown_timeout(self.shutdown_timeout)
            .with_shutdown_delay(self.shutdown_delay)
            .with_relay_mode(self.relays.clone())
            .with_tls_roots(self.tls_roots.clone())
            .with_tcp_lanes(self.tcp_lanes)
            .with_address_services(self.address_services);

        for server in &self.address_servers {
            builder = builder.with_address_server(server.clone());
        }
        if let Some(bytes) = self.memory_limit {
            builder = builder.with_memory_limit(bytes);
        }
        if let Some(id) = &self.build_id {
            builder = builder.with_build_id(id);
        }
        if let Some(storage) = self.storage {
            builder = builder.with_storage(storage);
        }
        if let Some(key) = self.group_key {
            builder = builder.with_group_key(key);
        }
        if let Some(secrets) = self.rotated_secrets {
            builder = builder.with_rotated_secrets(secrets);
        }
        for (group, keys) in &self.rotated_keys {
            builder = builder.with_rotated_keys(group, *keys);
        }
        builder = self.awaited_restores.iter().fold(builder, NetworkBuilder::await_restore);
        #[cfg(feature = "jwt")]
        {
            builder = self.policies.iter().cloned().fold(builder, NetworkBuilder::with_policy);
        }
        if self.joins_only {
            builder = builder.join_only();
        }
        if self.open {
            builder = builder.open();
        }
        if self.offline {
            builder = builder.offline();
        }
        #[cfg(feature = "prometheus")]
        if let Some(address) = self.prometheus_addr {
            builder = builder.with_prometheus_addr(address);
        }

        network.apply_to(builder)
    }
}

fn read_keys(path: PathBuf) -> Result<RotatedKeys, SettingsError> {
    RotatedKeys::from_file(&path).map_err(|source| SettingsError::ReadSecret { path, source })
}

fn read_tls_roots(given: &std::path::Path) -> Result<TlsRoots, SettingsError> {
    let path = crate::system::text::path(given);
    let roots = std::fs::read(&path).and_then(TlsRoots::from_pem);
    roots.map_err(|source| SettingsError::TlsRoots { path, source })
}

#[cfg(feature = "jwt")]
fn read_policy(path: PathBuf) -> Result<PolicyDocument, SettingsError> {
    let token = text::read_file(&text::path(&path));
    let document = token.and_then(|token| token.parse().map_err(std::io::Error::other));
    document.map_err(|source| SettingsError::Policy { path, source })
}

/// Reads the storage key of a command that has no node.
#[cfg(feature = "cli")]
pub(super) fn storage_key(
    flags: &MosaikFlags,
) -> Result<Option<crate::network::StorageKey>, SettingsError> {
    let env = Env::new(|name: &str| std::env::var_os(name), NetworkCount::One)?;
    env.storage_key(flags.storage_key_file.as_deref())
}

/// Returns the filter of `-v`, else that of the environment, else the program's. The host of a confidential node
/// has no say.
fn log_filter<F: Fn(&str) -> Option<OsString>>(
    program: &Program,
    verbose: u8,
    env: &Env<F>,
) -> Result<String, SettingsError> {
    let of_env = env.text("MOSAIK_LOG")?.or(env.text("RUST_LOG")?);
    let of_env = of_env.filter(|_| program.storage_key.is_none());
    Ok(match of_env.or_else(|| program.log.map(str::to_owned)) {
        Some(filter) if verbose == 0 => logging::written(filter),
        _ => logging::filter(verbose),
    })
}

impl fmt::Debug for ProgramSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProgramSettings")
            .field("networks", &self.networks)
            .field("bootstrap", &self.bootstrap)
            .field("tags", &self.tags)
            .field("labels", &self.labels)
            .field("offline", &self.offline)
            .field("relays", &self.relays)
            .field("address_services", &self.address_services)
            .field("address_servers", &self.address_servers)
            .field("log", &self.log)
            .finish_non_exhaustive()
    }
}
