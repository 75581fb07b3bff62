//! Nodes with TCP lanes, beside one without them.

use mosaik::{
    collections::{CollectionConfig, Map},
    groups::Quorum,
    inspect::NodeReport,
};
use mosaik_tests::{discover_all, lone, unique_name};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_shows_who_uses_tcp() {
    let name = unique_name();
    let mut nodes = Vec::new();
    for has_tcp in [true, true, true, false] {
        nodes.push(lone(&name).with_tcp_lanes(has_tcp).build().await.unwrap());
    }
    discover_all(&nodes).await;
    let [member, client, consumer, plain] = &nodes[..] else { unreachable!() };

    let producer = member.streams().produce::<String>();
    let consumers = [consumer, plain].map(|node| node.streams().consume::<String>());
    within(secs(20), "both consumers", producer.when().subscribed().minimum_of(2)).await;
    let item = "x".repeat(100_000);
    producer.send(item.clone()).await.unwrap();
    for mut consumer in consumers {
        assert_eq!(within(secs(20), "the item", consumer.recv()).await, Some(item.clone()));
    }

    let config = || CollectionConfig::default().with_quorum(Quorum::Strict(1));
    let map = Map::<u8, u64>::new_with_config(member, "counts", config());
    within(secs(20), "the map", map.when().online()).await;
    let remote = Map::<u8, u64>::client_with_config(client, "counts", config());
    let uses_tcp = |report: NodeReport| report.tcp_peers.contains(&client.local().id());
    let writing = async {
        while !uses_tcp(plain.inspector().status(member.local().addr()).await.unwrap()) {
            remote.insert(0, 0).await.unwrap();
        }
        remote.insert(0, 7).await.unwrap();
    };
    within(secs(20), "the client's lane", writing).await;
    assert_eq!(map.get(&0), Some(7));

    let table = succeeds(&mut observing(&name, member, "peers")).await;
    assert_has(&table, &["CARRIER", "TCP to 2 peers", "TCP to 1 peer", "QUIC"]);
}
