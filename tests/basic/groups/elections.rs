//! Elections on slow disks, and in many groups at once.

use std::time::Duration;

use mosaik::{
    Group, Network,
    groups::{ConsensusConfig, GroupKey, Quorum},
    testing::{DiskCondition, DiskFaults, LinkQuality, simulate},
};
use mosaik_tests::{Counter, eventually, secs, within};
use tokio::time::sleep;

fn join(node: &Network, number: usize, config: ConsensusConfig) -> Group<Counter> {
    let builder = node.groups().with_key(GroupKey::from_secret(format!("group {number}").as_str()));
    let builder = builder.with_state_machine(Counter::default()).with_quorum(Quorum::Strict(3));
    builder.with_consensus_config(config).join()
}

/// Founds a group at the default timing, whose callers wait long.
async fn found(nodes: &[Network], number: usize) -> Vec<Group<Counter>> {
    let config = ConsensusConfig::builder().with_forward_timeout(secs(30)).build().unwrap();
    let members: Vec<_> = nodes.iter().map(|node| join(node, number, config.clone())).collect();
    for member in &members {
        within(secs(300), "the group", member.when().online()).await;
    }
    members
}

fn leader(members: &[Group<Counter>]) -> usize {
    members.iter().position(Group::is_leader).unwrap()
}

#[test]
#[ignore = "long"]
fn group_on_slow_disks_is_founded_and_replaces_its_leader() {
    use mosaik::testing::Faults;
    for (seed, syncs_ms) in (0..).zip([&[600; 3][..], &[2000; 3], &[2000, 0, 1500, 0, 900]]) {
        simulate(seed, async |simulation| {
            let nodes = simulation.nodes_with_disks(syncs_ms.len()).await;
            for (node, sync) in syncs_ms.iter().enumerate() {
                nodes.set_disk(node, DiskCondition::Slow(Duration::from_millis(*sync)));
            }
            let mut members = found(&nodes, 0).await;
            sleep(secs(30)).await;
            let dead = leader(&members);
            nodes.crash(dead);
            members.remove(dead);
            members[0].execute(1).await.unwrap();
            let elected = members[0].leader();
            for member in &members {
                member.execute(1).await.unwrap();
                assert_eq!(member.leader(), elected, "{syncs_ms:?}");
            }
        });
    }
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn many_groups_replace_their_leader_over_a_slow_link(nodes: [Network; 3]) {
    let groups = futures::future::join_all((0..200).map(|number| found(&nodes, number))).await;
    sleep(secs(5)).await;
    nodes.set_links(LinkQuality::default().with_bandwidth(16 * 1024));
    let dead = leader(&groups[0]);
    nodes.crash(dead);
    let has_leader = |members: &Vec<Group<Counter>>| {
        members[(dead + 1) % 3].leader().is_some_and(|it| it != nodes[dead].local().id())
    };
    eventually(secs(30), "new leaders", || groups.iter().all(has_leader)).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn rollout_raises_the_election_timeout(mut nodes: [Network; 3]) {
    let mut members = found(&nodes, 0).await;
    for node in 0..3 {
        nodes.restart(node).await;
        members[node] = join(&nodes[node], 0, ConsensusConfig::wan());
        sleep(secs(30)).await;
    }
    let dead = leader(&members);
    nodes.crash(dead);
    members.remove(dead);
    sleep(secs(2)).await;
    assert!(!members.iter().any(Group::is_leader));
    eventually(secs(5), "a new leader", || members.iter().any(Group::is_leader)).await;
}
