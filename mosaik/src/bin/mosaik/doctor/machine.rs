//! Checks the ways by which this machine finds peers and is reached.

use std::{
    fmt::Display,
    net::{IpAddr, SocketAddr, TcpListener},
    time::Duration,
};

use mosaik::{
    network::{NetworkConfig, RelayMode},
    private::command::{probe_dht, probe_multicast},
};
use tokio::time::timeout;

use super::Finding;
use crate::{observer::Observer, output::list};

/// The time for a multicast packet to come back to this machine.
const LOOPED_BACK: Duration = Duration::from_secs(1);

pub async fn check(observer: &Observer, config: &NetworkConfig) -> [Finding; 3] {
    if observer.network.is_confined() {
        let reason = "without a secret, a random id or --open, the node stays on this machine";
        return ["multicast", "relay", "dht"].map(|check| Finding::skipped(check, reason));
    }

    tokio::join!(multicast(observer), relay(observer, config), dht(observer, config)).into()
}

pub fn metrics_port(address: SocketAddr) -> Finding {
    match TcpListener::bind(address) {
        Ok(_) => Finding::ok("bind", format_args!("metrics can be served at {address}")),
        Err(error) => taken(
            format_args!("metrics cannot be served at {address}: {error}"),
            "--prometheus-addr",
        ),
    }
}

/// Reports that the address of this flag cannot be bound.
pub fn taken(text: impl Display, flag: &str) -> Finding {
    let advice = format!(
        "stop the program that has the port, unless it is the node itself; or give {flag} another address of this machine"
    );
    Finding::problem("bind", text, advice)
}

async fn multicast(observer: &Observer) -> Finding {
    const CHECK: &str = "multicast";
    if !observer.discovery.mdns {
        return Finding::skipped(CHECK, "turned off");
    }

    let address = observer.network.local().addr();
    let lan: Vec<IpAddr> =
        address.ip_addrs().map(SocketAddr::ip).filter(|ip| !ip.is_loopback()).collect();
    let failure = match timeout(LOOPED_BACK, probe_multicast(lan.clone())).await {
        _ if lan.is_empty() => "this node has no address on a LAN".to_owned(),
        Ok(Ok(())) => return Finding::ok(CHECK, "this machine sends and receives multicast DNS"),
        Ok(Err(error)) => format!("UDP port 5353 cannot be used: {error}"),
        Err(_) => format!("a packet from {} did not come back", list(lan)),
    };

    let advice =
        "nodes on the LAN will not be found: allow multicast on UDP port 5353, or use --bootstrap";
    Finding::warning(CHECK, failure, advice)
}

async fn relay(observer: &Observer, config: &NetworkConfig) -> Finding {
    const CHECK: &str = "relay";
    if config.offline || config.relay_mode == RelayMode::Disabled {
        return Finding::skipped(CHECK, "turned off");
    }

    let endpoint = observer.network.local().endpoint();
    match timeout(observer.wait, endpoint.online()).await {
        Ok(()) => {
            Finding::ok(CHECK, format_args!("connected to {}", list(endpoint.addr().relay_urls())))
        }
        Err(_) => Finding::warning(
            CHECK,
            format_args!("no relay was reached in {:?}", observer.wait),
            "nodes behind NAT may not connect: allow outgoing HTTPS, name your own with --relay, or use --offline",
        ),
    }
}

async fn dht(observer: &Observer, config: &NetworkConfig) -> Finding {
    const CHECK: &str = "dht";
    if config.offline || observer.discovery.no_dht_bootstrap {
        return Finding::skipped(CHECK, "turned off");
    }

    let failure =
        match timeout(observer.wait, probe_dht(observer.discovery.dht_nodes.clone())).await {
            Ok(Ok(())) => return Finding::ok(CHECK, "the DHT answers"),
            Ok(Err(reason)) => reason,
            Err(_) => format!("the DHT did not answer in {:?}", observer.wait),
        };

    let advice = "nodes on the internet will not be found: allow outgoing UDP, or use --bootstrap and --dht=false";
    Finding::warning(CHECK, failure, advice)
}
