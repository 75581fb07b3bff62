//! A node that ends in the middle of something: soon, and with nothing in the log above INFO.

use iroh::{EndpointAddr, SecretKey};
use mosaik::{
    Network,
    futures::{StreamExt, future::join_all},
    groups::{ConsensusConfig, GroupKey, Quorum},
};
use mosaik_tests::{
    Counter, hostile::Attacker, lone, node_log::NodeLog, nodes, secs, unique_name, within,
};
use tokio::net::UdpSocket;

/// Shuts a node down. Flushing its streams takes at most 3 s.
async fn ends(node: Network) {
    within(secs(8), "the end of a node", node.shutdown()).await;
}

fn assert_quiet(log: &NodeLog) {
    let lines = log.lines();
    assert!(lines.is_empty(), "{lines}");
}

/// Has a node dial an address at which nobody answers; when this returns it does.
async fn dial_into_the_void(node: &Network) -> UdpSocket {
    let void = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let nobody = EndpointAddr::new(SecretKey::generate().public());
    // Goes on without being awaited.
    drop(node.discovery().sync_with(nobody.with_ip_addr(void.local_addr().unwrap())));
    within(secs(5), "the first packet", void.readable()).await.unwrap();
    void
}

#[tokio::test]
async fn shutdown_completes_during_a_dial() {
    let log = NodeLog::listen();
    let [node, other] = nodes::<2>().await;
    let void = dial_into_the_void(&node).await;
    ends(node).await;
    ends(other).await;
    drop(void);
    assert_quiet(&log);
}

#[tokio::test]
async fn nodes_shut_down_sequentially() {
    let log = NodeLog::listen();
    let nodes = nodes::<4>().await;
    for node in nodes {
        let void = dial_into_the_void(&node).await;
        ends(node).await;
        drop(void);
    }
    assert_quiet(&log);
}

#[tokio::test]
async fn nodes_shut_down_concurrently() {
    let log = NodeLog::listen();
    let nodes = nodes::<4>().await;
    let closed: Vec<_> = nodes.iter().flat_map(|node| [node.closed(), node.closed()]).collect();
    join_all(nodes.map(ends)).await;
    for ended in join_all(closed).await {
        ended.unwrap();
    }
    assert_quiet(&log);
}

#[tokio::test]
async fn shutdown_completes_right_after_start() {
    let log = NodeLog::listen();
    let name = unique_name();
    for _ in 0..3 {
        ends(lone(&name).build().await.unwrap()).await;
    }
    assert_quiet(&log);
}

#[tokio::test]
async fn shutdown_completes_during_a_transfer_with_unread_messages() {
    let log = NodeLog::listen();
    let [from, to] = nodes::<2>().await;
    let producer = from.streams().produce::<Vec<u8>>();
    let mut consumer = to.streams().consume::<Vec<u8>>();
    within(secs(5), "the subscription", producer.when().subscribed()).await;
    let sending =
        tokio::spawn(async move { while producer.send(vec![7; 1_000_000]).await.is_ok() {} });
    within(secs(5), "the first message", consumer.next()).await.unwrap();
    ends(from).await;
    within(secs(5), "the last send", sending).await.unwrap();
    ends(to).await;
    assert_quiet(&log);
}

#[tokio::test]
async fn shutdown_completes_during_a_handshake() {
    let log = NodeLog::listen();
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let stranger = Attacker::new(&name, node.local().addr()).await.unwrap();
    let silent = stranger.dial(b"/mosaik/1").await.unwrap();
    ends(node).await;
    within(secs(5), "word of it", silent.closed()).await;
    stranger.close().await;
    assert_quiet(&log);
}

#[tokio::test]
async fn shutdown_completes_for_a_leader_and_for_the_last_member() {
    let nodes = nodes::<3>().await;
    let join = |node: &Network| {
        let group = node.groups().with_key(GroupKey::from_secret("shutdown"));
        let group = group.with_state_machine(Counter::default()).with_quorum(Quorum::Strict(3));
        group.with_consensus_config(ConsensusConfig::fast()).join()
    };
    let groups: Vec<_> = nodes.iter().map(join).collect();
    for group in &groups {
        within(secs(20), "the group", group.when().online()).await;
    }
    let leader = groups[0].leader();
    let (leaders, others): (Vec<_>, Vec<_>) =
        nodes.into_iter().partition(|node| Some(node.local().id()) == leader);
    let log = NodeLog::listen();
    for node in leaders.into_iter().chain(others) {
        ends(node).await;
    }
    assert_quiet(&log);
}
