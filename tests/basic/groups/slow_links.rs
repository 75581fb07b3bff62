//! Groups whose members are far from each other, each with the times that the guide recommends.

use std::time::Duration;

use mosaik::{
    Group, Network,
    futures::future::join_all,
    groups::{ConsensusConfig, Consistency, GroupEvent, Quorum},
    testing::{Faults, LinkQuality},
};
use mosaik_tests::{
    Counter,
    groups::{all_online, builder, one_leader, votes},
    secs, within,
};
use tokio::time::{Instant, sleep};

/// A group of three that is idle, takes commands, and loses its leader.
async fn hold(nodes: &[Network], round_trip: u64, config: ConsensusConfig) {
    let latency = Duration::from_millis(round_trip) / 2;
    nodes.set_links(LinkQuality::default().with_latency(latency));
    let member = |node| {
        let builder = builder(node).with_consensus_config(config.clone());
        builder.with_quorum(Quorum::Strict(3)).join()
    };
    let mut groups: Vec<_> = nodes.iter().map(member).collect();
    for group in &groups {
        within(secs(60), "its start", group.when().online()).await;
    }
    let leader = one_leader(&groups).await;
    let mut events: Vec<_> = groups.iter().map(|group| group.events()).collect();
    sleep(secs(60)).await;
    for group in &groups {
        within(secs(10), "a command", group.execute(1)).await.unwrap();
        let query = group.query((), Consistency::Strong);
        within(secs(10), "a query", query).await.unwrap();
    }
    sleep(secs(60)).await;
    for events in &mut events {
        while let Ok(event) = events.try_recv() {
            let is_lost = matches!(event, GroupEvent::LeaderChanged { .. } | GroupEvent::Offline);
            assert!(!is_lost, "at {round_trip} ms: {event:?}");
        }
    }

    let begun = Instant::now();
    nodes.crash(leader);
    drop(groups.remove(leader));
    let lease = config.election_timeout + config.election_timeout_jitter;
    let others =
        groups.iter().map(|group| within(secs(60), "another", group.when().leader_changed()));
    join_all(others).await;
    // Silence, a vote in advance and a vote, which may be split and take another round.
    let most = lease * 6 + Duration::from_millis(4 * round_trip);
    assert!(begun.elapsed() <= most, "at {round_trip} ms: {:?}", begun.elapsed());
    within(secs(30), "a command", groups[0].execute(1)).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn group_works_at_50_ms(nodes: [Network; 3]) {
    hold(&nodes, 50, ConsensusConfig::default()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn group_works_at_150_ms(nodes: [Network; 3]) {
    hold(&nodes, 150, ConsensusConfig::default()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn group_works_at_300_ms(nodes: [Network; 3]) {
    hold(&nodes, 300, ConsensusConfig::wan()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn group_works_at_600_ms(nodes: [Network; 3]) {
    let config = ConsensusConfig::for_round_trip(Duration::from_millis(600));
    hold(&nodes, 600, config).await;
}

/// The longest round trips for which the guide recommends these.
#[mosaik::network_test(sim, seed = 1)]
async fn group_works_at_the_latency_limit_of_fast(nodes: [Network; 3]) {
    hold(&nodes, 50, ConsensusConfig::fast()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn group_works_at_the_latency_limit_of_the_defaults(nodes: [Network; 3]) {
    hold(&nodes, 200, ConsensusConfig::default()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn group_works_at_the_latency_limit_of_wan(nodes: [Network; 3]) {
    hold(&nodes, 400, ConsensusConfig::wan()).await;
}

/// Founds a group with the default times. Returns its members and the leader's position.
async fn founded_with_defaults(nodes: &[Network]) -> (Vec<Group<Counter>>, usize) {
    let member = |node| {
        let builder = builder(node).with_consensus_config(ConsensusConfig::default());
        builder.with_quorum(Quorum::Strict(3)).join()
    };
    let groups = Vec::from_iter(nodes.iter().map(member));
    all_online(&groups).await;
    let leader = one_leader(&groups).await;
    (groups, leader)
}

/// Starts a command every 2 ms, and returns the longest time that one took.
async fn write_steadily(group: &Group<Counter>, count: u32) -> Duration {
    let write = async |number: u32| {
        sleep(Duration::from_millis(2) * number).await;
        let begun = Instant::now();
        group.execute(number.into()).await.unwrap();
        begun.elapsed()
    };
    within(secs(20), "the commands", join_all((0..count).map(write)))
        .await
        .into_iter()
        .max()
        .unwrap()
}

#[mosaik::network_test(sim, seed = 1, seeds = 8)]
async fn busy_leader_is_replaced_soon_after_its_lease(nodes: [Network; 3]) {
    let (groups, leader) = founded_with_defaults(&nodes).await;
    let follower = &groups[(leader + 1) % 3];
    write_steadily(follower, 10).await;
    nodes.crash(leader);
    let took = write_steadily(follower, 1).await;
    assert!((900..1400).contains(&took.as_millis()), "{took:?}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn write_at_a_follower_takes_two_round_trips_among_many(nodes: [Network; 3]) {
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(25)));
    let (groups, leader) = founded_with_defaults(&nodes).await;
    let follower = &groups[(leader + 1) % 3];
    write_steadily(follower, 1).await;
    let longest = write_steadily(follower, 300).await;
    assert!(longest <= Duration::from_millis(120), "{longest:?}");
}

/// The writes have about 100 KiB a round trip, and one alone has 40 KiB.
#[mosaik::network_test(sim, seed = 1)]
async fn forwarded_writes_overlap_after_a_large_one(nodes: [Network; 3]) {
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(25)));
    let (groups, leader) = founded_with_defaults(&nodes).await;
    let follower = &groups[(leader + 1) % 3];
    write_steadily(follower, 1).await;
    let write = async |number: u32| {
        sleep(Duration::from_millis(2) * number).await;
        let (begun, commands) = (Instant::now(), if number == 10 { 6000 } else { 600 });
        follower.execute_many(vec![1 << 40; commands]).await.unwrap();
        begun.elapsed()
    };
    let times = within(secs(20), "the commands", join_all((0..60).map(write))).await;
    assert!(times.iter().all(|it| *it <= Duration::from_millis(130)), "{times:?}");
}

#[mosaik::network_test(sim, seed = 1, seeds = 4)]
async fn forwarded_writes_keep_their_order_when_requests_overtake(nodes: [Network; 3]) {
    let (groups, leader) = founded_with_defaults(&nodes).await;
    let follower = &groups[(leader + 1) % 3];
    nodes.set_links(LinkQuality::default().with_jitter(Duration::from_millis(40)));
    let write = async |number: u64| {
        sleep(Duration::from_millis(2 * number)).await;
        follower.feed(number).await.unwrap()
    };
    let indices = within(secs(20), "the commands", join_all((0..300).map(write))).await;
    within(secs(5), "the last", follower.when().committed().reaches(indices[299])).await;
    assert_eq!(follower.read(|it| it.numbers.clone()), Vec::from_iter(0..300));
}

/// Of two members, both of which vote, one node is shut down; the other member goes on alone.
async fn shut_down_one(nodes: [Network; 2], round_trip: u64, leaver: usize) {
    let round_trip = Duration::from_millis(round_trip);
    let config = ConsensusConfig::for_round_trip(round_trip);
    let member = |node| builder(node).with_consensus_config(config.clone()).join();
    let first = member(&nodes[0]);
    within(secs(60), "its start", first.when().online()).await;
    let mut events = [first.events()];
    let second = member(&nodes[1]);
    votes(&mut events, nodes[1].local().id()).await;
    nodes.set_links(LinkQuality::default().with_latency(round_trip / 2));
    let mut groups = vec![first, second];
    assert_eq!(one_leader(&groups).await, 0);
    let mut nodes = Vec::from(nodes);
    within(secs(10), "the shutdown", nodes.remove(leaver).shutdown()).await;
    drop(groups.remove(leaver));
    within(secs(20), "a command", groups[0].execute(1)).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn leader_is_shut_down_at_200_ms(nodes: [Network; 2]) {
    shut_down_one(nodes, 200, 0).await;
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn leader_is_shut_down_at_600_ms(nodes: [Network; 2]) {
    shut_down_one(nodes, 600, 0).await;
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn follower_is_shut_down_at_600_ms(nodes: [Network; 2]) {
    shut_down_one(nodes, 600, 1).await;
}

/// Two vote, and the one that leaves is needed until the other votes alone.
#[mosaik::network_test(sim, seed = 1, seeds = 4)]
async fn group_survives_a_leave_over_a_slow_link(nodes: [Network; 2]) {
    let latency = Duration::from_millis(200);
    nodes.set_links(LinkQuality::default().with_latency(latency));
    let member = |node| builder(node).with_consensus_config(ConsensusConfig::wan()).join();
    let groups: Vec<_> = nodes.iter().map(member).collect();
    let mut events: Vec<_> = groups.iter().map(|group| group.events()).collect();
    for group in &groups {
        within(secs(60), "its start", group.when().online()).await;
    }
    let follower = 1 - one_leader(&groups).await;
    votes(&mut events, nodes[follower].local().id()).await;
    within(secs(10), "its leave", groups[follower].leave()).await.unwrap();
    within(secs(10), "a command", groups[1 - follower].execute(1)).await.unwrap();
}
