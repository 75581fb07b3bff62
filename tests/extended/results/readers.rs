//! Readers of a `#[group_state]`. The first three nodes of each test are its members.

use std::{collections::BTreeSet, time::Duration};

use mosaik::{
    Network, PeerId,
    futures::{StreamExt, future::try_join_all},
    groups::{FailureCause, GroupKey, GroupReaderOf, Observe, Offset, ReaderError},
    testing::{Deployments, LinkQuality},
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::{Instant, sleep};

use super::{ready, v1, v2};

fn key() -> GroupKey {
    GroupKey::from_secret("readers")
}

/// Runs the build `v1` on all nodes, and a member on the first three.
async fn start_members(nodes: &mut [Network]) -> Vec<v1::TillHandle> {
    for node in 0..nodes.len() {
        nodes.deploy(node, "v1").await;
    }

    let members = Vec::from_iter(nodes[..3].iter().map(|node| v1::Till::join(node, key())));
    ready(&nodes[..3]).await;
    members
}

async fn online_reader(node: &Network) -> GroupReaderOf<v1::Till> {
    let reader = v1::Till::reader(node, key());
    within(secs(30), "the reader", reader.when().online()).await;
    reader
}

/// Returns the voters, and the number of other members, as a node reports them.
async fn membership(node: &Network) -> (BTreeSet<PeerId>, usize) {
    let report = node.inspector().status(node.local().id()).await.unwrap();
    let member = &report.members[0];
    (member.voters.iter().copied().collect(), member.learners.len())
}

#[mosaik::network_test(sim, disk, seed = 1)]
#[ignore = "long"]
async fn twenty_readers_come_and_go_without_changing_the_voters(mut nodes: [Network; 23]) {
    let members = start_members(&mut nodes).await;
    let (voters, _) = membership(&nodes[0]).await;
    members[0].add(1).await.unwrap();

    let readers = Vec::from_iter(nodes[3..].iter().map(|node| v1::Till::reader(node, key())));
    ready(&nodes).await;
    sleep(secs(10)).await;
    assert_eq!(membership(&nodes[0]).await, (voters.clone(), 20));
    assert!(readers.iter().all(|reader| reader.read(|till| till.total) == Ok(1)));

    for (node, total) in (3..23).zip(2..) {
        match node % 2 {
            0 => nodes.crash(node),
            _ => nodes[node].clone().shutdown().await,
        }
        assert_eq!(within(secs(1), "a command", members[0].add(1)).await.unwrap(), total);
        assert_eq!(membership(&nodes[0]).await.0, voters);
    }

    sleep(secs(30)).await;
    assert_eq!(membership(&nodes[0]).await, (voters, 0));
}

#[mosaik::network_test(sim, seed = 1)]
async fn reader_has_queries_outboxes_and_views(mut nodes: [Network; 4]) {
    let members = start_members(&mut nodes).await;
    members[0].add(2).await.unwrap();
    let reader = v1::Till::reader(&nodes[3], key());
    let mut totals = reader.watch(|till| till.total);
    assert_eq!(within(secs(30), "the state", totals.next()).await, Some(Ok(2)));

    members[0].add(3).await.unwrap();
    assert_eq!(reader.total().await.unwrap(), 5);
    assert_eq!(totals.next().await, Some(Ok(5)));
    assert_eq!(*reader.totals().after(Offset::START).next().await.unwrap().unwrap(), 2);

    let sale = reader.totals().subscribe_or_wait("mailer").next().await.unwrap().unwrap();
    sale.done().await.unwrap();

    drop(reader);
    assert_eq!(within(secs(10), "the end", totals.next()).await, None);
}

#[mosaik::network_test(sim, seed = 1)]
async fn reader_that_differs_says_so_and_recovers_after_the_rollout(mut nodes: [Network; 4]) {
    let old = start_members(&mut nodes).await;
    old[0].add(1).await.unwrap();

    nodes.deploy(3, "v2").await;
    let reader = v2::Till::reader(&nodes[3], key());
    let mut totals = reader.watch(|till| till.total);
    ready(&nodes).await;
    old[0].add(1).await.unwrap();

    let differs = async { while totals.next().await != Some(Err(ReaderError::Differs)) {} };
    within(secs(15), "the difference", differs).await;
    assert_eq!(reader.read(|till| till.total), Err(ReaderError::Differs));
    assert_eq!(reader.total().await.unwrap(), 2);
    assert!(nodes[3].readiness().is_ready());

    let mut new = Vec::new();
    for node in 0..3 {
        nodes.deploy(node, "v2").await;
        new.push(v2::Till::join(&nodes[node], key()));
        ready(&nodes).await;
    }
    assert_eq!(within(secs(15), "the load", totals.next()).await, Some(Ok(2)));

    assert_eq!(new[0].add(1).await.unwrap(), 103);
    assert_eq!(totals.next().await, Some(Ok(103)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn staleness_grows_while_a_reader_is_cut_off(mut nodes: [Network; 4]) {
    let members = start_members(&mut nodes).await;
    let reader = v1::Till::reader(&nodes[3], key());
    assert_eq!(reader.staleness(), Duration::MAX);
    assert_eq!(reader.read(|till| till.total), Err(ReaderError::NotLoaded));

    within(secs(30), "the reader", reader.when().online()).await;
    sleep(secs(60)).await;
    assert!(reader.staleness() < secs(1), "{:?} in an idle group", reader.staleness());

    nodes.partition(&[&[0, 1, 2], &[3]]);
    let cut_at = Instant::now();
    for pause in [1, 4, 60] {
        sleep(secs(pause)).await;
        assert!(
            reader.staleness().abs_diff(cut_at.elapsed()) < secs(1),
            "{:?}",
            reader.staleness()
        );
    }
    assert!(members.iter().all(|member| member.staleness() < secs(1)));

    nodes.heal();
    eventually(secs(60), "the reader's return", || reader.staleness() < secs(1)).await;
}

#[mosaik::network_test(sim, seed = 1, timeout = "1h")]
async fn reader_that_was_cut_off_follows_a_group_that_was_founded_anew(mut nodes: [Network; 4]) {
    let members = start_members(&mut nodes).await;
    members[0].add(5).await.unwrap();
    let reader = online_reader(&nodes[3]).await;

    nodes.partition(&[&[0, 1, 2], &[3]]);
    (0..3).for_each(|node| nodes.crash(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = Vec::from_iter(nodes[..3].iter().map(|node| v1::Till::join(node, key())));
    within(secs(60), "the new group", members[0].when().online()).await;
    members[0].add(1).await.unwrap();

    nodes.heal();
    let total = members[0].read(|till| till.total);
    eventually(secs(60), "the new state", || reader.read(|till| till.total) == Ok(total)).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn staleness_grows_beside_a_leader_without_a_quorum(mut nodes: [Network; 4]) {
    let members = start_members(&mut nodes).await;
    let reader = online_reader(&nodes[3]).await;
    let [leader, second, third] = super::roles(&members);

    nodes.partition(&[&[leader, 3], &[second, third]]);
    let _outstanding = members[leader].add(1);
    sleep(secs(10)).await;

    assert!(reader.staleness() > secs(8), "{:?}", reader.staleness());
    assert!(members[leader].staleness() > secs(8), "{:?}", members[leader].staleness());
}

#[mosaik::network_test(sim, seed = 1)]
async fn node_that_reads_first_can_still_join(nodes: [Network; 3]) {
    let readers = nodes.each_ref().map(|node| v1::Till::reader(node, key()));
    sleep(secs(3)).await;

    let other_start = v1::Till { total: 7, ..Default::default() };
    let refused = v1::Till::join_with(&nodes[0], key(), other_start).failure().unwrap();
    std::assert_matches!(refused.cause(), FailureCause::Declaration(text) if text.contains("join it before"));

    let members = nodes.each_ref().map(|node| v1::Till::join(node, key()));
    ready(&nodes).await;
    members[0].add(1).await.unwrap();
    assert_eq!(readers[0].read(|till| till.total), Ok(1));
    assert_eq!(membership(&nodes[0]).await.0.len(), 3);
}

#[mosaik::network_test(sim, seed = 1)]
async fn readers_that_died_before_the_members_came_do_not_delay_the_founding(nodes: [Network; 7]) {
    let _readers = [3, 4, 5, 6].map(|node| v1::Till::reader(&nodes[node], key()));
    sleep(secs(3)).await;
    (3..7).for_each(|node| nodes.crash(node));

    let members = [0, 1, 2].map(|node| v1::Till::join(&nodes[node], key()));
    within(secs(15), "the founding", members[0].when().online()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_that_is_thousands_of_commands_behind_is_unready(mut nodes: [Network; 3]) {
    let members = start_members(&mut nodes).await;
    let [leader, slow, _] = super::roles(&members);

    nodes.set_link(leader, slow, LinkQuality::default().with_bandwidth(1_000));
    try_join_all((0..5000).map(|_| members[leader].add(1))).await.unwrap();
    let lags = || nodes[slow].readiness().reasons().concat().contains("lags behind its leader");
    eventually(secs(10), "the lag", lags).await;
    assert!(nodes[leader].readiness().is_ready());

    nodes.set_link(leader, slow, LinkQuality::default());
    eventually(secs(60), "its return", || nodes[slow].readiness().is_ready()).await;
}
