//! Groups that lose their quorum, and halves that meet again: whole nodes at the default timing, in
//! virtual time.

mod collections;
mod majority;
mod recovery;
mod reforming;
mod replay;

use mosaik::{
    Group, Network,
    futures::future::join_all,
    groups::{ChangedCommand, DroppedCalls, GroupBuilder, GroupEvent, GroupKey, OnRivals, Quorum},
};
use mosaik_tests::{Counter, eventually, execute_with_retry, secs, within};
use tokio::{sync::broadcast::Receiver, time::sleep};

fn key() -> GroupKey {
    GroupKey::from_secret("elastic")
}

fn member(node: &Network) -> GroupBuilder<'_, Counter> {
    let builder = node.groups().with_key(key()).with_state_machine(Counter::default());
    builder.with_quorum(Quorum::Elastic).on_rivals(OnRivals::Replay)
}

/// Waits until the members are online, and all that may vote do.
async fn settled(groups: impl IntoIterator<Item = Group<Counter>>) -> Vec<Group<Counter>> {
    let groups = Vec::from_iter(groups);
    within(secs(20), "the group", join_all(groups.iter().map(|it| it.when().online()))).await;
    sleep(secs(5)).await;
    groups
}

async fn online(nodes: &[Network]) -> Vec<Group<Counter>> {
    settled(nodes.iter().map(|node| member(node).join())).await
}

async fn add(group: &Group<Counter>, number: u64) -> u64 {
    within(secs(40), "a command", execute_with_retry(group, number)).await.unwrap()
}

/// Waits until the members have one leader and this total.
async fn agree_on(groups: &[Group<Counter>], total: u64) {
    let agrees = |group: &Group<Counter>| {
        group.leader().is_some()
            && group.leader() == groups[0].leader()
            && group.read(|it| it.total) == total
    };
    eventually(secs(45), "one group", || groups.iter().all(agrees)).await;
}

fn drain(events: &mut Receiver<GroupEvent>) -> Vec<GroupEvent> {
    (0..events.len()).map(|_| events.try_recv().unwrap()).collect()
}

async fn next_replay(
    events: &mut Receiver<GroupEvent>,
) -> (u64, Vec<ChangedCommand>, Vec<DroppedCalls>) {
    loop {
        let event = within(secs(45), "a replay", events.recv()).await.unwrap();
        if let GroupEvent::Replayed { same, changed, dropped } = event {
            return (same, changed, dropped);
        }
    }
}
