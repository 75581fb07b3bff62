//! Groups of [`Counter`], and waits for their members and events.

use std::fmt::Debug;

use mosaik::{
    Group, Network, PeerId,
    futures::{FutureExt, future::select_all},
    groups::{ConsensusConfig, GroupBuilder, GroupEvent, GroupKey, Quorum},
};
use tokio::sync::broadcast::{self, error::RecvError};

use crate::{Counter, eventually, secs, trace, within};

/// The events of a member.
pub type Events = broadcast::Receiver<GroupEvent>;

/// An elastic member with the times of tests, to be given more options.
pub fn builder(node: &Network) -> GroupBuilder<'_, Counter> {
    builder_of(node, Counter::default())
}

/// Like [`builder`], with a counter of the caller.
pub fn builder_of(node: &Network, machine: Counter) -> GroupBuilder<'_, Counter> {
    trace();
    node.groups()
        .with_key(GroupKey::from_secret("tests"))
        .with_state_machine(machine)
        .with_quorum(Quorum::Elastic)
        .with_consensus_config(ConsensusConfig::fast())
}

/// Joins an elastic group.
pub fn join(node: &Network) -> Group<Counter> {
    builder(node).join()
}

/// Joins a strict group of this many founders.
pub fn join_strict(node: &Network, founders: usize) -> Group<Counter> {
    builder(node).with_quorum(Quorum::Strict(founders)).join()
}

/// Members on all of these nodes, all of which vote; online.
pub async fn founded(nodes: &[Network]) -> Vec<Group<Counter>> {
    let groups: Vec<_> = nodes.iter().map(|node| join_strict(node, nodes.len())).collect();
    all_online(&groups).await;
    groups
}

/// Waits until each member is online.
pub async fn all_online<'a>(groups: impl IntoIterator<Item = &'a Group<Counter>>) {
    for group in groups {
        within(secs(20), "a group's start", group.when().online()).await;
    }
}

/// Returns true if the member is online now.
pub fn is_online(group: &Group<Counter>) -> bool {
    group.when().online().now_or_never().is_some()
}

/// The place of the one that leads; the others know it.
fn leader_among(groups: &[Group<Counter>]) -> Option<usize> {
    let leads = groups.iter().position(Group::is_leader)?;
    let leader = groups[leads].leader();
    groups.iter().all(|group| group.leader() == leader).then_some(leads)
}

/// Waits until all have the same leader, one of them.
pub async fn one_leader(groups: &[Group<Counter>]) -> usize {
    let mut leader = None;
    let is_known = || {
        leader = leader_among(groups);
        leader.is_some()
    };
    eventually(secs(20), "one leader", is_known).await;
    leader.expect("the condition holds")
}

/// Waits until all have applied the same, as much as this one.
pub async fn all_equal(groups: &[Group<Counter>]) -> Vec<u64> {
    let numbers = |group: &Group<Counter>| group.read(|counter| counter.numbers.clone());
    let equal = || groups.iter().all(|group| numbers(group) == numbers(&groups[0]));
    eventually(secs(20), "equal states", equal).await;
    numbers(&groups[0])
}

/// Waits for an event.
pub async fn event<T: Debug>(events: &mut Events, find: impl Fn(&GroupEvent) -> Option<T>) -> T {
    let found = async {
        loop {
            match events.recv().await {
                Ok(event) => {
                    if let Some(found) = find(&event) {
                        return found;
                    }
                }
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => panic!("the group has ended"),
            }
        }
    };
    within(secs(60), "an event", found).await
}

/// Waits for just this event.
pub async fn await_event(events: &mut Events, what: GroupEvent) {
    event(events, |event| (*event == what).then_some(())).await;
}

/// Returns the ids of these nodes.
pub fn ids(nodes: &[Network]) -> Vec<PeerId> {
    nodes.iter().map(|node| node.local().id()).collect()
}

/// Waits until a leader reports `peer` as a voter.
pub async fn votes(events: &mut [Events], peer: PeerId) {
    let reported = events.iter_mut().map(|events| {
        let added = |event: &GroupEvent| match event {
            GroupEvent::VoterAdded(added, _) if *added == peer => Some(()),
            _ => None,
        };
        Box::pin(event(events, added))
    });
    select_all(reported).await;
}
