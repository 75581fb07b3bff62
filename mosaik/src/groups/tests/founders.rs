//! Tests which nodes count as founders of a strict group.

use super::{logged::LogLines, *};
use crate::testing::Faults;

/// One founder is enough, and no second one is allowed to be anywhere.
fn join_strict(node: &Network) -> Group<Sum> {
    node.groups()
        .with_key(GroupKey::from_secret("key"))
        .with_state_machine(Sum::default())
        .with_consensus_config(ConsensusConfig::fast())
        .with_quorum(Quorum::Strict(1))
        .join()
}

/// The first node is a member, the second one lives on, and the third is to take the place of the
/// first.
async fn founded() -> (Vec<Network>, Group<Sum>) {
    let nodes = nodes(3).await;
    let group = join_strict(&nodes[0]);
    within(20, group.when().online()).await;
    (nodes, group)
}

#[tokio::test(start_paused = true)]
async fn crashed_founder_counts_until_it_has_missed_its_heartbeat() {
    let (lines, _keeping) = LogLines::keep();
    let (nodes, _group) = founded().await;
    nodes.crash(0);
    let group = join_strict(&nodes[2]);
    let mut events = group.events();
    let too_many = GroupEvent::TooManyFounders { founders: 2, limit: 1 };
    while within(30, events.recv()).await.unwrap() != too_many {}
    assert!(lines.count("not connected, and still counted: ") > 0);
    within(90, group.when().online()).await;
}

#[tokio::test(start_paused = true)]
async fn gracefully_stopped_founder_does_not_count() {
    let (mut nodes, group) = founded().await;
    drop(group);
    within(10, nodes.remove(0).shutdown()).await;
    let group = join_strict(&nodes[1]);
    within(10, group.when().online()).await;
}
