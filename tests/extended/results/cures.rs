//! Members of one build whose states differ.

use std::{collections::HashSet, sync::atomic::Ordering::Relaxed};

use mosaik::{
    Bytes, Group, Network, UniqueId,
    groups::{ApplyContext, GroupEvent, StateMachine, decode_state, encode_state},
    primitives::encoding::{DecodeError, EncodeError},
    private::DeliberateFault,
    testing::Deployments,
};
use mosaik_tests::{eventually, secs};
use tokio::time::sleep;

use super::{
    deploy, emitted, join, ready, recomputed, roles, start,
    v1::{Till, TillHandle},
};

fn has_problem<M: StateMachine>(member: &Group<M>, word: &str) -> bool {
    member.results_report().problem.is_some_and(|it| it.contains(word))
}

/// Returns true if all members are confirmed, and have this total.
fn agree_on(tills: &[TillHandle], total: u64) -> bool {
    tills.iter().all(|till| {
        let report = till.results_report();
        report.is_confirmed && report.differs_at.is_none() && till.read(|it| it.total) == total
    })
}

async fn clock_is_found_and_cured(nodes: &mut [Network]) {
    let tills = start(nodes).await;
    let [leader, follower, _] = roles(&tills);
    let mut events = tills[follower].events();
    tills[leader].read_clock().await.unwrap();
    // No state has a majority, so the leader's stands.
    let total = tills[leader].read(|it| it.total);
    let found = eventually(secs(10), "the report", || {
        let report = tills[follower].results_report();
        report.differs_at.is_some() || report.loads > 0
    })
    .await;
    assert_eq!(tills[follower].total().await.unwrap(), total);
    eventually(secs(30) - found, "the cure", || agree_on(&tills, total)).await;
    emitted(&mut events, |it| matches!(it, GroupEvent::Cured { .. })).await;
    assert_eq!(tills[follower].add(1).await.unwrap(), total + 1);
    assert_eq!(tills[follower].results_report().problem, None);
    assert_eq!(tills[leader].results_report().recomputed, None);
}

#[mosaik::network_test(sim, seed = 1)]
async fn command_that_reads_the_clock_is_cured_in_memory(mut nodes: [Network; 3]) {
    clock_is_found_and_cured(&mut nodes).await;
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn command_that_reads_the_clock_is_cured_on_disk(mut nodes: [Network; 3]) {
    clock_is_found_and_cured(&mut nodes).await;
}

#[test]
#[ignore = "long"]
fn clock_in_every_command_is_reported_and_costs_few_loads() {
    mosaik::testing::simulate(1, async |simulation| {
        let mut nodes = simulation.nodes(3).await;
        let tills = start(&mut nodes).await;
        // Ten minutes, with more than 50 checkpoints.
        for till in tills.iter().cycle().take(150) {
            till.read_clock().await.unwrap();
            sleep(secs(4)).await;
        }
        let reports = Vec::from_iter(tills.iter().map(|it| it.results_report()));
        assert!(reports.iter().all(|it| it.loads <= 12), "{reports:?}");
        assert!(tills.iter().any(|it| has_problem(it, "deterministic")), "{reports:?}");
        assert!(nodes.iter().all(|it| it.readiness().is_ready()));
    });
}

/// Reads the clock just after a checkpoint. Returns the leader.
async fn read_clock_after_checkpoint(tills: &[TillHandle]) -> &TillHandle {
    let leader = &tills[roles(tills)[0]];
    leader.add(1).await.unwrap();
    sleep(secs(1)).await;
    leader.read_clock().await.unwrap();
    leader
}

#[mosaik::network_test(sim, seed = 1)]
async fn next_leader_reports_a_command_that_has_read_the_clock(mut nodes: [Network; 3]) {
    let tills = start(&mut nodes).await;
    let leader = read_clock_after_checkpoint(&tills).await;
    let next = roles(&tills)[1];
    let mut events = tills[next].events();
    leader.transfer_to(nodes[next].local().id()).await.unwrap();
    recomputed(&mut events, leader.committed()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn rebuild_reports_a_command_that_has_read_the_clock(mut nodes: [Network; 3]) {
    let tills = start(&mut nodes).await;
    let leader = read_clock_after_checkpoint(&tills).await;
    let (mut events, index) = (leader.events(), leader.committed());
    leader.fail().await.unwrap_err();
    recomputed(&mut events, index).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn new_member_compares_the_last_of_many_checkpoints(mut nodes: [Network; 3]) {
    let tills = start(&mut nodes).await;
    let [leader, follower, _] = roles(&tills);
    for _ in 0..5 {
        tills[leader].add(1).await.unwrap();
        sleep(secs(10)).await;
    }
    tills[leader].read_clock().await.unwrap();
    sleep(secs(10)).await;
    let total = tills[leader].read(|it| it.total);
    let new = [deploy::<Till>(&mut nodes, follower, "v1").await];
    eventually(secs(30), "the cure", || agree_on(&new, total)).await;
}

/// Adds 1, for which the leader alone computes 8. Returns the leader.
async fn mislead(tills: &[TillHandle]) -> &TillHandle {
    let leader = &tills[roles(tills)[0]];
    leader.read(|it| it.error.store(7, Relaxed));
    assert_eq!(leader.add(1).await.unwrap(), 8);
    leader
}

#[mosaik::network_test(sim, seed = 1)]
async fn odd_leader_is_outvoted_and_cured(mut nodes: [Network; 3]) {
    let tills = start(&mut nodes).await;
    let odd = mislead(&tills).await;
    recomputed(&mut odd.events(), odd.committed()).await;
    eventually(secs(20), "the cure", || agree_on(&tills, 1)).await;
    assert!(!odd.is_leader() && odd.results_report().recomputed.is_some());
    assert_eq!(tills.iter().map(|it| it.results_report().loads).sum::<u64>(), 1);
    assert_eq!(odd.add(1).await.unwrap(), 2);
}

#[mosaik::network_test(sim, seed = 1)]
async fn leader_that_overrules_the_majority_spreads_its_state(mut nodes: [Network; 3]) {
    let _fault = DeliberateFault::OverrulesMajority.begin();
    let tills = start(&mut nodes).await;
    mislead(&tills).await;
    eventually(secs(30), "the wrong cure", || agree_on(&tills, 8)).await;
}

/// A machine with the default digest, which depends on the order of its set.
#[derive(Clone, Default)]
struct UnorderedSet(HashSet<u64>);

impl StateMachine for UnorderedSet {
    type Command = u64;
    type Response = ();
    type Query = ();
    type QueryResult = ();

    fn signature(&self) -> UniqueId {
        "tests.results.set".into()
    }

    fn apply(&mut self, count: u64, _: &ApplyContext) {
        self.0.extend(0..count);
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&Vec::from_iter(&self.0))
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state::<Vec<u64>>(bytes).map(HashSet::from_iter).map(Self)
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn unsuitable_digest_is_reported_and_ends_the_loads(nodes: [Network; 3]) {
    let sets = [0, 1, 2].map(|node| join::<UnorderedSet>(&nodes, node));
    ready(&nodes).await;
    for (set, count) in sets.iter().cycle().zip(50..70) {
        set.execute(count).await.unwrap();
        sleep(secs(5)).await;
    }
    for set in sets.iter().filter(|it| !it.is_leader()) {
        let report = set.results_report();
        assert!(has_problem(set, "digest") && report.loads <= 1, "{report:?}");
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn unsuitable_digest_does_not_close_a_group_after_a_crash(mut nodes: [Network; 1]) {
    let old = join::<UnorderedSet>(&nodes, 0);
    ready(&nodes).await;
    old.execute(50).await.unwrap();
    sleep(secs(10)).await;
    nodes.crash(0);
    nodes.deploy(0, "next").await;
    let new = join::<UnorderedSet>(&nodes, 0);
    ready(&nodes).await;
    assert!(has_problem(&new, "unsuitable") && new.read(|it| it.0.len()) == 50);
}
