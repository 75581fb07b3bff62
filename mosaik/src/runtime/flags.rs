//! The flags of every program with `#[mosaik::main]`, merged into the program's own.

mod help;
mod roles;
mod several;
#[cfg(test)]
mod tests;

use std::{ffi::OsString, net::SocketAddr, path::PathBuf, time::Duration};

use clap::{ArgAction, ArgMatches, Args as _, Command, FromArgMatches as _};

pub(super) use self::roles::{ClusterMode, RoleFlags};
use super::{
    parameters::NetworkCount,
    relays::Relay,
    values::{address, build_id, failure_domain, group_file, memory_limit, parsed, span},
};
use crate::{
    discovery::{Bootstrap, Label, Roles},
    groups::{Storage, Upgrade},
    network::AddressServer,
    system::text::switch,
};

// A doc comment on the struct would replace the program's description in `--help`.
#[derive(clap::Args, Debug, Clone, Default, PartialEq, Eq)]
#[command(next_help_heading = "Network")]
pub(crate) struct MosaikFlags {
    /// Name of the network to join, or its id from `mosaik new-id` [env: MOSAIK_NETWORK]
    #[arg(long, id = "mosaik-network", value_name = "NAME", action = ArgAction::Set)]
    pub(crate) network: Vec<String>,

    /// File with the network's secret [env: MOSAIK_NETWORK_SECRET_FILE, or the secret itself in
    /// MOSAIK_NETWORK_SECRET]
    #[arg(
        long,
        id = "mosaik-network-secret-file",
        value_name = "FILE",
        action = ArgAction::Set
    )]
    pub(crate) network_secret_file: Vec<PathBuf>,

    /// File with the key of groups that have none in the code; default: the network's secret [env:
    /// MOSAIK_GROUP_KEY_FILE, or the key itself in MOSAIK_GROUP_KEY]
    #[arg(long, id = "mosaik-group-key-file", value_name = "FILE")]
    pub(crate) group_key_file: Option<PathBuf>,

    /// File with the secret that admits nodes in place of the original one, and on a second line the
    /// previous one while it still does [env: MOSAIK_ROTATED_SECRETS]
    #[arg(long, id = "mosaik-rotated-secrets", value_name = "FILE")]
    pub(crate) rotated_secrets: Option<PathBuf>,

    /// The same for the key of a group or collection; may be repeated [env: MOSAIK_ROTATED_KEYS,
    /// separated by commas]
    #[arg(long, id = "mosaik-rotated-keys", value_name = "GROUP=FILE", value_parser = group_file)]
    pub(crate) rotated_keys: Vec<(String, PathBuf)>,

    /// Nodes to meet first: host:port for all at that name, or an id, a ticket or id@host:port; may
    /// be repeated [env: MOSAIK_BOOTSTRAP, separated by commas]
    #[arg(
        long,
        id = "mosaik-bootstrap",
        value_delimiter = ',',
        value_name = "NODE",
        value_parser = parsed::<Bootstrap>,
        action = ArgAction::Append
    )]
    pub(crate) bootstrap: Vec<Bootstrap>,

    /// File with this node's secret key, 64 hexadecimal digits [env: MOSAIK_SECRET_KEY_FILE]
    #[arg(long, id = "mosaik-secret-key-file", value_name = "FILE", action = ArgAction::Set)]
    pub(crate) secret_key_file: Vec<PathBuf>,

    /// Address to listen on; may be repeated [env: MOSAIK_BIND, separated by commas]
    #[arg(
        long,
        id = "mosaik-bind",
        value_delimiter = ',',
        value_name = "ADDR",
        value_parser = address,
        action = ArgAction::Append
    )]
    pub(crate) bind: Vec<SocketAddr>,

    /// Address at which others reach this node, for NAT and containers; may be repeated [env:
    /// MOSAIK_ADVERTISE, separated by commas]
    #[arg(
        long,
        id = "mosaik-advertise",
        value_delimiter = ',',
        value_name = "ADDR",
        value_parser = address,
        action = ArgAction::Append
    )]
    pub(crate) advertise: Vec<SocketAddr>,

    /// Tag of this node; may be repeated [env: MOSAIK_TAG, separated by commas]
    #[arg(long, id = "mosaik-tag", value_name = "TAG", action = ArgAction::Append)]
    pub(crate) tag: Vec<String>,

    /// Label of this node, such as zone=eu; may be repeated [env: MOSAIK_LABEL, separated by commas]
    #[arg(
        long,
        id = "mosaik-label",
        value_name = "NAME=VALUE",
        value_parser = parsed::<Label>,
        action = ArgAction::Append
    )]
    pub(crate) label: Vec<Label>,

    /// Site, rack or machine with which this node fails; groups spread their votes over these [env:
    /// MOSAIK_FAILURE_DOMAIN]
    #[arg(long, id = "mosaik-failure-domain", value_name = "NAME", value_parser = failure_domain)]
    pub(crate) failure_domain: Option<Label>,

    /// Use no service on the internet; `--offline=false` undoes that where it is the default [env:
    /// MOSAIK_OFFLINE=true]
    #[arg(
        long,
        id = "mosaik-offline",
        value_name = "BOOL",
        value_parser = switch,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) offline: Option<bool>,

    /// Reach other machines although the network has no secret, tickets or random id, so that anyone
    /// who guesses its name can join [env: MOSAIK_OPEN=true]
    #[arg(
        long,
        id = "mosaik-open",
        value_name = "BOOL",
        value_parser = switch,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) open: Option<bool>,

    /// Relay for nodes that cannot reach each other directly, in place of those of iroh; may be
    /// repeated; `none` for no relays [env: MOSAIK_RELAY, separated by commas]
    #[arg(
        long,
        id = "mosaik-relay",
        value_delimiter = ',',
        value_name = "URL",
        value_parser = parsed::<Relay>,
        action = ArgAction::Append
    )]
    pub(crate) relay: Vec<Relay>,

    /// File with further certificates to trust for relays and address servers, in PEM [env:
    /// MOSAIK_TLS_ROOT_FILE]
    #[arg(long, id = "mosaik-tls-root-file", value_name = "FILE")]
    pub(crate) tls_root_file: Option<PathBuf>,

    /// Carry streams and replication over TCP to peers that do too, which is faster; listens on the
    /// number of the UDP port [env: MOSAIK_TCP_LANES=true]
    #[arg(
        long,
        id = "mosaik-tcp-lanes",
        value_name = "BOOL",
        value_parser = switch,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) tcp_lanes: Option<bool>,

    /// Address server that replaces those of iroh: this node publishes its addresses there and
    /// looks up peers; may be repeated [env: MOSAIK_ADDRESS_SERVER, separated by commas]
    #[arg(
        long,
        id = "mosaik-address-server",
        value_delimiter = ',',
        value_name = "URL",
        value_parser = parsed::<AddressServer>,
        action = ArgAction::Append
    )]
    pub(crate) address_server: Vec<AddressServer>,

    /// Publish this node's address to address servers and look up peers there;
    /// `--address-services=false` disables both [env: MOSAIK_ADDRESS_SERVICES=false]
    #[arg(
        long,
        id = "mosaik-address-services",
        value_name = "BOOL",
        value_parser = switch,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) address_services: Option<bool>,

    /// Find nodes on the same LAN by multicast; `--mdns=false` sends none [env: MOSAIK_MDNS=false]
    #[cfg(feature = "mdns")]
    #[arg(
        long,
        id = "mosaik-mdns",
        value_name = "BOOL",
        value_parser = switch,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) mdns: Option<bool>,

    /// Find nodes through the public Mainline DHT; `--dht=false` disables it
    /// [env: MOSAIK_DHT=false]
    #[cfg(feature = "dht")]
    #[arg(
        long,
        id = "mosaik-dht",
        value_name = "BOOL",
        value_parser = switch,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) dht: Option<bool>,

    /// Node of a DHT of your own, as host:port, in place of the public one; may be repeated [env:
    /// MOSAIK_DHT_NODE, separated by commas]
    #[cfg(feature = "dht")]
    #[arg(
        long,
        id = "mosaik-dht-node",
        value_delimiter = ',',
        value_name = "NODE",
        value_parser = parsed::<String>,
        action = ArgAction::Append
    )]
    pub(crate) dht_node: Vec<String>,

    /// Directory that keeps this node's key and its groups [env: MOSAIK_DATA_DIR]
    #[arg(long, id = "mosaik-data-dir", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Memory that the process may take, such as 2GiB, if it cannot see that limit itself [env:
    /// MOSAIK_MEMORY_LIMIT]
    #[arg(long, id = "mosaik-memory-limit", value_name = "SIZE", value_parser = memory_limit)]
    pub(crate) memory_limit: Option<u64>,

    /// Storage of the groups and collections that name none: disk, the default with --data-dir, or
    /// memory [env: MOSAIK_STORAGE]
    #[arg(long, id = "mosaik-storage", value_name = "KIND", value_parser = parsed::<Storage>)]
    pub(crate) storage: Option<Storage>,

    /// File with the key that encrypts the data directory and backups, 64 hexadecimal digits; older
    /// keys on further lines only open backups [env: MOSAIK_STORAGE_KEY_FILE]
    #[arg(long, id = "mosaik-storage-key-file", value_name = "FILE")]
    pub(crate) storage_key_file: Option<PathBuf>,

    /// File with a signed document for a governed policy; may be repeated [env: MOSAIK_POLICY_FILE,
    /// separated by commas]
    #[cfg(feature = "jwt")]
    #[arg(long, id = "mosaik-policy-file", value_name = "FILE")]
    pub(crate) policy_file: Vec<PathBuf>,

    /// Group or collection that stays unready and takes no command until it is restored; may be
    /// repeated [env: MOSAIK_AWAIT_RESTORE, separated by commas]
    #[arg(long, id = "mosaik-await-restore", value_name = "GROUP", value_parser = parsed::<String>)]
    pub(crate) await_restore: Vec<String>,

    /// Found no group or collection, and wait for those that exist: for a node that is added, or
    /// replaces one [env: MOSAIK_JOIN_ONLY=true]
    #[arg(
        long,
        id = "mosaik-join-only",
        value_name = "BOOL",
        value_parser = switch,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) join_only: Option<bool>,

    /// When groups and collections that do not say otherwise switch to newer types: automatic, or
    /// by-hand, which waits for `mosaik groups upgrade` [env: MOSAIK_UPGRADE]
    #[arg(long, id = "mosaik-upgrade", value_name = "WHEN", value_parser = parsed::<Upgrade>)]
    pub(crate) upgrade: Option<Upgrade>,

    /// Name of this program's build, which must change whenever a group's commands do; default: a
    /// hash of the executable [env: MOSAIK_BUILD_ID]
    #[arg(long, id = "mosaik-build-id", value_name = "ID", value_parser = build_id)]
    pub(crate) build_id: Option<String>,

    /// Address at which metrics are served for Prometheus, with /healthz and /readyz [env:
    /// MOSAIK_PROMETHEUS_ADDR]
    #[cfg(feature = "prometheus")]
    #[arg(long, id = "mosaik-prometheus-addr", value_name = "ADDR", value_parser = address)]
    pub(crate) prometheus_addr: Option<SocketAddr>,

    /// Longest time for finishing work and leaving after SIGTERM, such as 25s; default 9s [env:
    /// MOSAIK_SHUTDOWN_TIMEOUT]
    #[arg(long, id = "mosaik-shutdown-timeout", value_name = "TIME", value_parser = span)]
    pub(crate) shutdown_timeout: Option<Duration>,

    /// Time after SIGTERM for which the node is unready and still works, for load balancers [env:
    /// MOSAIK_SHUTDOWN_DELAY]
    #[arg(long, id = "mosaik-shutdown-delay", value_name = "TIME", value_parser = span)]
    pub(crate) shutdown_delay: Option<Duration>,

    /// Let admitted peers see what this node declares and does; `--inspection=false` refuses that
    /// [env: MOSAIK_INSPECTION=false]
    #[arg(
        long,
        id = "mosaik-inspection",
        value_name = "BOOL",
        value_parser = switch,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) inspection: Option<bool>,

    /// Log more: -v debug, -vv trace [env: MOSAIK_LOG=filter]
    #[arg(short = 'v', long, id = "mosaik-verbose", action = ArgAction::Count)]
    pub(crate) verbose: u8,

    #[cfg(feature = "console")]
    #[command(flatten)]
    pub(crate) console: super::console::ConsoleFlags,

    #[arg(skip)]
    pub(crate) roles: RoleFlags,
}

/// Reads the program's arguments and ours from one command line.
///
/// A flag that the program defines itself is the program's: ours is then called
/// `--mosaik-<flag>`.
pub(super) fn parse(
    program: Command,
    networks: NetworkCount,
    roles: &Roles,
    argv: impl IntoIterator<Item = OsString>,
) -> Result<(MosaikFlags, ArgMatches), clap::Error> {
    let mut command = merge(program, networks, roles);
    let matches = command.try_get_matches_from_mut(argv)?;

    let mut flags =
        MosaikFlags::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
    if !roles.declared().is_empty() {
        flags.roles =
            RoleFlags::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
    }
    Ok((flags, matches))
}

/// Returns the arguments of a command and of all its subcommands.
pub(super) fn arguments(command: &Command) -> Vec<&clap::Arg> {
    command.get_arguments().chain(command.get_subcommands().flat_map(arguments)).collect()
}

pub(super) fn merge(program: Command, networks: NetworkCount, roles: &Roles) -> Command {
    let own = arguments(&program);
    let longs = own
        .iter()
        .flat_map(|arg| arg.get_all_aliases().into_iter().flatten().chain(arg.get_long()));
    let longs: Vec<String> = longs.map(str::to_owned).collect();
    let shorts: Vec<char> = own.iter().filter_map(|arg| arg.get_short()).collect();
    let has_subcommands = program.has_subcommands();

    let has_roles = !roles.declared().is_empty();
    let program = if has_roles { roles::add(program, roles) } else { program };
    MosaikFlags::augment_args(program).mut_args(|arg| {
        let id = arg.get_id().clone();
        let Some(name) = id.as_str().strip_prefix("mosaik-") else { return arg };

        // `app go --network x` as well as `app --network x go`.
        let mut arg = help::place(arg, name, has_roles).global(has_subcommands);
        if networks == NetworkCount::Several {
            arg = several::adapt(arg);
        }

        if let Some(long) = arg.get_long().filter(|long| longs.iter().any(|taken| taken == long)) {
            let long = format!("mosaik-{long}");
            arg = arg.long(long);
        }
        if arg.get_short().is_some_and(|short| shorts.contains(&short)) {
            arg = arg.short(None);
        }
        arg
    })
}
