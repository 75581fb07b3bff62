//! Stages and groups that fail, are missing or are killed.

use mosaik::testing::Faults;
use mosaik_tests::{node_log::NodeLog, secs};
use tokio::time::{Instant, timeout};

use super::*;

/// Fills the window, and checks that the source only waits for `time`, and reports the cause to a peer.
async fn assert_waits(
    nodes: &[Network],
    pipeline: &Pipeline<u64, Outcome>,
    time: Duration,
    cause: &str,
) -> Vec<Receipt<u64, Outcome>> {
    let log = NodeLog::listen();
    let receipts = submit(pipeline, 0..1024).await;
    sleep(secs(20)).await;
    let tasks = nodes[3].running_tasks();

    assert!(timeout(time - secs(20), pipeline.submit(1024)).await.is_err());
    assert!(nodes[3].running_tasks() <= tasks + 10);
    assert!(log.count("pipeline tests.admit is stalled") > 0);

    let report =
        nodes[0].inspector().describe(nodes[3].local().id()).await.unwrap().pipelines.remove(0);
    assert_eq!((report.window, report.failed, report.is_stalled), (1024, 0, true));
    assert_eq!(report.path(), "tests.check -> tests.chain");
    assert!(report.waits_for.as_ref().unwrap().contains(cause), "{report:?}");
    receipts
}

#[mosaik::network_test(sim)]
#[ignore = "long"]
async fn stage_that_fails_for_a_minute_fails_no_item(nodes: [Network; 4]) {
    let broken = check::serve_with(&nodes[0], async |_, _| Err("the database is down".into()));
    let (members, pipeline) = start(&nodes).await;

    let cause = "a retry of tests.check: the database is down";
    let receipts = assert_waits(&nodes, &pipeline, secs(60), cause).await;

    drop(broken);
    let _handler = check::serve(&nodes[0]);
    assert_applied(&members[0], receipts).await;
}

#[mosaik::network_test(sim, timeout = "3h")]
#[ignore = "long"]
async fn items_wait_two_hours_for_a_stage(nodes: [Network; 4]) {
    let (members, pipeline) = start(&nodes).await;

    let cause = "a handler of tests.check: no reachable node serves it";
    let receipts = assert_waits(&nodes, &pipeline, secs(7200), cause).await;
    assert!(nodes[3].readiness().reasons().is_empty());

    let _handler = check::serve(&nodes[0]);
    assert_applied(&members[0], receipts).await;
}

#[mosaik::network_test(sim, timeout = "3h")]
#[ignore = "long"]
async fn items_wait_two_hours_for_a_quorum(nodes: [Network; 4]) {
    let _handler = check::serve(&nodes[0]);
    let (members, pipeline) = start(&nodes).await;
    nodes.partition(&[&[0, 3], &[1], &[2]]);

    let receipts =
        assert_waits(&nodes, &pipeline, secs(7200), "its group: group tests.chain").await;

    nodes.heal();
    assert_applied(&members[0], receipts).await;
}

#[mosaik::network_test(sim)]
async fn other_commands_time_out_behind_waiting_items(nodes: [Network; 4]) {
    let _handler = check::serve(&nodes[0]);
    let (members, _) = start(&nodes).await;
    nodes.partition(&[&[0], &[1], &[2], &[3]]);
    sleep(secs(10)).await;

    let receipts = submit(&admit::open(&nodes[0], &members[0]), 0..50).await;
    sleep(secs(30)).await;
    timeout(secs(10), members[0].submit(99)).await.unwrap().unwrap_err();

    nodes.heal();
    assert_applied(&members[0], receipts).await;
}

/// Kills a node amid 200 items, and returns the time until all are applied.
async fn pause_after_kill(nodes: &[Network], victim: impl Fn(usize) -> usize) -> Duration {
    let _handlers = [4, 5].map(|at| check::serve(&nodes[at]));
    let (members, pipeline) = start(nodes).await;
    let mut receipts = submit(&pipeline, 0..100).await;
    mosaik_tests::eventually(secs(10), "the first items", || pipeline.report().window == 0).await;

    let leader = members.iter().position(|member| member.is_leader()).unwrap();
    nodes.crash(victim(leader));
    let killed_at = Instant::now();
    receipts.extend(submit(&pipeline, 100..200).await);
    assert_applied(&members[(leader + 1) % 3], receipts).await;
    killed_at.elapsed()
}

#[mosaik::network_test(sim, seeds = 3)]
async fn killed_handler_pauses_its_items_for_6_s_at_most(nodes: [Network; 6]) {
    let pause = pause_after_kill(&nodes, |_| 4).await;
    assert!(pause <= secs(6), "{pause:?}");
}

#[mosaik::network_test(sim, seeds = 3)]
async fn killed_leader_pauses_items_for_2500_ms_at_most(nodes: [Network; 6]) {
    let pause = pause_after_kill(&nodes, |leader| leader).await;
    assert!(pause <= Duration::from_millis(2500), "{pause:?}");
}
