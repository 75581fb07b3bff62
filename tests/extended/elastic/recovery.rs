//! A strict group goes on only by hand.

use mosaik::groups::{OperateError, Quorum};

use super::*;

fn strict(node: &Network, quorum: usize) -> Group<Counter> {
    member(node).with_quorum(Quorum::Strict(quorum)).join()
}

#[mosaik::network_test(sim, seed = 1)]
async fn strict_group_waits_for_recover_and_grows_again(mut nodes: [Network; 5]) {
    let mut groups = settled(nodes.iter().map(|node| strict(node, 5))).await;
    std::assert_matches!(groups[0].recover().await, Err(OperateError::Unsuitable(..)));
    nodes.partition(&[&[0], &[1, 2, 3, 4]]);
    add(&groups[1], 7).await;
    (2..5).for_each(|at| nodes.crash(at));
    nodes.heal();
    sleep(secs(120)).await;
    assert!(groups[0].execute(0).await.is_err());

    // The node that is asked has the shorter log.
    groups[0].recover().await.unwrap();
    assert_eq!(add(&groups[0], 1).await, 8);
    for at in 2..5 {
        nodes.restart(at).await;
        groups[at] = strict(&nodes[at], 5);
    }
    let groups = settled(groups).await;
    (0..2).for_each(|at| nodes.crash(at));
    assert_eq!(add(&groups[4], 1).await, 9);
}

#[mosaik::network_test(sim, seed = 1)]
async fn recovery_beside_a_live_majority_reports_its_loss(nodes: [Network; 3]) {
    let groups = settled(nodes.iter().map(|node| strict(node, 3))).await;
    add(&groups[0], 100).await;
    nodes.partition(&[&[0], &[1, 2]]);
    within(secs(5), "the outage", groups[0].when().offline()).await;
    groups[0].recover().await.unwrap();
    for at in [0, 1, 2] {
        add(&groups[at], 1).await;
    }
    let mut events = groups[0].events();
    nodes.heal();
    agree_on(&groups, 102).await;
    assert!(
        drain(&mut events).iter().any(|it| matches!(it, GroupEvent::Merged { dropped: 1, .. }))
    );
}
