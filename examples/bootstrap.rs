//! A long-lived bootstrap node with a stable id.
//!
//! ```sh
//! export MOSAIK_NETWORK_SECRET_FILE=secret    # all nodes need it to reach other machines
//! cargo run --example bootstrap -- --bind 0.0.0.0:4700
//! cargo run --example bootstrap -- --bind 0.0.0.0:4700 --network a --network b --network c
//! ```
//!
//! It runs one node per network, on consecutive ports (4700, 4701, ...). The keys are stored in
//! `--data-dir`, so the ids survive a restart, and with fixed ports so do the tickets. These are
//! ordinary nodes: peers that have found each other do not depend on them. The DHT and relays are
//! off unless you pass `--offline=false`.

use std::{env, path::PathBuf};

use anyhow::bail;
use futures::future::join_all;
use mosaik::{Network, discovery::Event, primitives::ShortFmtExt};
use tokio::sync::broadcast::error::RecvError;

#[mosaik::main("mosaik-examples", offline = true, tags = ["bootstrap"], data_dir = data_dir())]
async fn main(networks: Vec<Network>) -> anyhow::Result<()> {
    println!("Other nodes join with the same --network, and its flag below:");
    networks.iter().for_each(print_flags);
    println!("\nFor example: cargo run --example group-chat -- --nickname Alice --network ..");

    join_all(networks.iter().map(log_peers)).await;
    bail!("all networks have shut down")
}

/// Prints the flags with which other nodes reach this one.
fn print_flags(network: &Network) {
    let name = network.name();
    let local = network.local();
    let addresses: Vec<String> = local.addr().ip_addrs().map(ToString::to_string).collect();

    println!("\nNetwork `{name}`: node {}, listening on {}.", local.id(), addresses.join(", "));
    println!("  --bootstrap {}", local.ticket());
    println!("or, by host name and port:");
    println!("  --bootstrap {}@HOST:PORT", local.id());
}

/// Logs joining and leaving peers until the node shuts down.
async fn log_peers(network: &Network) {
    let name = network.name();
    let mut events = network.discovery().events();
    for peer in network.discovery().catalog().peers() {
        tracing::info!(network = name, peer = %peer.id().short(), "peer known");
    }

    loop {
        match events.recv().await {
            Ok(Event::PeerDiscovered(peer)) => {
                let streams = peer.streams().len();
                tracing::info!(network = name, peer = %peer.id().short(), streams, "peer joined");
            }
            Ok(Event::PeerUpdated(_)) => {}
            Ok(Event::PeerDeparted(peer)) => {
                tracing::info!(network = name, peer = %peer.short(), "peer left");
            }
            Err(RecvError::Lagged(missed)) => {
                tracing::warn!(network = name, missed, "missed discovery events");
            }
            Err(RecvError::Closed) => return,
        }
    }
}

/// Returns the default data directory, following the XDG convention.
fn data_dir() -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.filter(|path| path.is_absolute());
    let state = state.or_else(|| Some(env::home_dir()?.join(".local/state")))?;
    Some(state.join("mosaik-examples/bootstrap"))
}
