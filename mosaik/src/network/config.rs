//! A node's configuration as plain data.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use iroh::{RelayMode, SecretKey};

use crate::{
    discovery::{self, Roles},
    functions, groups,
    id::NetworkId,
    lifecycle::Shutdown,
    streams,
    system::tls::TlsRoots,
    tickets::TicketValidator,
    transport::{self, AddressServer, AddressServices, RotatedKeys},
};

/// The settings of a [`NetworkBuilder`](super::NetworkBuilder), with one field for each setter.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NetworkConfig {
    /// The network to take part in. None by default; must be set.
    pub network_id: Option<NetworkId>,
    /// Relays for nodes that cannot reach each other directly. Default: those of iroh.
    pub relay_mode: RelayMode,
    /// The use of servers that resolve node ids to addresses. Default: those in `address_servers`,
    /// else those of iroh.
    pub address_services: AddressServices,
    /// Address servers in place of those of iroh. Default: none.
    pub address_servers: Vec<AddressServer>,
    /// The certificates that are trusted for relays and address servers, beside the public authorities.
    pub tls_roots: TlsRoots,
    /// The bytes that the process may take. Default: the system's limit.
    pub memory_limit: Option<u64>,
    /// No relays, no address services, nothing that needs the internet. Default false.
    pub offline: bool,
    /// True if the node reaches other machines even if its network is unguarded. Default false.
    pub open: bool,
    /// The listen addresses. Default: a random port on all interfaces, or on loopback if the network is unguarded.
    pub addresses: BTreeSet<SocketAddr>,
    /// Addresses at which others reach this node, beside those that it finds itself.
    pub advertise: BTreeSet<SocketAddr>,
    /// The node's key. Default: the one in `data_dir`, else a random one for this run.
    pub secret_key: Option<SecretKey>,
    /// The directory for the node's persistent state. Default: none.
    pub data_dir: Option<PathBuf>,
    /// The storage of groups and collections that name none. Default: the disk if there is a `data_dir`.
    pub storage: Option<groups::Storage>,
    /// The id of the program's build. Default: a hash of the executable.
    pub build_id: Option<String>,
    /// The validators that every peer must pass, all of them. Default: none.
    pub ticket_validators: Vec<Arc<dyn TicketValidator>>,
    /// The [key](super::Network::group_key) of groups that name none. Default: the network's secret.
    pub group_key: Option<groups::GroupKey>,
    /// The secrets that admit peers in place of the network's own. Default: none.
    pub rotated_secrets: Option<RotatedKeys>,
    /// The same for groups and collections, by their names. Default: none.
    pub rotated_keys: BTreeMap<String, RotatedKeys>,
    /// The names of the groups that take no command until they are restored. Default: none.
    pub awaited_restores: Vec<String>,
    /// True if the node founds no group or collection. Default: false.
    pub joins_only: bool,
    /// The roles of the program, and those that the node runs. Default: none.
    pub roles: Roles,
    /// The configuration of peer discovery.
    pub discovery: discovery::ConfigBuilder,
    /// The defaults for functions, which individual builders can override.
    pub functions: functions::ConfigBuilder,
    /// The defaults for streams, which individual builders can override.
    pub streams: streams::ConfigBuilder,
    /// The configuration of groups.
    pub groups: groups::ConfigBuilder,
    /// True if admitted peers may [inspect](crate::inspect) this node. Default true.
    pub inspection: bool,
    /// True if streams, replication and the requests of clients may travel over TCP.
    pub tcp_lanes: bool,
    /// The address of the Prometheus exporter. Default: no exporter.
    #[cfg(feature = "prometheus")]
    pub prometheus_addr: Option<SocketAddr>,
    /// The longest time that draining and leaving take together. Default 9 s.
    pub shutdown_timeout: Duration,
    /// The time for which the node is unready before it drains. Default 0.
    pub shutdown_delay: Duration,
    /// The timeouts and limits of connections.
    pub transport: transport::Config,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        Self {
            network_id: None,
            relay_mode: RelayMode::Default,
            address_services: AddressServices::Default,
            address_servers: Vec::new(),
            tls_roots: TlsRoots::default(),
            memory_limit: None,
            offline: false,
            open: false,
            addresses: BTreeSet::new(),
            advertise: BTreeSet::new(),
            secret_key: None,
            data_dir: None,
            storage: None,
            build_id: None,
            ticket_validators: Vec::new(),
            group_key: None,
            rotated_secrets: None,
            rotated_keys: BTreeMap::new(),
            awaited_restores: Vec::new(),
            joins_only: false,
            roles: Roles::default(),
            discovery: discovery::ConfigBuilder::default(),
            functions: functions::ConfigBuilder::default(),
            streams: streams::ConfigBuilder::default(),
            groups: groups::ConfigBuilder::default(),
            inspection: true,
            tcp_lanes: false,
            #[cfg(feature = "prometheus")]
            prometheus_addr: None,
            shutdown_timeout: Shutdown::DEFAULT_LIMIT,
            shutdown_delay: Duration::ZERO,
            transport: transport::Config::default(),
        }
    }
}
