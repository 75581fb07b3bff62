//! A long-lived entry node: the first that others meet, under an id that stays the same.
//!
//! ```sh
//! cargo run --example bootstrap -- --bind 0.0.0.0:4700
//! cargo run --example bootstrap -- --bind 0.0.0.0:4700 --network a --network b --network c
//! ```
//!
//! It serves each network that is named by a node of its own, at a port of its own: the second one
//! at 4701, and so on. Their keys are kept in a directory (`--data-dir`), so that their ids, and with
//! fixed ports their whole tickets, outlive them. They are nodes like all others: once the others have
//! met, nobody needs them any more. They use no DHT and no relay without `--offline=false`.

use std::{env, path::PathBuf};

use anyhow::bail;
use futures::future::join_all;
use mosaik::{Network, discovery::Event, primitives::ShortFmtExt};
use tokio::sync::broadcast::error::RecvError;

#[mosaik::main("mosaik-examples", offline = true, tags = ["bootstrap"], data_dir = data_dir())]
async fn main(networks: Vec<Network>) -> anyhow::Result<()> {
    println!("Others get in with the line of their network:");
    networks.iter().for_each(introduce);
    println!("\nFor example: cargo run --example group-chat -- --nickname Alice --network ..");
    join_all(networks.iter().map(watch)).await;
    bail!("no network is left")
}

/// Prints how others find this node.
fn introduce(network: &Network) {
    let (name, local) = (network.name(), network.local());
    let addresses: Vec<String> = local.addr().ip_addrs().map(ToString::to_string).collect();
    println!("\nIn `{name}` this is node {}, at {}.", local.id(), addresses.join(", "));
    println!("  --network {name} --bootstrap {}", local.ticket());
    println!("or, wherever it can be reached by a name and a port,");
    println!("  --network {name} --bootstrap {}@HOST:PORT", local.id());
}

/// Logs who comes and goes, for as long as the node is up.
async fn watch(network: &Network) {
    let (name, mut events) = (network.name(), network.discovery().events());
    for peer in network.discovery().catalog().peers() {
        tracing::info!(network = name, peer = %peer.id().short(), "is here");
    }
    loop {
        match events.recv().await {
            Ok(Event::PeerDiscovered(peer)) => {
                let streams = peer.streams().len();
                tracing::info!(network = name, peer = %peer.id().short(), streams, "came");
            }
            Ok(Event::PeerUpdated(_)) => {}
            Ok(Event::PeerDeparted(peer)) => {
                tracing::info!(network = name, peer = %peer.short(), "left");
            }
            Err(RecvError::Lagged(missed)) => {
                tracing::warn!(network = name, missed, "too many came and went");
            }
            Err(RecvError::Closed) => return,
        }
    }
}

/// Where programs of this user keep what they need again, by the XDG convention.
fn data_dir() -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.filter(|path| path.is_absolute());
    let state = state.or_else(|| Some(env::home_dir()?.join(".local/state")))?;
    Some(state.join("mosaik-examples/bootstrap"))
}
