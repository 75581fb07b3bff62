//! An elastic group goes on without its majority.

use tokio::time::Instant;

use super::*;

fn count_reformings(events: &mut [Receiver<GroupEvent>]) -> Vec<usize> {
    let count = |events| {
        drain(events).iter().filter(|it| matches!(it, GroupEvent::Reformed { .. })).count()
    };
    events.iter_mut().map(count).collect()
}

#[mosaik::network_test(sim, seed = 1)]
async fn survivor_of_two_serves_after_15_and_the_other_rejoins(mut nodes: [Network; 2]) {
    let mut groups = online(&nodes).await;
    for (round, kills_leader) in (0..).zip([true, false]) {
        let lost = groups.iter().position(|it| it.is_leader() == kills_leader).unwrap();
        // A follower does not know yet that this command is committed.
        add(&groups[lost], 1).await;
        nodes.crash(lost);
        let crashed = Instant::now();
        assert_eq!(add(&groups[1 - lost], 10).await, 11 * round + 11);
        assert!(
            (14_500..16_000).contains(&crashed.elapsed().as_millis()),
            "{:?}",
            crashed.elapsed()
        );

        nodes.restart(lost).await;
        groups[lost] = member(&nodes[lost]).join();
        groups = settled(groups).await;
        agree_on(&groups, 11 * round + 11).await;
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn node_that_restarts_at_once_waits_for_the_survivor(mut nodes: [Network; 2]) {
    let groups = online(&nodes).await;
    add(&groups[0], 7).await;
    nodes.restart(0).await;
    assert_eq!(add(&member(&nodes[0]).join(), 1).await, 8);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn longest_reachable_log_wins(nodes: [Network; 5]) {
    let groups = online(&nodes).await;
    nodes.partition(&[&[0], &[1, 2, 3, 4]]);
    add(&groups[1], 7).await;
    (2..5).for_each(|at| nodes.crash(at));
    // Node 1 must not lead, or it would bring node 0 up to date.
    let leads = groups[1].is_leader();
    nodes.heal();
    let mut events = [0, 1].map(|at| groups[at].events());
    assert_eq!(add(&groups[0], 1).await, 8);
    agree_on(&groups[..2], 8).await;
    let reformings = count_reformings(&mut events);
    assert!(reformings == [0, 1] || leads && reformings == [1, 0], "{reformings:?}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn short_split_and_a_single_broken_link_reform_nothing(nodes: [Network; 3]) {
    let groups = online(&nodes).await;
    let mut events = Vec::from_iter(groups.iter().map(Group::events));
    nodes.partition(&[&[0], &[1], &[2]]);
    sleep(secs(4)).await;
    nodes.heal();
    add(&groups[0], 1).await;
    let leader = groups.iter().position(Group::is_leader).unwrap();
    nodes.partition(&[&[leader], &[(leader + 1) % 3]]);
    sleep(secs(60)).await;
    assert_eq!(count_reformings(&mut events), [0; 3]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn keep_winner_reforms_too_and_counts_what_it_drops(nodes: [Network; 2]) {
    let groups =
        settled(nodes.iter().map(|it| member(it).on_rivals(OnRivals::KeepWinner).join())).await;
    add(&groups[0], 100).await;
    nodes.partition(&[&[0], &[1]]);
    sleep(secs(20)).await;
    for at in [0, 0, 0, 1, 1] {
        add(&groups[at], 1).await;
    }
    let mut events = groups[1].events();
    nodes.heal();
    agree_on(&groups, 103).await;
    assert!(
        drain(&mut events).iter().any(|it| matches!(it, GroupEvent::Merged { dropped: 2, .. }))
    );
}
