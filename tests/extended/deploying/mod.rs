//! Deployment behaviour: readiness, draining, leaving and mismatched groups.

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    network::NetworkBuilder,
    testing::{Simulation, simulate},
};
use mosaik_tests::{secs, trace, within};

mod draining;
mod failures;
mod leaving;
mod misfits;
#[cfg(unix)]
mod program;
mod readiness;
mod relays;
mod restarts;
mod roles;

type Stock = Map<u64, u64>;

/// Runs a simulation with the seed in `MOSAIK_SEED`, or else with 1.
fn simulated(test: impl AsyncFnOnce(Simulation)) {
    simulated_with(1, test);
}

/// Runs a simulation with the seed in `MOSAIK_SEED`, or else with `seed`.
fn simulated_with(seed: u64, test: impl AsyncFnOnce(Simulation)) {
    trace();
    simulate(
        std::env::var("MOSAIK_SEED").map_or(seed, |seed| seed.parse().unwrap()),
        |simulation| async move { test(simulation).await },
    );
}

/// Starts a node that dials these peers.
async fn start<'a>(
    builder: NetworkBuilder,
    peers: impl IntoIterator<Item = &'a Network>,
) -> Network {
    let node = builder.build().await.unwrap();
    for peer in peers {
        node.discovery().dial(peer.local().addr()).await;
    }
    node
}

fn stock(node: &Network) -> Stock {
    stock_with(node, CollectionConfig::default())
}

fn stock_with(node: &Network, config: CollectionConfig) -> Stock {
    Map::writer_with_config(node, "shop.stock", config)
}

async fn fill(stock: &Stock, entries: u64) {
    within(secs(30), "the map", stock.when().online()).await;
    stock.extend((0..entries).map(|key| (key, key))).await.unwrap();
}

async fn ready(node: &Network) {
    let waited = tokio::time::timeout(secs(60), node.readiness().wait()).await;
    assert_eq!(waited, Ok(Ok(())), "{:?}", node.readiness());
}

/// Returns the reasons why a node is not ready, one a line.
fn reasons(node: &Network) -> String {
    node.readiness().reasons().join("\n")
}

#[cfg(not(unix))]
#[test]
#[ignore = "the tests of `program` need Unix sockets"]
fn program() {
    panic!("not on this system");
}
