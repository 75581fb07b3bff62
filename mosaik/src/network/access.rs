//! Decides whether a node's network is guarded, and keeps the node on its machine if it is not.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::Path,
};

use iroh::RelayMode;

use super::{config::NetworkConfig, error::Error};
use crate::{
    discovery::{self, beyond_loopback},
    id::{Digest, NetworkId},
    transport::{AddressServices, RotatedKeys},
};

/// What keeps others out of a node's network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NetworkAccess {
    Secret,
    RandomId,
    Tickets,
    /// Nothing, as the user has asked.
    Open,
    /// Nothing, so the node stays on its machine.
    Unguarded,
}

impl NetworkAccess {
    /// Fails if a secret is empty: its value has probably got lost.
    pub(super) fn of(config: &NetworkConfig, secret: Option<&[u8]>) -> Result<Self, Error> {
        refuse_empty_secrets(config, secret)?;

        let access = if secret.is_some() || config.rotated_secrets.is_some() {
            Self::Secret
        } else if config.network_id.as_ref().is_some_and(NetworkId::is_random) {
            Self::RandomId
        } else if config.ticket_validators.iter().any(|validator| !validator.__is_dry_run()) {
            Self::Tickets
        } else if config.open {
            Self::Open
        } else {
            Self::Unguarded
        };
        Ok(access)
    }

    pub(super) const fn is_guarded(self) -> bool {
        !matches!(self, Self::Open | Self::Unguarded)
    }

    /// Returns the words for the node's first log line.
    pub(super) const fn summary(self) -> &'static str {
        match self {
            Self::Secret => "with a secret",
            Self::RandomId => "with a random id",
            Self::Tickets => "with tickets",
            Self::Open => "no secret, open",
            Self::Unguarded => "no secret",
        }
    }
}

fn refuse_empty_secrets(config: &NetworkConfig, secret: Option<&[u8]>) -> Result<(), Error> {
    let empty = Digest::hash(b"");
    let has_empty_key = |keys: &RotatedKeys| keys.keys().any(|key| key == empty);

    let setting = if secret.is_some_and(|secret| secret.trim_ascii().is_empty()) {
        "the network's secret"
    } else if config.rotated_secrets.iter().any(has_empty_key) {
        "a rotated secret"
    } else if config.group_key.is_some_and(|key| key.is_empty()) {
        "the group key"
    } else if config.rotated_keys.values().any(has_empty_key) {
        "a rotated key"
    } else {
        return Ok(());
    };
    Err(Error::EmptySecret { setting })
}

/// Turns off all that reaches other machines by default, and refuses a setting that asks for them.
pub(super) fn confine(
    config: &mut NetworkConfig,
    discovery: &mut discovery::Config,
) -> Result<(), Error> {
    if let Some(action) = action_beyond_loopback(config, discovery) {
        return Err(Error::Unguarded { action });
    }

    if config.addresses.is_empty() {
        config.addresses = loopback_addresses();
    }
    config.offline = true;
    discovery.no_dht_bootstrap = true;
    discovery.mdns = false;
    discovery.is_confined = true;
    Ok(())
}

/// Returns the first thing that the settings ask for and that involves other machines.
fn action_beyond_loopback(config: &NetworkConfig, discovery: &discovery::Config) -> Option<String> {
    let is_beyond = |address: &&SocketAddr| !address.ip().to_canonical().is_loopback();
    if let Some(address) = config.addresses.iter().find(is_beyond) {
        return Some(format!("listen at {address}"));
    }
    if let Some(address) = config.advertise.iter().find(is_beyond) {
        return Some(format!("advertise {address}"));
    }
    if let Some(node) = beyond_loopback::bootstrap_node(discovery) {
        return Some(format!("dial {node}"));
    }

    // A server links a node to other machines even if it listens on loopback.
    let has_address_server =
        !config.address_servers.is_empty() && config.address_services != AddressServices::Disabled;
    let server = if config.offline {
        return None;
    } else if !matches!(config.relay_mode, RelayMode::Default | RelayMode::Disabled) {
        "a relay"
    } else if has_address_server {
        "an address server"
    } else if !discovery.dht_nodes.is_empty() && !discovery.no_dht_bootstrap {
        "a DHT"
    } else {
        return None;
    };
    Some(format!("use {server}"))
}

/// Returns a free port on each loopback address that the machine has.
fn loopback_addresses() -> BTreeSet<SocketAddr> {
    let v4 = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let v6 = SocketAddr::from((Ipv6Addr::LOCALHOST, 0));
    let mut addresses = BTreeSet::from([v4, v6]);
    addresses.retain(|address| UdpSocket::bind(address).is_ok());

    // An empty set would stand for all interfaces. Binding this one reports what is wrong.
    if addresses.is_empty() {
        addresses.insert(v4);
    }
    addresses
}

/// Refuses a directory whose last node had peers on other machines: without them, this one would start alone.
pub(super) fn refuse_remembered_peers(data_dir: &Path) -> Result<(), Error> {
    match beyond_loopback::remembered_peer(data_dir) {
        Some((peer, path)) => Err(Error::UnguardedPeers { peer, path }),
        None => Ok(()),
    }
}
