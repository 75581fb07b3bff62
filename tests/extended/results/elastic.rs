//! An elastic group on disk that loses its only confirmed member during a rollout.

use mosaik::{
    Group, Network,
    groups::{Consistency::Strong, GroupKey, Quorum},
    testing::{Deployments, Faults},
};
use mosaik_tests::{Counter, eventually, secs, within};
use tokio::time::sleep;

use super::ready;

fn join(node: &Network, error: u64) -> Group<Counter> {
    let builder = node.groups().with_key(GroupKey::from_secret("elastic"));
    builder
        .with_quorum(Quorum::Elastic)
        .with_state_machine(Counter { error, ..Counter::default() })
        .join()
}

/// Adds 1 with the old build on node 0, which then crashes. Returns the member of the new build.
async fn strand(nodes: &mut [Network; 2]) -> Group<Counter> {
    let old = join(&nodes[0], 0);
    ready(nodes).await;
    assert_eq!(*old.execute(1).await.unwrap(), 1);
    nodes.deploy(1, "v2").await;
    let new = join(&nodes[1], 100);
    ready(nodes).await;
    eventually(secs(30), "the difference", || new.results_report().differs_at.is_some()).await;
    nodes.crash(0);
    sleep(secs(60)).await;
    assert!(new.query((), Strong).await.is_err());
    new
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn member_that_differs_waits_for_the_acknowledged_state(mut nodes: [Network; 2]) {
    let new = strand(&mut nodes).await;
    nodes.restart(0).await;
    let old = join(&nodes[0], 0);
    within(secs(60), "the old leader", old.when().is_leader()).await;
    ready(&nodes).await;
    assert_eq!(*new.query((), Strong).await.unwrap(), 1);
    assert_eq!(new.results_report().recomputed, None);
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn member_that_differs_goes_on_by_hand_and_reports_the_range(mut nodes: [Network; 2]) {
    let new = strand(&mut nodes).await;
    new.recover().await.unwrap();
    assert_eq!(*new.query((), Strong).await.unwrap(), 101);
    assert_eq!(new.results_report().recomputed, Some((1, 1)));
}
