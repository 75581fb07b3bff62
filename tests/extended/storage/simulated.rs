//! Simulated disks that hang, fail, lose power and flip bits.

use std::{io::ErrorKind, time::Duration};

use mosaik::{
    Group, Network,
    futures::future::join_all,
    groups::{CommandError, GroupEvent, Quorum, StorageError},
    private::DeliberateFault,
    testing::{DiskCondition, DiskFaults, Faults, Simulation, simulate},
};
use mosaik_tests::{Counter, eventually, groups::is_online, secs, within};
use tokio::time::{Instant, sleep};

use super::{count, key, roles, total};

fn join(node: &Network, quorum: Quorum) -> Group<Counter> {
    let builder = node.groups().with_key(key()).with_state_machine(Counter::default());
    builder.with_quorum(quorum).join()
}

async fn online(nodes: &[Network]) -> Vec<Group<Counter>> {
    let groups: Vec<_> = nodes.iter().map(|node| join(node, Quorum::Strict(3))).collect();
    within(secs(20), "the group", join_all(groups.iter().map(|it| it.when().online()))).await;
    groups
}

fn is_hung(group: &Group<Counter>) -> bool {
    matches!(group.storage_error(), Some(StorageError::Io { kind: ErrorKind::TimedOut, .. }))
}

/// Cuts a node's power, flips a bit of its log, and starts it again.
async fn restart_damaged(nodes: &mut [Network], node: usize) {
    nodes.cut_power(node);
    while nodes.flip_bit(node).unwrap().extension().is_none_or(|it| it != "log") {}
    nodes.restart(node).await;
}

#[mosaik::network_test(sim, disk, seeds = 3)]
async fn leader_with_a_hung_disk_is_replaced_and_resumes(nodes: [Network; 3]) {
    let groups = online(&nodes).await;
    let [leader, follower, _] = roles(&groups);
    nodes.set_disk(leader, DiskCondition::Hung);
    let hung_at = Instant::now();
    let mut commands = 0;
    while groups[follower].leader().is_none_or(|it| it == nodes[leader].local().id()) {
        commands = count(&groups[follower], 1).await;
        sleep(secs(1) / 10).await;
    }
    println!("a new leader committed {:?} after the disk hung", hung_at.elapsed());
    assert!(hung_at.elapsed() < secs(8) && is_hung(&groups[leader]) && !is_online(&groups[leader]));
    nodes.set_disk(leader, DiskCondition::Sound);
    assert_eq!(count(&groups[leader], 1).await, commands + 1);
    assert_eq!(groups[leader].storage_error(), None);
}

#[mosaik::network_test(sim, disk)]
async fn follower_with_a_hung_disk_is_offline_for_its_leader_and_shuts_down(nodes: [Network; 3]) {
    let groups = online(&nodes).await;
    let [leader, follower, _] = roles(&groups);
    nodes.set_disk(follower, DiskCondition::Hung);
    count(&groups[leader], 1).await;
    eventually(secs(5), "the report", || is_hung(&groups[follower])).await;
    eventually(secs(1), "the end of its bond", || groups[leader].bonds().len() == 1).await;
    let node = Vec::from(nodes).swap_remove(follower);
    within(secs(10), "the shutdown", node.shutdown()).await;
}

#[mosaik::network_test(sim, disk)]
#[ignore = "long"]
async fn slow_disks_change_no_leader(nodes: [Network; 3]) {
    let groups = online(&nodes).await;
    let [leader, follower, _] = roles(&groups);
    let mut events: Vec<_> = groups.iter().map(Group::events).collect();
    nodes.set_disk(leader, DiskCondition::Slow(Duration::from_millis(1500)));
    nodes.set_disk(follower, DiskCondition::Slow(Duration::from_millis(500)));
    assert_eq!(count(&groups[follower], 150).await, 150);
    for events in &mut events {
        while let Ok(event) = events.try_recv() {
            use GroupEvent::{LeaderChanged, Offline, StorageFailed};
            assert!(
                !matches!(event, LeaderChanged { .. } | Offline | StorageFailed(_)),
                "{event:?}"
            );
        }
    }
}

/// Commits a command without one voter. The follower that has it restarts with a damaged log, beside
/// the lagging voter and apart from the leader. Returns the total once the group has healed.
async fn total_after_damage_beside_a_lagging_voter(nodes: &mut [Network]) -> u64 {
    let mut groups = online(nodes).await;
    let [leader, damaged, lagging] = roles(&groups);
    nodes.partition(&[&[lagging], &[leader, damaged]]);
    count(&groups[leader], 1).await;
    nodes.heal();
    nodes.partition(&[&[leader], &[damaged, lagging]]);
    restart_damaged(nodes, damaged).await;
    groups[damaged] = join(&nodes[damaged], Quorum::Strict(3));
    sleep(secs(10)).await;
    nodes.heal();
    let total = count(&groups[damaged], 1).await;
    assert_eq!(groups[damaged].storage_error(), None);
    total
}

#[mosaik::network_test(sim, disk, seeds = 10)]
#[ignore = "long"]
async fn damage_beside_a_lagging_voter_loses_nothing(mut nodes: [Network; 3]) {
    assert_eq!(total_after_damage_beside_a_lagging_voter(&mut nodes).await, 2);
}

#[test]
fn damaged_batch_that_is_taken_for_a_torn_one_loses_a_command() {
    let _fault = DeliberateFault::DropsDamagedBatch.begin();
    let total = async |simulation: Simulation| {
        total_after_damage_beside_a_lagging_voter(&mut simulation.nodes_with_disks(3).await).await
    };
    let seed = (0..100).find(|seed| simulate(*seed, total) == 1);
    println!("seed {} loses the command", seed.unwrap());
}

#[mosaik::network_test(sim, disk)]
async fn last_copy_is_not_founded_anew_after_damage_or_restarts(mut nodes: [Network; 1]) {
    count(&join(&nodes[0], Quorum::Elastic), 20).await;
    restart_damaged(&mut nodes, 0).await;
    for _ in 0..2 {
        let group = join(&nodes[0], Quorum::Elastic);
        sleep(secs(60)).await;
        std::assert_matches!(group.execute(1).await, Err(CommandError::Offline(..)));
        std::assert_matches!(group.storage_error(), Some(StorageError::Damaged { .. }));
        assert_eq!(total(&group), 0);
        nodes.cut_power(0);
        nodes.restart(0).await;
    }
    let builder = nodes[0].groups().with_key(mosaik::groups::GroupKey::from_secret("another"));
    let builder = builder.with_state_machine(Counter::default()).with_quorum(Quorum::Elastic);
    assert_eq!(count(&builder.join(), 1).await, 1);
}

#[mosaik::group_state("storage.archive", quorum = 1, storage = "disk")]
#[derive(Clone, Default)]
struct Archive {
    rows: mosaik::imbl::Vector<String>,
}

#[mosaik::group_state]
impl Archive {
    pub fn append(&mut self, row: String) {
        self.rows.push_back(row);
    }
}

#[mosaik::network_test(sim, disk)]
async fn backup_needs_no_free_space_and_ends_on_a_hung_disk(nodes: [Network; 1]) {
    let archive = Archive::join(&nodes[0], key());
    within(secs(20), "the group", archive.when().online()).await;
    for row in 0..10 {
        archive.append(row.to_string().repeat(1000)).await.unwrap();
    }
    let mut through_file = Vec::new();
    archive.backup(&mut through_file).await.unwrap();

    // The log is idle by then, so the member stays online on a full disk.
    sleep(secs(30)).await;
    nodes.set_disk(0, DiskCondition::Full);
    let mut in_memory = Vec::new();
    archive.backup(&mut in_memory).await.unwrap();
    assert!(in_memory == through_file && in_memory.len() > 10_000);

    nodes.set_disk(0, DiskCondition::Hung);
    within(secs(30), "a refusal", archive.backup(Vec::new())).await.unwrap_err();
}
