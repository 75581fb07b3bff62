//! Which nodes found a group, and which only join it.

use futures::{FutureExt, future::select_all};
use mosaik::{
    Network,
    groups::{CommandError, Configure, Connect, GroupKey, MemberRefusal, Observe},
    network::RotatedKeys,
    testing::reconfigure,
};
use mosaik_tests::{secs, within};
use tokio::time::{sleep, timeout};

#[mosaik::group_state("founding.purse", quorum = 3)]
#[derive(Clone, Default)]
struct Purse(u64);

#[mosaik::group_state]
impl Purse {
    pub fn pay(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

fn key() -> GroupKey {
    GroupKey::from_secret("founding")
}

fn join(node: &Network) -> PurseHandle {
    Purse::join(node, key())
}

fn join_only(node: &Network) -> PurseHandle {
    Purse::join_as(node, key(), |builder| builder.join_only())
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn replacements_wait_for_members_that_are_down(mut nodes: [Network; 8]) {
    let old = Vec::from_iter(nodes[..3].iter().map(join));
    let _reader = Purse::reader(&nodes[7], key());
    let client = Purse::client(&nodes[6], key());
    within(secs(30), "the founding", client.online()).await;
    client.pay(100).await.unwrap();
    (0..3).for_each(|node| nodes.cut_power(node));
    drop(old);
    // Discovery forgets them.
    sleep(secs(400)).await;

    reconfigure(&mut nodes, 5, |node| node.join_only()).await;
    let new = [join_only(&nodes[3]), join_only(&nodes[4]), join(&nodes[5])];
    sleep(secs(60)).await;
    assert!(client.pay(1).await.is_err());
    let refusal = new[2].when().refusal().unwrap();
    assert!(refusal.contains("this node only joins"), "{refusal}");
    let error = new[2].pay(1).await.unwrap_err();
    assert_eq!(error.to_string(), format!("nothing was applied: {refusal}"));
    assert_eq!(nodes[5].readiness().reasons(), [refusal]);

    let mut old = Vec::new();
    for node in 0..3 {
        nodes.restart(node).await;
        old.push(join(&nodes[node]));
    }
    for member in &new {
        within(secs(60), "a replacement", member.when().online()).await;
        assert!(member.read(|purse| purse.0) >= 100);
        assert_eq!(member.when().refusal(), None);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn nodes_that_only_join_are_no_founders(nodes: [Network; 7]) {
    let joiners = Vec::from_iter(nodes[3..].iter().map(join_only));
    sleep(secs(5)).await;
    let founders = Vec::from_iter(nodes[..3].iter().map(join));

    for member in founders.iter().chain(&joiners) {
        within(secs(30), "the founding", member.when().online()).await;
    }
    let members = joiners[3].members();
    assert!(members.voters.len() >= 3, "{members:?}");
    let joiner = nodes[6].local().id();
    assert!(members.voters.contains(&joiner) || members.learners.contains(&joiner));
}

#[mosaik::network_test(sim, seed = 1)]
async fn members_that_return_with_new_keys_found_before_the_old_ones_are_forgotten(
    nodes: [Network; 7],
) {
    let old = Vec::from_iter(nodes[..3].iter().map(join));
    let reader = Purse::reader(&nodes[6], key());
    within(secs(30), "the reader", reader.when().online()).await;
    old[0].pay(100).await.unwrap();
    (0..3).for_each(|node| nodes.crash(node));

    let new = Vec::from_iter(nodes[3..6].iter().map(join));
    within(secs(90), "the second founding", new[0].when().online()).await;
    assert_eq!(new[0].pay(1).await.unwrap(), 1);
    within(secs(30), "the reader", reader.when().online()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn unreachable_nodes_count_as_founders_while_their_heartbeats_arrive(nodes: [Network; 7]) {
    // The last node passes the heartbeats on.
    for (left, right) in (0..3).flat_map(|left| (3..6).map(move |right| (left, right))) {
        nodes.cut(left, right);
        nodes.cut(right, left);
    }
    sleep(secs(20)).await;

    // The second side gets its third node once the first has founded.
    let first = [0, 1, 2].map(|node| join(&nodes[node]));
    let mut second = Vec::from([3, 4].map(|node| join(&nodes[node])));
    within(secs(30), "the founding", first[0].when().online()).await;
    second.push(join(&nodes[5]));

    let founded = select_all(second.iter().map(|member| member.when().online().boxed()));
    assert!(timeout(secs(200), founded).await.is_err());
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_and_reader_take_the_rotated_key_of_their_instance(mut nodes: [Network; 5]) {
    for node in 0..5 {
        let keys = RotatedKeys::new("rotated");
        reconfigure(&mut nodes, node, |node| node.with_rotated_keys("purse-7", keys)).await;
    }

    let join = |node| Purse::join_as(node, key(), |builder| builder.with_name("purse-7"));
    let _members = Vec::from_iter(nodes[..3].iter().map(join));
    let client = Purse::client_as(&nodes[3], key(), |builder| builder.with_name("purse-7"));
    let reader = Purse::reader_as(&nodes[4], key(), |builder| builder.with_name("purse-7"));
    within(secs(30), "the client", client.online()).await;
    assert_eq!(client.pay(1).await.unwrap(), 1);
    within(secs(30), "the reader", reader.when().online()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn client_waits_with_the_cause_while_named_groups_await_a_restore(mut nodes: [Network; 4]) {
    for node in 0..3 {
        reconfigure(&mut nodes, node, |node| node.join_only().await_restore("founding.purse"))
            .await;
    }

    let join = |node| Purse::join_as(node, key(), |builder| builder.with_name("purse-7"));
    let members = Vec::from_iter(nodes[..3].iter().map(join));
    within(secs(30), "the founding", members[0].when().online()).await;
    let waits = "is empty, and waits for `mosaik restore`";
    assert_eq!(nodes[0].readiness().reasons(), [format!("group purse-7 {waits}")]);

    let client = Purse::client(&nodes[3], key());
    assert!(timeout(secs(20), client.history()).await.is_err());
    let error = client.pay(1).await.unwrap_err();
    let CommandError::Offline(_, cause) = error else { panic!("{error:?}") };
    assert_eq!(cause.refusal(), Some(MemberRefusal::AwaitsRestore));
    assert_eq!(client.refusal(), Some(cause.to_string()));
    assert_eq!(client.refusal(), Some(format!("group founding.purse {waits}")));
}
