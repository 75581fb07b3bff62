//! Procedures beside members that are evicted, lost or replaced.

use mosaik::{
    Network,
    collections::{Map, StoreId},
    groups::{Group, KeptResponses, OperateError},
    network::RotatedKeys,
    testing::{Faults, reconfigure},
};
use mosaik_tests::{
    ledger::{Ledger, LedgerSettings},
    node_log::NodeLog,
    secs, within,
};
use tokio::time::{sleep, timeout};

use super::simulated::join;

fn with_quorum(node: &Network, quorum: usize) -> Group<Ledger> {
    LedgerSettings { quorum, ..LedgerSettings::FIRST }.builder(node).join()
}

fn leader(members: &[Group<Ledger>]) -> &Group<Ledger> {
    members.iter().find(|member| member.is_leader()).unwrap()
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn scrub_names_removed_members_until_they_return_or_are_evicted(mut nodes: [Network; 5]) {
    let _voters = join(&nodes[..3]).await;
    let learners = [3, 4].map(|node| nodes[node].local().id());
    for node in [3, 4] {
        let _learner = join(&nodes[node..=node]).await;
        nodes[node].leave().await;
        sleep(secs(30)).await;
    }

    (0..3).for_each(|node| nodes.cut_power(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = join(&nodes[..3]).await;
    let report = members[0].scrub(KeptResponses::Keep).await.unwrap();
    assert!(learners.iter().all(|peer| report.pending.contains_key(peer)), "{report:?}");

    leader(&members).evict(learners[1]).await.unwrap();
    nodes.restart(3).await;
    let _returned = join(&nodes[3..4]).await;
    let report = members[0].scrub(KeptResponses::Keep).await.unwrap();
    assert_eq!((report.scrubbed.len(), report.pending.len()), (4, 0), "{report:?}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn scrubs_during_a_split_lose_no_write(nodes: [Network; 3]) {
    let maps = nodes.each_ref().map(|node| Map::<u8, u8>::new(node, "bank.rates"));
    sleep(secs(10)).await;
    nodes.partition(&[&[0], &[1, 2]]);
    sleep(secs(30)).await;
    maps[0].insert(0, 0).await.unwrap();
    maps[1].insert(1, 1).await.unwrap();

    assert!(matches!(maps[0].scrub(KeptResponses::Keep).await, Err(OperateError::Split(_))));
    assert_eq!(maps[1].scrub(KeptResponses::Keep).await.unwrap().scrubbed.len(), 2);

    nodes.heal();
    sleep(secs(30)).await;
    assert_eq!(maps.each_ref().map(Map::len), [2; 3]);
    assert_eq!(maps[0].scrub(KeptResponses::Keep).await.unwrap().scrubbed.len(), 3);
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn eviction_outlasts_a_restart_of_all_members(mut nodes: [Network; 3]) {
    let members = join(&nodes).await;
    let evicted = members.iter().position(|member| !member.is_leader()).unwrap();
    leader(&members).evict(nodes[evicted].local().id()).await.unwrap();

    (0..3).for_each(|node| nodes.cut_power(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = nodes.each_ref().map(|node| with_quorum(node, 3));
    sleep(secs(20)).await;

    leader(&members).once(1).pay(1).await.unwrap();
    sleep(secs(5)).await;
    assert!(members[evicted].read(|ledger| ledger.payments.is_empty()));
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn recovered_group_waits_only_for_a_raised_quorum(mut nodes: [Network; 3]) {
    let members = join(&nodes).await;
    (1..3).for_each(|node| nodes.crash(node));
    sleep(secs(10)).await;
    members[0].recover().await.unwrap();

    for (quorum, serves) in [(3, true), (5, false), (3, true)] {
        nodes.restart(0).await;
        let member = with_quorum(&nodes[0], quorum);
        assert_eq!(timeout(secs(60), member.when().online()).await.is_ok(), serves, "{quorum}");
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn stored_group_does_not_yield_to_the_longer_log_of_an_empty_node(mut nodes: [Network; 2]) {
    let stored = with_quorum(&nodes[0], 1);
    within(secs(60), "the ledger", stored.when().online()).await;
    stored.once(7).pay(7).await.unwrap();
    nodes[0].leave().await;

    let founded = with_quorum(&nodes[1], 1);
    within(secs(60), "another ledger", founded.when().online()).await;
    for id in 0..5 {
        founded.once(id).pay(id).await.unwrap();
    }

    let log = NodeLog::listen();
    nodes.restart(0).await;
    let stored = with_quorum(&nodes[0], 1);
    sleep(secs(60)).await;
    assert_eq!([stored, founded].map(|side| side.read(|ledger| ledger.payments.len())), [1, 5]);
    assert_eq!(log.count("runs twice"), 1);
}

fn short_id(map: &Map<u8, u8>) -> String {
    map.group_id().as_bytes()[..5].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Rotates a map's key on all members but the leader, and then starts the last node with the old key.
async fn check_missed_rotation(nodes: &mut [Network; 5], id: StoreId, both_keys: RotatedKeys) {
    let open = |node: &Network| Map::<u8, u8>::new(node, id);
    let mut maps = Vec::from_iter(nodes[..4].iter().map(open));
    sleep(secs(10)).await;
    maps[0].insert(0, 0).await.unwrap();
    let report = nodes[0].inspector().status(nodes[0].local().id()).await.unwrap();
    let leader = report.members[0].leader.unwrap();
    let forgotten = nodes.iter().position(|node| node.local().id() == leader).unwrap();
    let name = short_id(&maps[0]);

    for keys in [both_keys, RotatedKeys::new("new")] {
        for node in (0..4).filter(|node| *node != forgotten) {
            reconfigure(nodes, node, |builder| builder.with_rotated_keys(&name, keys)).await;
            maps[node] = open(&nodes[node]);
            sleep(secs(15)).await;
        }
    }

    sleep(secs(60)).await;
    for (node, map) in maps.iter().enumerate() {
        assert_eq!(map.insert(1, 1).await.is_err(), node == forgotten, "node {node}");
        assert_eq!(map.get(&0), Some(0), "node {node}");

        let reasons = nodes[node].readiness().reasons().concat();
        assert_eq!(reasons.contains("missed a rotation"), node == forgotten, "{reasons}");
    }
    nodes[forgotten].leave().await;

    nodes.restart(4).await;
    let late = open(&nodes[4]);
    assert!(timeout(secs(60), late.when().online()).await.is_err());
    assert!(nodes[4].readiness().reasons().concat().contains("runs it under another key"));
}

#[mosaik::network_test(sim, seed = 1)]
async fn writers_with_the_original_key_neither_lead_nor_fork(mut nodes: [Network; 5]) {
    let secret_id = StoreId::from_bytes([7; 32]);
    check_missed_rotation(&mut nodes, secret_id, RotatedKeys::new("new").with_original()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn writers_with_only_the_public_name_neither_lead_nor_fork(mut nodes: [Network; 5]) {
    let id = StoreId::from("bank.rates");
    check_missed_rotation(&mut nodes, id, RotatedKeys::new("new").with_original()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn writers_with_an_earlier_rotated_key_neither_lead_nor_fork(mut nodes: [Network; 5]) {
    let id = StoreId::from("bank.rates");
    let name = short_id(&Map::new(&nodes[0], id));
    for node in 0..5 {
        let keys = RotatedKeys::new("old");
        reconfigure(&mut nodes, node, |builder| builder.with_rotated_keys(&name, keys)).await;
    }
    check_missed_rotation(&mut nodes, id, RotatedKeys::new("new").with_previous("old")).await;
}
