//! Nodes that share nothing but the network's name find each other through a DHT, here one of a few nodes on
//! loopback.

use std::{
    io::ErrorKind,
    net::{SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

use mainline::Testnet;
use mosaik::{
    Network, NetworkId, SecretKey,
    iroh::RelayMode,
    network::{AddressServices, NetworkBuilder},
};
use mosaik_tests::{eventually, secs, unique_name};

use super::{alone, key, knows};

/// Starts a DHT of `nodes` nodes, which stops when dropped.
async fn dht(nodes: usize) -> Testnet {
    let build = move || Testnet::builder(nodes).build();
    tokio::task::spawn_blocking(build).await.unwrap().unwrap()
}

/// A node of an open network, as [`unopened`] has it.
fn online(name: &str) -> NetworkBuilder {
    unopened(name).open()
}

/// A node on loopback that could use the internet, and has nothing to use there.
fn unopened(name: &str) -> NetworkBuilder {
    mosaik_tests::trace();
    Network::builder(name)
        .bind(SocketAddr::from(([127, 0, 0, 1], 0)))
        .with_relay_mode(RelayMode::Disabled)
        .with_address_services(AddressServices::Disabled)
}

fn node(name: &str, dht: &Testnet) -> NetworkBuilder {
    online(name).with_discovery(alone().with_dht_nodes(&dht.bootstrap))
}

async fn until_all_know_all(nodes: &[Network], limit: Duration) -> Duration {
    let others = nodes.len() - 1;
    let holds =
        || nodes.iter().all(|node| node.discovery().catalog().signed_peers_count() == others);
    eventually(limit, "all nodes", holds).await
}

/// Nodes with these keys, at ports of their own.
async fn start(name: &str, dht: &Testnet, keys: &[SecretKey]) -> Vec<Network> {
    let mut nodes = Vec::new();
    for key in keys {
        nodes.push(node(name, dht).with_secret_key(key.clone()).build().await.unwrap());
    }
    nodes
}

/// Starts `count` nodes together, then restarts them on other ports, with one replaced by a new
/// node. Their old DHT records are then stale.
async fn together(count: usize, limit: Duration) {
    let (name, dht) = (unique_name(), dht(5).await);
    let mut keys: Vec<_> = std::iter::repeat_with(key).take(count).collect();
    for what in ["found each other", "found each other again"] {
        let begun = Instant::now();
        let nodes = start(&name, &dht, &keys).await;
        until_all_know_all(&nodes, limit).await;
        let took = begun.elapsed();
        println!("{count} nodes {what} through the DHT after {took:.1?}");
        for node in nodes {
            node.shutdown().await;
        }
        keys[0] = key();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_only_a_random_id_find_each_other() {
    let (id, dht) = (NetworkId::random().to_string(), dht(5).await);
    let mut nodes = Vec::new();
    for _ in 0..3 {
        let node = unopened(&id).with_discovery(alone().with_dht_nodes(&dht.bootstrap));
        nodes.push(node.build().await.unwrap());
    }
    until_all_know_all(&nodes, secs(30)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_concurrent_nodes_find_each_other() {
    together(10, secs(30)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a thread for each node's DHT; run by hand"]
async fn thirty_five_concurrent_nodes_find_each_other() {
    together(35, secs(60)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_is_found_again_after_it_has_died_and_moved() {
    let (name, dht, moving) = (unique_name(), dht(5).await, key());
    let with_key = |key: &SecretKey| node(&name, &dht).with_secret_key(key.clone()).build();
    let early = with_key(&moving).await.unwrap();
    let before = early.local().addr();
    let late = with_key(&key()).await.unwrap();
    let both = |a: &Network, b: &Network| knows(a, b) && knows(b, a);
    let took = eventually(secs(15), "each other", || both(&early, &late)).await;
    println!("2 nodes found each other through the DHT after {took:.1?}");
    early.shutdown().await;
    late.shutdown().await;
    // Both nodes' DHT records are now stale.
    let moved = with_key(&moving).await.unwrap();
    assert_ne!(moved.local().addr(), before);
    let newcomer = with_key(&key()).await.unwrap();
    eventually(secs(15), "the moved node", || both(&moved, &newcomer)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_dht_blocks_nothing_and_offline_nodes_skip_it() {
    let [unused, silent] = [0, 1].map(|_| UdpSocket::bind("127.0.0.1:0").unwrap());
    unused.set_nonblocking(true).unwrap();
    silent.set_nonblocking(true).unwrap();
    let name = unique_name();
    let beginning_with = |socket: &UdpSocket| {
        let node = socket.local_addr().unwrap().to_string();
        online(&name).with_discovery(alone().with_dht_nodes([node]))
    };
    let offline = beginning_with(&unused).offline().build().await.unwrap();
    let begun = Instant::now();
    let online = beginning_with(&silent).build().await.unwrap();
    assert!(begun.elapsed() < secs(1));
    let is_asked = || silent.recv(&mut [0; 2000]).is_ok();
    eventually(secs(10), "a request", is_asked).await;
    let begun = Instant::now();
    online.shutdown().await;
    assert!(begun.elapsed() < secs(1));
    // It started earlier.
    assert_eq!(unused.recv(&mut [0; 2000]).unwrap_err().kind(), ErrorKind::WouldBlock);
    offline.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secret_keeps_others_out() {
    let (name, dht) = (unique_name(), dht(5).await);
    let members = [0, 1].map(|_| node(&name, &dht).secret("of the members").build());
    let [a, b] = members.map(|member| async { member.await.unwrap() });
    let (a, b, outsider) = tokio::join!(a, b, async { node(&name, &dht).build().await.unwrap() });
    eventually(secs(15), "the members", || knows(&a, &b) && knows(&b, &a)).await;
    assert_eq!(outsider.discovery().catalog().signed_peers_count(), 0);
    assert_eq!(a.discovery().catalog().signed_peers_count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_leads_to_another_network_does_no_harm() {
    let (name, dht, keys) = (unique_name(), dht(5).await, [key(), key()]);
    let former = start(&name, &dht, &keys).await;
    until_all_know_all(&former, secs(30)).await;
    let mut foreign = Vec::new();
    for (node, key) in former.into_iter().zip(keys) {
        let address = *node.local().addr().ip_addrs().next().unwrap();
        node.shutdown().await;
        eventually(secs(10), "the port", || UdpSocket::bind(address).is_ok()).await;
        let other = Network::builder(unique_name().as_str()).offline().with_discovery(alone());
        foreign.push(other.bind(address).with_secret_key(key).build().await.unwrap());
    }
    let members = start(&name, &dht, &[key(), key()]).await;
    eventually(secs(30), "each other", || knows(&members[0], &members[1])).await;
    assert!(foreign.iter().all(|it| !knows(&members[0], it) && !knows(it, &members[0])));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_rejoins_the_remaining_peers() {
    let (name, dht, killed) = (unique_name(), dht(5).await, key());
    let staying = node(&name, &dht).build().await.unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let builder = node(&name, &dht).with_secret_key(killed);
    let first = runtime.spawn(builder.clone().build()).await.unwrap().unwrap();
    eventually(secs(30), "the first life", || knows(&staying, &first)).await;
    // Its tasks end without a goodbye.
    runtime.shutdown_background();
    let again = builder.build().await.unwrap();
    eventually(secs(30), "the second life", || knows(&again, &staying)).await;
}
