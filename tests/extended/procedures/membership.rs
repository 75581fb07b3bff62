//! Procedures beside members that are evicted, lost or replaced.

use std::fs;

use futures::FutureExt;
use mosaik::{
    Group, Network, UniqueId,
    collections::{CollectionConfig, Map},
    groups::{KeptResponses, OperateError, Quorum, Storage},
    network::RotatedKeys,
    testing::{DiskCondition, DiskFaults, Faults, reconfigure},
};
use mosaik_extended_tests::ledger::{Ledger, LedgerSettings};
use mosaik_tests::{eventually, lone, node_log::NodeLog, private_dir, secs, unique_name, within};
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
        nodes[node].clone().shutdown().await;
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
    let maps = nodes.each_ref().map(|node| open_rates(node, Storage::Memory));
    sleep(secs(10)).await;
    nodes.partition(&[&[0], &[1, 2]]);
    sleep(secs(30)).await;
    maps[0].insert(0, 0).await.unwrap();
    maps[1].insert(1, 1).await.unwrap();

    std::assert_matches!(maps[0].scrub(KeptResponses::Keep).await, Err(OperateError::Split(_)));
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
    nodes[0].clone().shutdown().await;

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

/// Rotates a map's key on all writers but the leader. Returns their maps, and the position of that writer.
async fn miss_rotation(
    nodes: &mut [Network],
    open: impl Fn(&Network) -> Map<u8, u8>,
    both_keys: RotatedKeys,
) -> (Vec<Map<u8, u8>>, usize) {
    let mut maps = Vec::from_iter(nodes.iter().map(&open));
    sleep(secs(10)).await;
    maps[0].insert(0, 0).await.unwrap();
    let report = nodes[0].inspector().status(nodes[0].local().id()).await.unwrap();
    let leader = report.members[0].leader.unwrap();
    let forgotten = nodes.iter().position(|node| node.local().id() == leader).unwrap();
    let name = short_id(&maps[0]);

    for keys in [both_keys, RotatedKeys::new("new")] {
        for node in (0..nodes.len()).filter(|node| *node != forgotten) {
            reconfigure(nodes, node, |builder| builder.with_rotated_keys(&name, keys)).await;
            maps[node] = open(&nodes[node]);
            sleep(secs(15)).await;
        }
    }

    sleep(secs(60)).await;
    (maps, forgotten)
}

fn has_missed_rotation(node: &Network) -> bool {
    node.readiness().reasons().concat().contains("missed a rotation")
}

/// Leaves one writer out of a rotation, and then starts the last node with the old key. Returns the reason
/// why that node is unready.
async fn check_missed_rotation(
    nodes: &mut [Network; 5],
    id: UniqueId,
    both_keys: RotatedKeys,
) -> String {
    let open = |node: &Network| Map::<u8, u8>::new(node, id);
    let (maps, forgotten) = miss_rotation(&mut nodes[..4], open, both_keys).await;
    for (node, map) in maps.iter().enumerate() {
        assert_eq!(map.insert(1, 1).await.is_err(), node == forgotten, "node {node}");
        assert_eq!(map.get(&0), Some(0), "node {node}");
        assert_eq!(has_missed_rotation(&nodes[node]), node == forgotten, "node {node}");
    }
    nodes[forgotten].clone().shutdown().await;

    nodes.restart(4).await;
    let late = open(&nodes[4]);
    assert!(timeout(secs(60), late.when().online()).await.is_err());
    nodes[4].readiness().reasons().concat()
}

#[mosaik::network_test(sim, seed = 1)]
async fn writers_with_the_original_key_neither_lead_nor_fork(mut nodes: [Network; 5]) {
    let secret_id = UniqueId::from_bytes([7; 32]);
    let both_keys = RotatedKeys::new("new").with_original();
    let reason = check_missed_rotation(&mut nodes, secret_id, both_keys).await;
    assert!(reason.contains("missed a rotation"), "{reason}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn writers_with_only_the_public_name_neither_lead_nor_fork(mut nodes: [Network; 5]) {
    let id = UniqueId::from("bank.rates");
    let both_keys = RotatedKeys::new("new").with_original();
    let reason = check_missed_rotation(&mut nodes, id, both_keys).await;
    assert!(reason.contains("missed a rotation"), "{reason}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn writers_with_an_earlier_rotated_key_neither_lead_nor_fork(mut nodes: [Network; 5]) {
    let id = UniqueId::from("bank.rates");
    let name = short_id(&Map::new(&nodes[0], id));
    for node in 0..5 {
        let keys = RotatedKeys::new("old");
        reconfigure(&mut nodes, node, |builder| builder.with_rotated_keys(&name, keys)).await;
    }

    let both_keys = RotatedKeys::new("new").with_previous("old");
    let reason = check_missed_rotation(&mut nodes, id, both_keys).await;
    assert!(reason.contains("runs it under another key"), "{reason}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn writer_that_was_cut_off_during_a_rotation_goes_offline(mut nodes: [Network; 3]) {
    let mut maps = nodes.each_ref().map(|node| open_rates(node, Storage::Memory));
    sleep(secs(10)).await;

    let (name, keys) = (short_id(&maps[0]), RotatedKeys::new("new"));
    nodes.partition(&[&[0], &[1, 2]]);
    for node in [1, 2] {
        reconfigure(&mut nodes, node, |builder| builder.with_rotated_keys(&name, keys)).await;
        maps[node] = open_rates(&nodes[node], Storage::Memory);
    }
    nodes.heal();
    sleep(secs(60)).await;

    assert!(maps[0].insert(1, 1).await.is_err());
    assert!(has_missed_rotation(&nodes[0]));
    maps[1].insert(1, 1).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn one_stray_writer_with_a_rotated_key_does_not_stop_a_lone_one(mut nodes: [Network; 2]) {
    let map = open_rates(&nodes[0], Storage::Memory);
    sleep(secs(10)).await;

    let (name, keys) = (short_id(&map), RotatedKeys::new("new"));
    reconfigure(&mut nodes, 1, |builder| builder.with_rotated_keys(&name, keys)).await;
    let _stray = open_rates(&nodes[1], Storage::Memory);
    sleep(secs(60)).await;

    map.insert(1, 1).await.unwrap();
    assert!(!has_missed_rotation(&nodes[0]));
}

fn open_rates(node: &Network, storage: Storage) -> Map<u8, u8> {
    let config = CollectionConfig::default().with_quorum(Quorum::Elastic).with_storage(storage);
    Map::new_with_config(node, "bank.rates", config)
}

/// Leaves one writer out of a rotation, stops the others, and restarts it. Returns its map and position.
async fn check_lone_old_writer(nodes: &mut [Network], storage: Storage) -> (Map<u8, u8>, usize) {
    let open = |node: &Network| open_rates(node, storage);
    let (maps, forgotten) =
        miss_rotation(nodes, open, RotatedKeys::new("new").with_original()).await;

    for node in (0..nodes.len()).filter(|node| *node != forgotten) {
        nodes.cut_power(node);
    }
    sleep(secs(60)).await;
    assert!(maps[forgotten].insert(1, 1).await.is_err());
    assert!(has_missed_rotation(&nodes[forgotten]));

    nodes.cut_power(forgotten);
    nodes.restart(forgotten).await;
    let map = open(&nodes[forgotten]);
    assert!(timeout(secs(300), map.when().online()).await.is_err());
    assert!(has_missed_rotation(&nodes[forgotten]));
    (map, forgotten)
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn lone_old_writer_stays_offline_until_it_has_the_new_key(mut nodes: [Network; 2]) {
    let (map, forgotten) = check_lone_old_writer(&mut nodes, Storage::Memory).await;

    let (name, keys) = (short_id(&map), RotatedKeys::new("new"));
    reconfigure(&mut nodes, forgotten, |builder| builder.with_rotated_keys(&name, keys)).await;
    let map = open_rates(&nodes[forgotten], Storage::Memory);
    timeout(secs(300), map.when().online()).await.unwrap();
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn lone_old_writer_stays_offline_until_the_rotation_is_undone(mut nodes: [Network; 3]) {
    let (map, forgotten) = check_lone_old_writer(&mut nodes, Storage::Disk).await;

    let (name, keys) = (short_id(&map), RotatedKeys::new("new").with_original());
    let others = Vec::from_iter((0..3).filter(|node| *node != forgotten));
    let mut maps = Vec::new();
    for &node in &others {
        reconfigure(&mut nodes, node, |builder| builder.with_rotated_keys(&name, keys)).await;
        maps.push(open_rates(&nodes[node], Storage::Disk));
    }
    sleep(secs(60)).await;
    map.insert(1, 1).await.unwrap();

    // The record is gone too, so the writer may go on alone.
    (0..3).for_each(|node| nodes.cut_power(node));
    nodes.restart(forgotten).await;
    let map = open_rates(&nodes[forgotten], Storage::Disk);
    timeout(secs(300), map.when().online()).await.unwrap();
    assert_eq!(map.get(&0), Some(0));
}

#[tokio::test]
async fn unreadable_record_of_a_rotation_keeps_a_writer_offline_until_it_is_deleted() {
    let directory = private_dir().unwrap();
    let network = unique_name();
    let start = async || {
        let node = lone(&network).data_dir(directory.path()).build().await.unwrap();
        let map = open_rates(&node, Storage::Memory);
        (node, map)
    };

    let (node, map) = start().await;
    let number = u64::from_be_bytes(*map.group_id().as_bytes().first_chunk().unwrap());
    let name = format!("{number:016x}.outdated");
    let file = directory.path().join("groups").join(&name);
    node.shutdown().await;
    fs::create_dir_all(file.parent().unwrap()).unwrap();

    let unknown_content = [&[0xff][..], blake3::hash(&[0xff]).as_bytes()].concat();
    for content in [&b"damaged"[..], &unknown_content] {
        fs::write(&file, content).unwrap();
        let (node, map) = start().await;
        let names_file = || node.readiness().reasons().concat().contains(&name);
        eventually(secs(20), "the file's name in the readiness", names_file).await;
        assert!(map.when().online().now_or_never().is_none());

        fs::remove_file(&file).unwrap();
        within(secs(20), "the writer", map.when().online()).await;
        node.shutdown().await;
    }
}

#[mosaik::network_test(sim, disk, seed = 1, seeds = 4)]
async fn recovery_outlasts_a_late_append_of_the_dead_leader(nodes: [Network; 3]) {
    let members = join(&nodes).await;
    let survivor = members.iter().position(|member| !member.is_leader()).unwrap();
    nodes.set_disk(survivor, DiskCondition::Slow(secs(1)));
    for payment in 0..20 {
        leader(&members).once(payment).pay(payment).await.unwrap();
        sleep(secs(1) / 4).await;
    }
    (0..3).filter(|node| *node != survivor).for_each(|node| nodes.crash(node));

    // It is refused until the member has noticed the loss.
    let recovered = loop {
        match members[survivor].recover().await {
            Err(OperateError::Unsuitable(..)) => sleep(secs(1) / 10).await,
            outcome => break outcome,
        }
    };
    recovered.unwrap();
    assert_eq!(members[survivor].members().voters, [nodes[survivor].local().id()]);

    nodes.set_disk(survivor, DiskCondition::Sound);
    sleep(secs(5)).await;
    members[survivor].once(20).pay(20).await.unwrap();
}
