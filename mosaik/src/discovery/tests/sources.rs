//! Tests of the handling of addresses that sources find.

use super::*;

fn address(seed: u64) -> EndpointAddr {
    let mut key = [7; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    EndpointAddr::new(SecretKey::from_bytes(&key).public())
}

#[tokio::test(start_paused = true)]
async fn two_groups_become_one_when_a_source_finds_one_node_of_the_other() {
    let world = World::new(700);
    let left = world.nodes(6);
    let first = world.node(50, Config::builder());
    let id = first.id();
    let others = (51..56).map(|seed| world.node(seed, Config::builder().with_bootstrap(id)));
    let right: Vec<_> = std::iter::once(first).chain(others.collect::<Vec<_>>()).collect();
    converged(&left, 5 * SECOND).await;
    converged(&right, 5 * SECOND).await;
    sleep(120 * SECOND).await;
    left[3].discovery.reach.found("mdns", right[2].id().into()).await;
    let nodes: Vec<_> = left.into_iter().chain(right).collect();
    converged(&nodes, 60 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn source_with_dead_addresses_does_not_starve_others() {
    let world = World::new(701);
    let (a, b) = (world.node(1, Config::builder()), world.node(2, Config::builder()));
    let reach = a.discovery.reach.clone();
    for seed in 0..2000 {
        reach.found("mdns", address(seed)).await;
    }
    sleep(SECOND).await;
    reach.found("local", b.id().into()).await;
    a.until(SECOND, |catalog| catalog.peers_count() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_others_stay_together_when_the_bootstrap_node_is_gone() {
    let world = World::new(4);
    let mut nodes = world.nodes(10);
    converged(&nodes, 5 * SECOND).await;
    nodes.remove(0).kill().await;
    sleep(30 * SECOND).await;
    nodes[2].discovery.add_tags("after");
    let id = nodes[2].id();
    for node in &nodes {
        node.until(5 * SECOND, |catalog| catalog.get(&id).unwrap().tags().len() == 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_bootstrap_node_that_is_down_at_start_is_found_when_it_comes() {
    let world = World::new(5);
    let id = SecretKey::from_bytes(&[1; 32]).public();
    let early = world.node(2, Config::builder().with_bootstrap(id));
    sleep(60 * SECOND).await;
    assert_eq!(early.discovery.catalog().peers_count(), 0);
    let late = world.node(1, Config::builder());
    late.until(60 * SECOND, |catalog| catalog.peers_count() == 1).await;
    early.until(SECOND, |catalog| catalog.peers_count() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_bootstrap_node_that_restarts_is_found_again() {
    let world = World::new(6);
    let mut nodes = world.nodes(4);
    converged(&nodes, 5 * SECOND).await;
    let first = nodes.remove(0);
    let started = first.discovery.me().started_at();
    first.kill().await;
    sleep(SECOND).await;
    let again = world.node(1, Config::builder());
    again.until(20 * SECOND, |catalog| catalog.peers_count() == 3).await;
    let id = again.id();
    for node in &nodes {
        node.until(20 * SECOND, |catalog| {
            catalog.get(&id).is_some_and(|entry| entry.started_at() > started)
        })
        .await;
    }
}
