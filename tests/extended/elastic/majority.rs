//! Collections without options: a minority does not write, and ordinary losses need no operator.

use mosaik::{
    collections::{Cell, CollectionConfig, Error, Map, Once},
    testing::{Faults, Simulation, simulate},
};
use mosaik_tests::node_log::NodeLog;

use super::*;

type Scores = Map<u64, u64>;

fn scores(node: &Network) -> Scores {
    Map::new(node, "scores")
}

/// Opens the map on each node, writes one entry, and waits until all writers vote that may.
async fn open(nodes: &[Network]) -> Vec<Scores> {
    let maps = Vec::from_iter(nodes.iter().map(scores));
    within(secs(20), "the map", join_all(maps.iter().map(|map| map.when().online()))).await;
    maps[0].insert(0, 0).await.unwrap();
    sleep(secs(5)).await;
    maps
}

/// Starts a node with a new key.
async fn newcomer(simulation: &Simulation, peer: &Network) -> Network {
    let node = simulation.builder().build().await.unwrap();
    node.discovery().dial(peer.local().addr()).await;
    node
}

/// Checks that the map takes a write, and has the entry of [`open`].
async fn assert_heals(map: &Scores) {
    within(secs(40), "the map", map.when().online()).await;
    map.insert(1, 1).await.unwrap();
    assert_eq!(map.get(&0), Some(0));
}

async fn assert_waits(map: &Scores) {
    sleep(secs(60)).await;
    std::assert_matches!(map.insert(9, 9).await, Err(Error::Offline(..)));
}

#[track_caller]
fn assert_names_both_remedies(text: &str) {
    assert!(text.contains("recover") && text.contains("`quorum = elastic`"), "{text}");
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn results_stay_true_through_a_split(nodes: [Network; 3]) {
    let counts = nodes.each_ref().map(|node| Cell::<u64>::new(node, "count"));
    let owners = nodes.each_ref().map(|node| Once::<usize>::new(node, "owner"));
    sleep(secs(20)).await;
    nodes.partition(&[&[0, 1], &[2]]);
    sleep(secs(30)).await;

    for (node, is_majority) in [(2, false), (0, true)] {
        for _ in 0..10 {
            let counted = counts[node].update(|count| Some(count.unwrap_or(0) + 1)).await;
            assert_eq!(counted.is_ok(), is_majority, "{counted:?}");
        }
        assert_eq!(owners[node].write_first(node).await.is_ok(), is_majority);
    }

    nodes.heal();
    let has_all = || (counts[2].read(), owners[2].read()) == (Some(10), Some(0));
    eventually(secs(60), "the majority's writes", has_all).await;
}

#[test]
fn rolling_restart_with_new_keys_heals() {
    for writers in [2, 3] {
        simulate(1, async |simulation| {
            let mut nodes = simulation.nodes(writers).await;
            let mut maps = open(&nodes).await;
            for node in 0..writers {
                nodes[node].clone().shutdown().await;
                nodes[node] = newcomer(&simulation, &nodes[(node + 1) % writers]).await;
                maps[node] = scores(&nodes[node]);
                nodes[node].readiness().opened_all();
                within(secs(30), "its readiness", nodes[node].readiness().wait()).await.unwrap();
            }
            assert_heals(&maps[0]).await;
        });
    }
}

#[test]
fn kill_of_one_of_three_heals() {
    for killed in 0..3 {
        simulate(1, async |simulation| {
            let nodes = simulation.nodes(3).await;
            let maps = open(&nodes).await;
            nodes.crash(killed);
            sleep(secs(5)).await;
            assert_heals(&maps[(killed + 1) % 3]).await;
        });
    }
}

/// The third writer is a learner, whose log is as long as the voter's.
#[test]
fn one_of_two_voters_goes_on_once_the_others_key_answers_as_another_run() {
    let open = |node: &Network| {
        Scores::new_with_config(node, "scores", CollectionConfig::default().with_max_voters(2))
    };

    for killed in 0..3 {
        simulate(1, async |simulation| {
            let mut nodes = simulation.nodes(3).await;
            let maps = Vec::from_iter(nodes.iter().map(open));
            sleep(secs(10)).await;
            maps[0].insert(0, 0).await.unwrap();

            let log = NodeLog::listen();
            nodes.restart(killed).await;
            let restarted = open(&nodes[killed]);
            assert_heals(&restarted).await;
            assert_eq!(log.count("only the missing members hold"), 0, "{}", log.lines());
        });
    }
}

#[test]
fn survivor_of_a_lost_machine_is_ready_and_waits_for_recover() {
    simulate(1, async |simulation| {
        let nodes = simulation.nodes(2).await;
        let maps = open(&nodes).await;
        nodes[0].readiness().opened_all();
        within(secs(5), "its readiness", nodes[0].readiness().wait()).await.unwrap();

        nodes.crash(1);
        let other = newcomer(&simulation, &nodes[0]).await;
        let joining = scores(&other);
        assert_waits(&maps[0]).await;

        assert_eq!(nodes[0].readiness().reasons(), [""; 0]);
        assert_names_both_remedies(&maps[0].insert(9, 9).await.unwrap_err().to_string());
        assert_names_both_remedies(&maps[0].when().refusal().unwrap());
        assert_names_both_remedies(&other.readiness().reasons().concat());

        let report = other.inspector().status(nodes[0].local().id()).await.unwrap();
        assert_eq!(report.members[0].operation.quorum, Quorum::Majority);

        maps[0].recover().await.unwrap();
        assert_heals(&joining).await;
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn last_of_three_waits_though_the_others_have_restarted(mut nodes: [Network; 3]) {
    let maps = open(&nodes).await;
    nodes.crash(1);
    nodes.restart(2).await;
    nodes.restart(1).await;
    let _restarted = [scores(&nodes[1]), scores(&nodes[2])];
    assert_waits(&maps[0]).await;
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn one_of_two_on_disk_waits_for_the_others_return(mut nodes: [Network; 2]) {
    let maps = open(&nodes).await;
    nodes.crash(1);
    assert_waits(&maps[0]).await;

    nodes.restart(1).await;
    assert_heals(&scores(&nodes[1])).await;
}

#[test]
fn member_that_stops_in_a_minority_leaves_no_writing_side_behind() {
    simulate(1, async |simulation| {
        let mut nodes = simulation.nodes(3).await;
        let _voters = open(&nodes).await;
        nodes.push(newcomer(&simulation, &nodes[0]).await);
        let learner = scores(&nodes[3]);
        assert_heals(&learner).await;

        nodes.partition(&[&[0, 3], &[1, 2]]);
        sleep(secs(20)).await;
        nodes[0].clone().shutdown().await;
        assert_waits(&learner).await;
    });
}

#[test]
fn last_copy_passes_to_a_newcomer_that_would_found_an_empty_map() {
    simulate(1, async |simulation| {
        let nodes = simulation.nodes(2).await;
        let maps = open(&nodes).await;
        nodes.crash(1);
        let other = newcomer(&simulation, &nodes[0]).await;
        let joining = scores(&other);
        assert_waits(&maps[0]).await;

        nodes[0].clone().shutdown().await;
        assert_heals(&joining).await;
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn second_writer_on_a_node_cannot_differ_in_its_quorum(node: Network) {
    let elastic = CollectionConfig::default().with_quorum(Quorum::Elastic);
    let _first = Scores::new_with_config(&node, "scores", elastic);
    let failure = scores(&node).failure().unwrap().to_string();
    assert!(failure.contains("elastic, Replay, not majority, Replay"), "{failure}");

    assert!(Scores::reader(&node, "scores").failure().is_none());
}
