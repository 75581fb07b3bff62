//! Voter membership, as managed by the leader.

use std::collections::BTreeSet;

use mosaik::{
    Network,
    futures::{self, future::select_all},
    groups::{
        ConsensusConfig, Consistency, GroupEvent, LeaveReason, MembershipReason, OperateError,
        Quorum,
    },
};
use mosaik_tests::{
    groups::{
        all_equal, all_online, await_event, builder, event, founded, ids, join, join_strict,
        one_leader,
    },
    pass, secs, within,
};

#[mosaik::network_test(sim, seed = 1)]
async fn joining_member_becomes_a_learner_and_then_a_voter(nodes: [Network; 3]) {
    let ids = ids(&nodes);
    let first = join(&nodes[0]);
    within(secs(20), "its lead", first.when().is_leader()).await;
    let mut events = first.events();
    let others = [1, 2].map(|place: usize| join(&nodes[place]));
    all_online(&others).await;
    let (mut learners, mut voters) = (BTreeSet::new(), BTreeSet::new());
    while voters.len() < 2 {
        let (peer, votes) = event(&mut events, |event| match event {
            GroupEvent::LearnerAdded(peer, MembershipReason::Joined) => Some((*peer, false)),
            GroupEvent::VoterAdded(peer, MembershipReason::CaughtUp) => Some((*peer, true)),
            _ => None,
        })
        .await;
        let new = if votes { voters.insert(peer) } else { learners.insert(peer) };
        assert!(new && (!votes || learners.contains(&peer)));
    }
    assert_eq!(voters, ids[1..].iter().copied().collect());
    // They count: the first one can go.
    nodes.crash(0);
    one_leader(&others).await;
    within(secs(5), "a command", others[0].execute(1)).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn silent_voter_is_replaced_by_a_learner(nodes: [Network; 4]) {
    let groups = founded(&nodes[..3]).await;
    let ids = ids(&nodes);
    let learner = join_strict(&nodes[3], 3);
    within(secs(20), "its start", learner.when().online()).await;
    let leader = one_leader(&groups).await;
    let silent = (leader + 1) % 3;
    let mut events = groups[leader].events();
    nodes.crash(silent);
    await_event(&mut events, GroupEvent::VoterAdded(ids[3], MembershipReason::Replacement)).await;
    await_event(&mut events, GroupEvent::VoterRemoved(ids[silent], MembershipReason::Silent)).await;
    await_event(&mut events, GroupEvent::MemberRemoved(ids[silent], MembershipReason::Silent))
        .await;
    // It votes: one of the founders that are left may go.
    let last = (leader + 2) % 3;
    nodes.crash(leader);
    let left = [groups[last].clone(), learner];
    one_leader(&left).await;
    within(secs(5), "a command", left[1].execute(1)).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn restarted_voter_replaces_its_old_membership(mut nodes: [Network; 3]) {
    let mut groups = founded(&nodes).await;
    let ids = ids(&nodes);
    for _ in 0..3 {
        let leader = one_leader(&groups).await;
        let place = (leader + 1) % 3;
        let mut events = groups[leader].events();
        nodes.crash(place);
        nodes.restart(place).await;
        groups[place] = join_strict(&nodes[place], 3);
        await_event(&mut events, GroupEvent::VoterRemoved(ids[place], MembershipReason::Restarted))
            .await;
        all_online(&groups).await;
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn next_leader_reports_changes_that_the_lost_leader_did_not(nodes: [Network; 4]) {
    let founders = founded(&nodes[..3]).await;
    let ids = ids(&nodes);
    let learner = join_strict(&nodes[3], 3);
    within(secs(20), "its start", learner.when().online()).await;
    let leader = one_leader(&founders).await;
    let others: Vec<_> = (0..3).filter(|place| *place != leader).collect();
    let mut events: Vec<_> = others.iter().map(|place| founders[*place].events()).collect();
    let mut own = learner.events();
    // The leader's entries reach the others, but their acknowledgements are dropped.
    others.iter().for_each(|other| nodes.cut(*other, leader));
    let evicted = founders[leader].evict(ids[3]);
    let removed = GroupEvent::MemberRemoved(ids[3], MembershipReason::Unfinished);
    let next =
        select_all(events.iter_mut().map(|events| Box::pin(await_event(events, removed.clone()))));
    let (evicted, ..) = tokio::join!(evicted, next);
    assert_eq!(evicted, Err(OperateError::Timeout));
    // The removed member learns the reason.
    await_event(&mut own, GroupEvent::Left { reason: LeaveReason::Removed }).await;
    await_event(&mut own, GroupEvent::Entered).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn voter_count_is_odd_and_within_the_limit(nodes: [Network; 5]) {
    let groups: Vec<_> = nodes
        .iter()
        .map(|node| {
            let builder = builder(node).with_quorum(Quorum::Strict(3)).with_max_voters(4);
            builder.with_consensus_config(ConsensusConfig::fast()).join()
        })
        .collect();
    all_online(&groups).await;
    let leader = one_leader(&groups).await;
    let mut events = groups[leader].events();
    // Nobody else is promoted, however long it lasts; two are there to take a place.
    pass(secs(30)).await;
    while let Ok(event) = events.try_recv() {
        assert!(!matches!(event, GroupEvent::VoterAdded(..)), "{event:?}");
    }
    within(secs(5), "a command", groups[0].execute(1)).await.unwrap();
}

/// Its state begins anew then, while the leader's answer is on its way.
#[mosaik::network_test(sim, seed = 1)]
async fn evicted_member_never_reads_its_reset_state(nodes: [Network; 3]) {
    let groups: Vec<_> = nodes.iter().map(join).collect();
    all_online(&groups).await;
    pass(secs(5)).await;
    let leader = one_leader(&groups).await;
    let out = (leader + 1) % 3;
    for _ in 0..20 {
        within(secs(5), "a command", groups[leader].execute(1)).await.unwrap();
    }
    let reading = async {
        let mut lowest = u64::MAX;
        for _ in 0..1000 {
            if let Ok(sum) = groups[out].query((), Consistency::Strong).await {
                lowest = lowest.min(*sum);
            }
        }
        lowest
    };
    let evicting = async {
        for _ in 0..4 {
            pass(std::time::Duration::from_millis(700)).await;
            let leader = one_leader(&groups).await;
            if leader != out {
                let _ = groups[leader].evict(nodes[out].local().id()).await;
            }
        }
    };
    let (lowest, ()) = futures::join!(reading, evicting);
    assert!(lowest >= 20, "an answer without {} commands", 20 - lowest);
}

/// It has had no time to become a voter as others do.
#[mosaik::network_test(sim, seed = 1, seeds = 20)]
#[ignore = "long"]
async fn new_member_takes_over_when_the_only_voter_leaves(nodes: [Network; 3]) {
    let first = join(&nodes[0]);
    all_online([&first]).await;
    for number in 0..10 {
        within(secs(5), "a command", first.execute(number)).await.unwrap();
    }
    let late: Vec<_> = nodes[1..].iter().map(join).collect();
    for group in &late {
        within(secs(10), "its catching up", group.when().committed().reaches(10)).await;
    }
    within(secs(5), "the departure", first.leave()).await.unwrap();
    one_leader(&late).await;
    for group in &late {
        within(secs(5), "a command", group.execute(1)).await.unwrap();
    }
    assert_eq!(all_equal(&late).await.len(), 12);
}
