//! Groups over sockets, in the time of the machine.

use mosaik::{
    Group, Network,
    futures::future::join_all,
    groups::{ConsensusConfig, Consistency, GroupBuilder, Quorum},
};
use mosaik_tests::{
    Counter, eventually,
    groups::{all_equal, all_online, builder, ids, one_leader},
    secs, within,
};
use tokio::time::Instant;

/// A busy machine may take long for anything.
fn join(node: &Network, founders: usize) -> GroupBuilder<'_, Counter> {
    let mut consensus = ConsensusConfig::default();
    (consensus.forward_timeout, consensus.query_timeout) = (secs(20), secs(20));
    builder(node).with_quorum(Quorum::Strict(founders)).with_consensus_config(consensus)
}

async fn founded(nodes: &[Network]) -> Vec<Group<Counter>> {
    let groups: Vec<_> = nodes.iter().map(|node| join(node, nodes.len()).join()).collect();
    all_online(&groups).await;
    groups
}

#[mosaik::network_test]
async fn three_members_apply_the_commands_of_all(nodes: [Network; 3]) {
    let groups = founded(&nodes).await;
    let calls = (0..3_000).map(|number| groups[number as usize % 3].execute(number));
    let calls: Vec<_> = calls.collect();
    for answer in within(secs(20), "the answers", join_all(calls)).await {
        answer.unwrap();
    }
    let numbers = all_equal(&groups).await;
    assert_eq!(numbers.len(), 3_000);
    for place in 0..3 {
        assert!(numbers.iter().filter(|number| **number % 3 == place).is_sorted());
    }
    for group in &groups {
        let read = within(secs(25), "a query", group.query((), Consistency::Strong)).await.unwrap();
        assert_eq!(*read, 3_000 * 2_999 / 2);
    }
}

#[mosaik::network_test]
async fn group_survives_a_dropped_or_shut_down_leader(nodes: [Network; 5]) {
    let ids = ids(&nodes);
    let mut groups: Vec<Option<Group<Counter>>> =
        founded(&nodes).await.into_iter().map(Some).collect();
    let mut nodes: Vec<Option<Network>> = nodes.into_iter().map(Some).collect();
    for (round, gracefully) in [(1, false), (2, true)] {
        let left: Vec<_> = groups.iter().flatten().cloned().collect();
        one_leader(&left).await;
        let leader = left[0].leader().unwrap();
        let place = ids.iter().position(|id| *id == leader).unwrap();
        let (node, group) = (nodes[place].take().unwrap(), groups[place].take().unwrap());
        let begun = Instant::now();
        match gracefully {
            true => within(secs(5), "the shutdown", node.shutdown()).await,
            false => drop(node),
        }
        drop(group);
        let left: Vec<_> = groups.iter().flatten().cloned().collect();
        eventually(secs(10), "another leader", || {
            left.iter().all(|group| group.leader().is_some_and(|now| now != leader))
        })
        .await;
        println!("another leads {:?} after the end, gracefully: {gracefully}", begun.elapsed());
        for group in &left {
            within(secs(25), "a command", group.execute(round)).await.unwrap();
        }
    }
    let left: Vec<_> = groups.iter().flatten().cloned().collect();
    assert_eq!(all_equal(&left).await, [1, 1, 1, 1, 2, 2, 2]);
}

#[mosaik::network_test]
async fn large_batches_and_small_commands_travel_together(nodes: [Network; 3]) {
    let groups = founded(&nodes).await;
    let leader = one_leader(&groups).await;
    let follower = &groups[(leader + 1) % 3];
    // Each beyond what goes over the bond itself.
    let large: Vec<u64> = (0..20_000).map(|number| number << 20).collect();
    let batches = (0..3).map(|_| follower.execute_many(large.clone()));
    let batches: Vec<_> = batches.collect();
    let small: Vec<_> = (0..100).map(|_| follower.execute(1)).collect();
    for batch in within(secs(25), "the batches", join_all(batches)).await {
        assert_eq!(batch.unwrap().len(), 20_000);
    }
    for answer in within(secs(10), "the commands", join_all(small)).await {
        answer.unwrap();
    }
    assert_eq!(all_equal(&groups).await.len(), 60_100);
}

#[mosaik::network_test]
async fn late_member_receives_a_snapshot(nodes: [Network; 4]) {
    let joined = |node: &Network| join(node, 3).snapshot_every(1_000).join();
    let mut groups: Vec<_> = nodes[..3].iter().map(joined).collect();
    all_online(&groups).await;
    for _ in 0..5 {
        let numbers: Vec<u64> = (0..20_000).map(|number| number << 20).collect();
        within(secs(25), "a batch", groups[0].execute_many(numbers)).await.unwrap();
    }
    let late = joined(&nodes[3]);
    within(secs(20), "its catching up", late.when().committed().reaches(100_000)).await;
    groups.push(late);
    assert_eq!(all_equal(&groups).await.len(), 100_000);
}

#[mosaik::network_test]
async fn leader_that_has_stepped_down_names_its_successor(nodes: [Network; 3]) {
    let (groups, ids) = (founded(&nodes).await, ids(&nodes));
    // A race between threads is lost only now and then.
    let mut transfers = 0;
    while transfers < 30 {
        let leader = one_leader(&groups).await;
        let (group, begun) = (&groups[leader], Instant::now());
        let outcome = match transfers % 2 {
            0 => group.step_down().await,
            _ => group.transfer_to(ids[(leader + 1) % 3]).await,
        };
        let next = group.leader();
        // A machine that stalls for longer may have held another election.
        let is_prompt = begun.elapsed() < ConsensusConfig::default().election_timeout;
        if outcome.is_ok() && is_prompt {
            assert!(next.is_some_and(|next| next != ids[leader]), "{next:?}");
            transfers += 1;
        }
    }
}
