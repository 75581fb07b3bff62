//! Builds and results in an overview, and the opening of a closed group.

use mosaik::{Network, groups::GroupKey, inspect::InspectRefusal, testing::Deployments};
use mosaik_tests::{eventually, secs, within};
use tokio::time::sleep;

use super::{
    only_group, refused,
    till::{new, old},
};

#[mosaik::network_test(sim, disk, seed = 1)]
async fn closed_group_is_reported_and_opens_only_with_its_key(mut nodes: [Network; 4]) {
    let key = GroupKey::random();
    let before: Vec<_> = nodes[1..].iter().map(|node| old::Till::join(node, key)).collect();
    within(secs(30), "the group", before[0].when().online()).await;
    before[0].add(5).await.unwrap();
    // The leader logs the digest.
    sleep(secs(20)).await;
    let group = only_group(&nodes).await;
    assert_eq!(group.results.values().filter(|it| it.is_confirmed).count(), 3);

    (1..4).for_each(|at| nodes.crash(at));
    drop(before);
    for at in 1..4 {
        nodes.deploy(at, "v2").await;
    }
    let tills: Vec<_> = nodes[1..].iter().map(|node| new::Till::join(node, key)).collect();
    let is_closed = || tills.iter().any(|it| it.results_report().is_closed);
    eventually(secs(120), "the closed group", is_closed).await;
    // It stays closed.
    sleep(secs(20)).await;
    let group = only_group(&nodes).await;
    assert!(group.is_closed() && !group.is_online, "{group:?}");
    let leader = group.leader.unwrap();
    assert_eq!(group.results[&leader].build, "v2");

    let accept = async |key| nodes[0].inspector().accept_results(leader, group.id, &key).await;
    assert_eq!(refused(accept(GroupKey::random()).await), InspectRefusal::WrongKey);
    accept(key).await.unwrap();
    let group = only_group(&nodes).await;
    assert!(!group.is_closed(), "{group:?}");
    assert_eq!(group.results[&leader].recomputed, Some((1, 1)));
    std::assert_matches!(refused(accept(key).await), InspectRefusal::Failed(..));
}

#[mosaik::network_test(sim, seed = 1)]
async fn entries_are_read_from_a_confirmed_member(nodes: [Network; 3]) {
    let key = GroupKey::random();
    let tills = nodes.each_ref().map(|node| old::Till::join(node, key));
    for till in &tills {
        mosaik_tests::within(secs(30), "the group", till.when().online()).await;
    }
    let mut group = only_group(&nodes).await;
    let members: Vec<_> = group.members.iter().map(|it| it.peer).collect();
    for member in members {
        assert_eq!(group.member_to_read(), Some(member));
        group.results.get_mut(&member).unwrap().is_confirmed = false;
    }
    assert_eq!(group.member_to_read(), group.leader);
}
