//! The commands of one half are replayed on the other.

use std::collections::BTreeSet;

use mosaik::groups::{ConsensusConfig, DropReason, LeaveReason};

use super::*;

#[mosaik::network_test(sim, seed = 1)]
async fn every_member_lists_the_changed_commands_of_the_minority(nodes: [Network; 3]) {
    // The minority then gets the report with a snapshot.
    let groups = settled(nodes.iter().map(|node| member(node).snapshot_every(1).join())).await;
    nodes.partition(&[&[0], &[1, 2]]);
    sleep(secs(20)).await;
    let first = groups[0].execute_many([1, 2]).await.unwrap();
    add(&groups[1], 100).await;
    let mut events = Vec::from_iter(groups.iter().map(Group::events));
    nodes.heal();
    for events in &mut events {
        let (same, changed, dropped) = next_replay(events).await;
        assert_eq!((same, dropped), (0, vec![]));
        let listed = changed
            .iter()
            .map(|it| [it.command::<u64>(), it.before(), it.after()].map(Result::unwrap));
        assert_eq!(Vec::from_iter(listed), [[1, first[0], 101], [2, first[1], 103]]);
        assert_eq!((changed[1].caller, changed[1].index.0), (nodes[0].local().id(), 2));
    }
    agree_on(&groups, 103).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn untouched_halves_join_without_a_change(nodes: [Network; 2]) {
    let groups = online(&nodes).await;
    add(&groups[0], 7).await;
    nodes.partition(&[&[0], &[1]]);
    eventually(secs(20), "two halves", || groups.iter().all(Group::is_leader)).await;
    let mut events = groups[0].events();
    nodes.heal();
    agree_on(&groups, 7).await;
    assert_eq!(groups[1].execute(1).await.unwrap().index(), 2);
    assert!(!drain(&mut events).iter().any(|it| matches!(it, GroupEvent::Replayed { .. })));
}

#[mosaik::network_test(sim, seed = 1, seeds = 2)]
#[ignore = "long"]
async fn calls_in_flight_apply_once_and_versions_grow_through_four_halves(nodes: [Network; 4]) {
    let groups = online(&nodes).await;
    let end = tokio::time::Instant::now() + secs(70);
    let write = async |group: &Group<Counter>| {
        let mut count = 0;
        while tokio::time::Instant::now() < end {
            add(group, 1).await;
            count += 1;
            sleep(secs(1) / 4).await;
        }
        count
    };
    let split = async {
        nodes.partition(&[&[0], &[1], &[2], &[3]]);
        sleep(secs(20)).await;
        nodes.heal();
        nodes.partition(&[&[0, 1], &[2, 3]]);
        sleep(secs(20)).await;
        nodes.heal();
    };
    let read = async {
        let mut last = [(0, 0); 4];
        while tokio::time::Instant::now() < end {
            for (group, last) in groups.iter().zip(&mut last) {
                let now = (group.committed().0, group.read(|it| it.total));
                assert!(now.0 >= last.0 && now.1 >= last.1, "{now:?} after {last:?}");
                *last = now;
            }
            sleep(secs(1) / 200).await;
        }
    };
    let (counts, (), ()) = tokio::join!(join_all(groups.iter().map(write)), split, read);
    agree_on(&groups, counts.iter().sum()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn loser_keeps_its_commands_when_the_winner_crashes(nodes: [Network; 3]) {
    let groups = online(&nodes).await;
    nodes.partition(&[&[0], &[1, 2]]);
    add(&groups[0], 7).await;
    let mut events = groups[0].events();
    nodes.heal();
    let yielded = GroupEvent::Left { reason: LeaveReason::Yielded };
    while within(secs(45), "the yield", events.recv()).await.unwrap() != yielded {}
    (1..3).for_each(|at| nodes.crash(at));
    assert_eq!(add(&groups[0], 1).await, 8);
}

#[mosaik::network_test(sim, seed = 1, timeout = "3000s")]
async fn call_applied_by_both_halves_is_compared_after_a_long_split(nodes: [Network; 3]) {
    let groups = online(&nodes).await;
    let leader = groups.iter().position(Group::is_leader).unwrap();
    let (caller, other) = ((leader + 1) % 3, (leader + 2) % 3);
    add(&groups[caller], 1).await;
    // The leader gets the call, and the caller neither its response nor the command before it.
    [leader, other].into_iter().for_each(|from| nodes.cut(from, caller));
    add(&groups[leader], 100).await;
    let split = async {
        eventually(secs(5), "the call", || groups[leader].read(|it| it.total) == 111).await;
        nodes.partition(&[&[caller], &[leader, other]]);
    };
    assert_eq!(tokio::join!(add(&groups[caller], 10), split).0, 11);
    sleep(secs(700)).await;
    let mut events = groups[leader].events();
    nodes.heal();
    eventually(secs(900), "one group", || groups[caller].read(|it| it.total) == 111).await;
    let (_, changed, _) = next_replay(&mut events).await;
    assert_eq!((changed[0].before(), changed[0].after()), (Ok(11_u64), Ok(111_u64)));
}

fn forgetful() -> ConsensusConfig {
    ConsensusConfig::builder().with_replay_limit(1000).build().unwrap()
}

#[mosaik::network_test(sim, seed = 1)]
async fn half_beyond_the_limit_stays_if_the_other_can_be_replayed(nodes: [Network; 3]) {
    let groups =
        settled(nodes.iter().map(|it| member(it).with_consensus_config(forgetful()).join())).await;
    nodes.partition(&[&[0], &[1, 2]]);
    for _ in 0..100 {
        add(&groups[0], 1).await;
    }
    add(&groups[1], 1).await;
    nodes.heal();
    agree_on(&groups, 101).await;
}

#[mosaik::group_state("tests.guests", quorum = elastic, rebuild = restate, consensus = forgetful())]
#[derive(Clone, Default)]
struct Guests(BTreeSet<usize>);

#[mosaik::group_state]
impl Guests {
    pub fn invite(&mut self, guest: usize) {
        self.0.insert(guest);
    }
}

fn restate(guests: &Guests) -> Vec<GuestsCommand> {
    guests.0.iter().map(|guest| GuestsCommand::Invite { guest: *guest }).collect()
}

#[mosaik::network_test(sim, seed = 1)]
async fn groups_that_were_founded_apart_long_ago_are_rebuilt(nodes: [Network; 2]) {
    nodes.partition(&[&[0], &[1]]);
    let groups = nodes.each_ref().map(|node| Guests::join(node, key()));
    for guest in 0..40 {
        groups[guest % 2].invite(guest).await.unwrap();
    }
    let mut events = groups.each_ref().map(|group| group.events());
    nodes.heal();
    for (group, events) in groups.iter().zip(&mut events) {
        let (_, _, dropped) = next_replay(events).await;
        assert_eq!((dropped[0].calls, dropped[0].reason), (20, DropReason::Rebuilt));
        assert_eq!(group.read(|guests| guests.0.len()), 40);
    }
}
