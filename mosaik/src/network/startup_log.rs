//! Formats a node's first log line: its addresses and discovery methods.

use std::fmt;

use iroh::{EndpointAddr, RelayMode};

use super::config::NetworkConfig;
use crate::discovery;

/// The maximum number of addresses printed. The rest are only counted.
const SHOWN: usize = 4;

/// The addresses at which a node is reached.
pub(super) struct AddressSummary<'a>(pub(super) &'a EndpointAddr);

impl fmt::Display for AddressSummary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<_> = self.0.ip_addrs().collect();
        if addresses.is_empty() {
            return f.write_str("without an address of its own yet");
        }

        for (index, address) in addresses.iter().take(SHOWN).enumerate() {
            write!(f, "{} {address}", if index == 0 { "at" } else { "," })?;
        }
        match addresses.len().saturating_sub(SHOWN) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// The discovery methods that are enabled.
pub(super) struct DiscoveryMethods {
    on_this_machine: bool,
    on_the_lan: bool,
    bootstrap_nodes: usize,
    pub(super) by_dht: bool,
    /// True if the node uses the public DHT, which anyone can query.
    pub(super) by_public_dht: bool,
    relays: bool,
}

impl DiscoveryMethods {
    pub(super) fn of(config: &NetworkConfig, discovery: &discovery::Config) -> Self {
        let is_loopback = !config.addresses.is_empty()
            && config.addresses.iter().all(|address| address.ip().is_loopback());
        let is_dht_on = !discovery.no_dht_bootstrap && cfg!(feature = "dht");
        let is_own_dht = !discovery.dht_nodes.is_empty();

        Self {
            on_this_machine: discovery.local,
            on_the_lan: discovery.mdns && cfg!(feature = "mdns") && !is_loopback,
            bootstrap_nodes: discovery.bootstrap_peers_ids().len()
                + discovery.bootstrap_names.len(),
            by_dht: is_dht_on && (!is_loopback || is_own_dht),
            by_public_dht: is_dht_on && !is_loopback && !is_own_dht,
            relays: !config.offline && config.relay_mode != RelayMode::Disabled,
        }
    }

    /// Returns true if the first peer may be found only after some seconds.
    pub(super) fn may_take_seconds(&self) -> bool {
        self.by_dht || self.bootstrap_nodes > 0
    }
}

impl fmt::Display for DiscoveryMethods {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ways = Vec::new();
        ways.extend(self.on_this_machine.then(|| "on this machine".to_owned()));
        ways.extend(self.on_the_lan.then(|| "on this LAN".to_owned()));
        ways.extend(self.by_dht.then(|| "through the DHT".to_owned()));
        ways.push(match self.bootstrap_nodes {
            0 => "through no bootstrap node".to_owned(),
            1 => "through 1 bootstrap node".to_owned(),
            nodes => format!("through {nodes} bootstrap nodes"),
        });

        f.write_str(&ways.join(", "))?;
        f.write_str(if self.relays { "; relays are on" } else { "; relays are off" })
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use iroh::{SecretKey, TransportAddr};

    use super::*;

    #[test]
    fn summary_lists_the_first_addresses() {
        let id = SecretKey::from_bytes(&[1; 32]).public();
        let with = |ports: std::ops::Range<u16>| {
            let address = |port| TransportAddr::Ip(SocketAddr::from(([10, 0, 0, 1], port)));
            AddressSummary(&EndpointAddr::from_parts(id, ports.map(address))).to_string()
        };
        assert_eq!(with(0..0), "without an address of its own yet");
        assert_eq!(with(1..3), "at 10.0.0.1:1, 10.0.0.1:2");
        assert_eq!(
            with(1..7).strip_suffix(" and 2 more").map(|shown| shown.matches(',').count()),
            Some(3)
        );
    }

    #[test]
    fn summary_lists_only_enabled_methods() {
        let mut config = NetworkConfig::default();
        let mut discovery = discovery::Config::default();
        let ways = |config: &_, discovery: &_| DiscoveryMethods::of(config, discovery).to_string();
        let all = ways(&config, &discovery);
        assert!(all.ends_with("through no bootstrap node; relays are on"), "{all}");
        assert_eq!(all.contains("on this LAN"), cfg!(feature = "mdns"));
        assert_eq!(all.contains("through the DHT"), cfg!(feature = "dht"));
        (config.offline, discovery.local) = (true, false);
        config.addresses.insert(SocketAddr::from(([127, 0, 0, 1], 0)));
        assert_eq!(ways(&config, &discovery), "through no bootstrap node; relays are off");
    }
}
