//! Procedures beside members that are evicted, lost or replaced.

use mosaik::{
    Network,
    collections::Map,
    groups::{Group, KeptResponses, OperateError},
    network::RotatedKeys,
    testing::reconfigure,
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

#[mosaik::network_test(sim, seed = 1)]
async fn writers_without_the_rotated_key_neither_reform_nor_found(mut nodes: [Network; 4]) {
    let open = |node: &Network| Map::<u8, u8>::new(node, "bank.rates");
    let mut maps = Vec::from_iter(nodes[..3].iter().map(open));
    for keys in [RotatedKeys::new("new").with_previous("bank.rates"), RotatedKeys::new("new")] {
        for (node, map) in maps[..2].iter_mut().enumerate() {
            sleep(secs(10)).await;
            reconfigure(&mut nodes, node, |builder| builder.with_rotated_keys("bank.rates", keys))
                .await;
            *map = open(&nodes[node]);
        }
    }

    sleep(secs(60)).await;
    maps[0].insert(1, 1).await.unwrap();
    assert!(maps[2].insert(2, 2).await.is_err());
    nodes[2].leave().await;

    nodes.restart(3).await;
    let late = open(&nodes[3]);
    sleep(secs(60)).await;
    assert!(late.insert(2, 2).await.is_err());
    assert!(nodes[3].readiness().reasons().concat().contains("rotated keys differ"));
}
