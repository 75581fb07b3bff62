//! Members that begin with different states.

use tokio::sync::broadcast::Receiver;

use super::*;

fn begin_with(node: &Network, start: u64, quorum: Quorum) -> Group<Sum> {
    node.groups()
        .with_key(GroupKey::from_secret("key"))
        .with_state_machine(Sum(start))
        .with_quorum(quorum)
        .snapshot_every(5)
        .join()
}

async fn sum(group: &Group<Sum>) -> u64 {
    within(20, group.when().online()).await;
    *within(5, group.query((), Consistency::Strong)).await.unwrap()
}

/// Returns true if an event reports another start state before the member is online.
async fn is_replaced(events: &mut Receiver<GroupEvent>) -> bool {
    let mut replaced = false;
    loop {
        match within(5, events.recv()).await.unwrap() {
            GroupEvent::StartReplaced => replaced = true,
            GroupEvent::Online => return replaced,
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn all_members_begin_with_the_state_of_the_founder() {
    for quorum in [Quorum::Strict(3), Quorum::Elastic] {
        let nodes = nodes(3).await;
        let starts = [100, 200, 300];
        let join = |(node, start)| begin_with(node, start, quorum);
        let groups: Vec<_> = nodes.iter().zip(starts).map(join).collect();
        let mut events: Vec<_> = groups.iter().map(Group::events).collect();
        let founder = sum(&groups[0]).await;
        assert!(starts.contains(&founder), "{quorum:?}: {founder}");
        for ((group, start), events) in groups.iter().zip(starts).zip(&mut events) {
            assert_eq!(sum(group).await, founder, "{quorum:?}");
            assert_eq!(is_replaced(events).await, start != founder, "{quorum:?}, {start}");
        }
        let after = within(5, groups[2].execute(1)).await.unwrap();
        assert_eq!(*after, founder + 1, "{quorum:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn late_joiner_gets_the_start_state_by_log_and_by_snapshot() {
    let nodes = nodes(3).await;
    let founder = begin_with(&nodes[0], 100, Quorum::Elastic);
    assert_eq!(sum(&founder).await, 100);
    let by_log = begin_with(&nodes[1], 200, Quorum::Elastic);
    let mut events = by_log.events();
    assert_eq!(sum(&by_log).await, 100);
    assert!(is_replaced(&mut events).await);
    for _ in 0..20 {
        within(5, founder.execute(1)).await.unwrap();
    }
    let by_snapshot = begin_with(&nodes[2], 300, Quorum::Elastic);
    let mut events = by_snapshot.events();
    assert_eq!(sum(&by_snapshot).await, 120);
    while within(10, events.recv()).await.unwrap() != GroupEvent::StartReplaced {}
    assert_eq!(*within(5, by_snapshot.execute(1)).await.unwrap(), 121);
}
