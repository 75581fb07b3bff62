//! Finds the peers beyond loopback that a node would dial at its start. No name is resolved for that.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use iroh::EndpointAddr;

use super::{Config, bootstrap::split_host, sources::PeersFile};

/// Returns the address or host of a bootstrap node beyond loopback.
pub(crate) fn bootstrap_node(config: &Config) -> Option<String> {
    if let Some(address) = config.bootstrap_peers.iter().find_map(address_of) {
        return Some(address);
    }

    let with_ids = config.bootstrap_hosts.iter().map(|node| node.host.as_str());
    let names = config.bootstrap_names.iter().map(|name| match split_host(name) {
        Some((host, _port)) => host,
        None => name.as_str(),
    });
    with_ids.chain(names).find(|host| !is_loopback(host)).map(str::to_owned)
}

/// Returns an address beyond loopback that a data directory remembers, and the file that has it.
pub(crate) fn remembered_peer(data_dir: &Path) -> Option<(String, PathBuf)> {
    let path = PeersFile::path_in(data_dir);
    let address = PeersFile::read(&path).peers.iter().find_map(address_of)?;
    Some((address, path))
}

/// Returns a peer's first IP address beyond loopback, or else its relay.
pub(super) fn address_of(peer: &EndpointAddr) -> Option<String> {
    match peer.ip_addrs().find(|address| !address.ip().to_canonical().is_loopback()) {
        Some(address) => Some(address.to_string()),
        None => peer.relay_urls().next().map(ToString::to_string),
    }
}

fn is_loopback(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    }
}
