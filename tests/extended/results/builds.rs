//! Members of different builds in one group.

use mosaik::{
    Network,
    futures::{StreamExt, future::join_all},
    groups::{GroupKey, Offset},
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::sleep;

use super::{deploy, ready, roles, start, v1, v2, v3, versioned};

/// Runs three programs, of which `v1` leads, and adds 1. Also returns the node of each.
async fn three_programs(
    nodes: &mut [Network],
) -> (v1::TillHandle, v2::TillHandle, v3::TillHandle, [usize; 3]) {
    let tills = start(nodes).await;
    let at = roles(&tills);
    let second = deploy::<v2::Till>(nodes, at[1], "v2").await;
    ready(nodes).await;
    let third = deploy::<v3::Till>(nodes, at[2], "v3").await;
    ready(nodes).await;
    assert_eq!(third.add(1).await.unwrap(), 1);
    (tills[at[0]].clone(), second, third, at)
}

#[mosaik::network_test(sim, seed = 1)]
async fn other_programs_get_the_results_of_the_leader(mut nodes: [Network; 3]) {
    let (first, second, third, _) = three_programs(&mut nodes).await;
    let mut items = second.totals().after(Offset::START);
    for total in 1..=3 {
        assert_eq!(*within(secs(5), "an item", items.next()).await.unwrap().unwrap(), total);
        assert_eq!(third.total().await.unwrap(), total);
        assert_eq!(second.add(1).await.unwrap(), total + 1);
        sleep(secs(10)).await;
    }
    assert!(first.is_leader() && nodes.iter().all(|it| it.readiness().is_ready()));
    for report in [second.results_report(), third.results_report()] {
        assert!(report.is_other_build && report.differs_at.is_some(), "{report:?}");
        assert_eq!((report.is_confirmed, report.loads, report.problem), (false, 0, None));
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn other_program_gets_the_responses_to_10_000_pipelined_commands(mut nodes: [Network; 3]) {
    let (_first, second, _third, _) = three_programs(&mut nodes).await;
    let responses = join_all((0..10_000).map(|_| second.add(1))).await;
    for (response, total) in responses.into_iter().zip(2..) {
        assert_eq!(response.unwrap(), total);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn query_that_the_leader_lacks_uses_the_local_state(mut nodes: [Network; 3]) {
    let (_first, _second, third, _) = three_programs(&mut nodes).await;
    assert_eq!(third.local_total().await.unwrap(), 201);
    assert_eq!(third.total().await.unwrap(), 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn backup_by_another_build_needs_the_acknowledged_state(mut nodes: [Network; 3]) {
    let (_first, second, _third, at) = three_programs(&mut nodes).await;
    let mut backup = Vec::new();
    let refusal = second.backup(&mut backup).await.unwrap_err();
    assert!(refusal.to_string().contains("on the leader"), "{refusal}");
    let alike = deploy::<v1::Till>(&mut nodes, at[1], "alike").await;
    ready(&nodes).await;
    alike.backup(&mut backup).await.unwrap();
    let restored = nodes.each_ref().map(|node| v1::Till::join(node, GroupKey::from_secret("new")));
    within(secs(30), "the new group", restored[0].when().online()).await;
    restored[0].restore(&backup[..]).await.unwrap();
    assert_eq!(restored[0].total().await.unwrap(), 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn transfer_to_another_program_keeps_the_results(mut nodes: [Network; 3]) {
    let (first, second, third, at) = three_programs(&mut nodes).await;
    first.transfer_to(nodes[at[1]].local().id()).await.unwrap();
    assert_eq!(third.add(1).await.unwrap(), 102);
    sleep(secs(10)).await;
    assert_eq!(first.total().await.unwrap(), 102);
    assert!(second.is_leader() && second.results_report().recomputed.is_none());
}

#[mosaik::network_test(sim, seed = 1)]
async fn crash_of_the_only_confirmed_member_is_survived_and_reported(mut nodes: [Network; 3]) {
    let (_first, second, third, at) = three_programs(&mut nodes).await;
    let index = u64::from(third.committed());
    nodes.crash(at[0]);
    let range = || second.results_report().recomputed.or(third.results_report().recomputed);
    eventually(secs(30), "the report", || range().is_some()).await;
    assert!(range().is_some_and(|(first, last)| (first..=last).contains(&index)), "{:?}", range());
    let total = second.add(1).await.unwrap();
    assert_eq!(total, if second.is_leader() { 202 } else { 402 });
    assert_eq!(third.total().await.unwrap(), total);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn elected_unconfirmed_member_passes_leadership_on(mut nodes: [Network; 3]) {
    let tills = start(&mut nodes).await;
    let [leader, confirmed, other] = roles(&tills);
    let unconfirmed = deploy::<v2::Till>(&mut nodes, other, "v2").await;
    ready(&nodes).await;
    // The confirmed follower misses a command, so only the other can win the election.
    nodes.cut(leader, confirmed);
    assert_eq!(unconfirmed.add(1).await.unwrap(), 1);
    nodes.crash(leader);
    within(secs(10), "the transfer", tills[confirmed].when().is_leader()).await;
    assert_eq!(unconfirmed.add(1).await.unwrap(), 2);
    assert_eq!(unconfirmed.results_report().recomputed, None);
    assert_eq!(tills[confirmed].results_report().recomputed, None);
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn raised_version_stays_confirmed_without_a_load(mut nodes: [Network; 3]) {
    let old = start(&mut nodes).await;
    let mut new = Vec::new();
    for (node, total) in (0..3).zip(1..) {
        assert_eq!(old[node].add(1).await.unwrap(), total);
        new.push(deploy::<versioned::Till>(&mut nodes, node, "versioned").await);
        ready(&nodes).await;
        let reports = new.iter().map(|it| it.results_report());
        for report in reports.chain(old[node + 1..].iter().map(|it| it.results_report())) {
            assert!(report.is_confirmed && report.loads == 0, "{report:?}");
        }
    }
    within(secs(30), "the switch", new[0].when().upgraded()).await;
    assert_eq!(new[0].add(1).await.unwrap(), 104);
    sleep(secs(10)).await;
    for report in new.iter().map(|it| it.results_report()) {
        assert_eq!((report.is_confirmed, report.loads, report.recomputed), (true, 0, None));
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_of_the_leading_build_is_ready_only_after_its_load(mut nodes: [Network; 3]) {
    let tills = start(&mut nodes).await;
    tills[0].add(1).await.unwrap();
    let mut upgraded = Vec::new();
    for (step, node) in roles(&tills).into_iter().rev().enumerate() {
        let till = deploy::<v2::Till>(&mut nodes, node, "v2").await;
        ready(&nodes).await;
        assert_eq!(till.results_report().is_confirmed, step > 0);
        upgraded.push(till);
    }
}
