//! Dead, evicted, refused and failed members in an overview.

use std::time::Duration;

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    groups::{GroupKey, Observe},
    inspect::{GroupOverview, GroupStatus, MemberRole, MemberStatus, Survey},
    testing::LinkQuality,
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::{Instant, sleep};

use super::{Total, only_group, overview};

fn part(group: &GroupOverview, node: &Network) -> Option<(MemberRole, MemberStatus)> {
    let member = group.members.iter().find(|it| it.peer == node.local().id())?;
    Some((member.role, member.status))
}

#[mosaik::network_test(sim)]
async fn survey_waits_for_a_distant_peer_and_not_for_a_dead_one(nodes: [Network; 4]) {
    let key = GroupKey::random();
    let totals: Vec<_> = nodes[1..].iter().map(|node| Total::join(node, key)).collect();
    within(secs(30), "the group", totals[0].when().online()).await;
    nodes.crash(3);
    // The connections to it time out.
    sleep(secs(10)).await;
    let (mut survey, begun) = (Survey::default(), Instant::now());
    survey.refresh_all(nodes[0].inspector(), secs(3)).await;
    assert!(begun.elapsed() < secs(1) / 2, "{:?}", begun.elapsed());
    assert!(survey.response(&nodes[3].local().id()).unwrap().unwrap_err().is_silence());

    // Only the other member has a connection to the distant one.
    nodes.cut(0, 2);
    nodes.cut(2, 0);
    sleep(secs(10)).await;
    nodes.heal();
    nodes.set_link(0, 2, LinkQuality::default().with_latency(Duration::from_millis(600)));
    survey.refresh_all(nodes[0].inspector(), secs(5)).await;
    survey.response(&nodes[2].local().id()).unwrap().unwrap();
}

#[mosaik::network_test(sim)]
async fn dead_node_neither_leads_nor_joins(nodes: [Network; 5]) {
    let key = GroupKey::random();
    let mut totals: Vec<_> = nodes[1..4].iter().map(|node| Total::join(node, key)).collect();
    for total in &totals {
        within(secs(30), "the group", total.when().online()).await;
    }
    // All have responded to the leader.
    sleep(secs(5)).await;
    assert_eq!(only_group(&nodes).await.tolerated_failures, Some(1));
    let at = totals.iter().position(|it| it.is_leader()).unwrap();
    let (dead, _handle) = (&nodes[at + 1], totals.remove(at));
    nodes.crash(at + 1);
    // The followers report at once, and still name it as their leader.
    let group = only_group(&nodes).await;
    assert_eq!(part(&group, dead), Some((MemberRole::Voter, MemberStatus::Unreachable)));
    assert_eq!((group.leader, group.tolerated_failures), (None, Some(0)));

    eventually(secs(10), "a leader", || totals.iter().any(|it| it.is_leader())).await;
    totals.iter().find(|it| it.is_leader()).unwrap().evict(dead.local().id()).await.unwrap();
    let group = only_group(&nodes).await;
    assert_eq!(part(&group, dead), Some((MemberRole::Evicted, MemberStatus::Unreachable)));

    let spare = Total::join(&nodes[4], key);
    within(secs(30), "the spare", spare.when().online()).await;
    // It takes over the vote.
    sleep(secs(15)).await;
    let group = only_group(&nodes).await;
    assert!(nodes[0].discovery().catalog().get(&dead.local().id()).is_some());
    assert_eq!((part(&group, dead), group.tolerated_failures), (None, Some(1)));
}

#[mosaik::network_test(sim)]
async fn node_with_another_type_is_refused_and_not_ready(nodes: [Network; 3]) {
    let map = Map::<u8, u8>::new(&nodes[1], "inspect.misfit");
    within(secs(30), "the map", map.when().online()).await;
    let _other = Map::<u8, String>::new(&nodes[2], "inspect.misfit");
    // It would have founded a twin by now.
    sleep(secs(10)).await;
    let (all, misfit) = (overview(&nodes, &mut Survey::default()).await, nodes[2].local().id());
    let group = &all.groups[0];
    assert_eq!(part(group, &nodes[2]), Some((MemberRole::None, MemberStatus::Refused)));
    assert!(group.status == GroupStatus::Online && group.reasons.contains_key(&misfit));
    let unready: Vec<_> = all.peers.iter().filter(|it| !it.unready.is_empty()).collect();
    assert!(unready.len() == 1 && unready[0].unready[0].contains("inspect.misfit"), "{unready:?}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn reader_that_has_stopped_is_not_missing(nodes: [Network; 5]) {
    let key = GroupKey::random();
    let _members = Vec::from_iter(nodes[1..4].iter().map(|node| Total::join(node, key)));
    let reader = Total::reader(&nodes[4], key);
    within(secs(30), "the reader", reader.when().online()).await;
    let is_missing = async |node: &Network| {
        let group = only_group(&nodes).await;
        let member = group.members.iter().find(|member| member.peer == node.local().id()).unwrap();
        assert_eq!(member.status, MemberStatus::Unreachable);
        member.is_missing()
    };

    nodes.crash(4);
    assert!(!is_missing(&nodes[4]).await);
    nodes.crash(3);
    assert!(is_missing(&nodes[3]).await);
}

#[mosaik::network_test(sim, seed = 1)]
async fn leader_whose_report_predates_its_election_is_shown_as_the_leader(nodes: [Network; 4]) {
    let key = GroupKey::random();
    let members = Vec::from_iter(nodes[1..].iter().map(|node| Total::join(node, key)));
    let mut early = Survey::default();
    let peers = Vec::from_iter(nodes[1..].iter().map(|node| node.local().id()));
    early.refresh(nodes[0].inspector(), peers.clone(), secs(5)).await;
    for member in &members {
        within(secs(30), "the group", member.when().online()).await;
    }

    let (leader, mut survey) = (members[0].leader().unwrap(), Survey::default());
    survey.refresh(nodes[0].inspector(), peers, secs(5)).await;
    survey.insert(leader, Ok(early.response(&leader).unwrap().unwrap().clone()));

    let group = nodes[0].inspector().overview(&survey).groups.remove(0);
    assert_eq!(group.leader, Some(leader));
    assert_eq!(group.reasons[&leader], "its report is from before its election");
}

#[mosaik::network_test(sim, seed = 1)]
async fn reader_with_a_limit_is_unready_while_it_is_stale(nodes: [Network; 3]) {
    let _writer = Map::<u8, u8>::new(&nodes[0], "health.rates");
    let config = CollectionConfig::default().with_max_staleness(secs(5));
    let _limited = Map::<u8, u8>::reader_with_config(&nodes[1], "health.rates", config);
    let _plain = Map::<u8, u8>::reader(&nodes[2], "health.rates");
    let is_ready = |node: usize| nodes[node].readiness().is_ready();
    eventually(secs(60), "the readers", || is_ready(1) && is_ready(2)).await;

    nodes.partition(&[&[0], &[1, 2]]);
    sleep(secs(4)).await;
    assert!(is_ready(1));
    sleep(secs(3)).await;
    assert!(nodes[1].readiness().reasons().concat().contains("staler than its limit of 5s"));
    assert!(is_ready(2));

    nodes.heal();
    eventually(secs(60), "the limited reader", || is_ready(1)).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn new_reader_does_not_wait_for_each_crashed_one(nodes: [Network; 22]) {
    let writer = Map::<u8, u8>::new(&nodes[0], "health.rates");
    let open = |node| Map::<u8, u8>::reader(node, "health.rates");
    let observers = Vec::from_iter(nodes[1..17].iter().map(open));
    for observer in &observers {
        within(secs(60), "an observer", observer.when().online()).await;
    }
    writer.insert(1, 1).await.unwrap();
    (1..17).for_each(|node| nodes.crash(node));

    for node in &nodes[17..] {
        let (opened_at, reader) = (Instant::now(), open(node));
        within(secs(60), "a new reader", reader.when().online()).await;
        assert!(opened_at.elapsed() < secs(3) / 2, "{:?}", opened_at.elapsed());
    }
}
