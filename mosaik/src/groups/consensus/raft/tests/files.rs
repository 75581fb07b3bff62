//! Members on simulated disks, which read their snapshots and old entries from files.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::sleep;

use super::{Cluster, cluster::member, state::adding};
use crate::{
    groups::{consensus::raft::RaftLimits, tests::logged::LogLines},
    system::disk::{Disk, SimDisk},
};

/// The commands of an entry that is long enough to be evicted.
const COMMANDS: u64 = 100;

pub(super) async fn on_disks(voters: u64, has_storage_key: bool) -> Cluster {
    let mut cluster = Cluster::empty(RaftLimits::default());
    cluster.disks = (1..=3).map(|number| (number, Disk::Simulated(SimDisk::new(number)))).collect();
    cluster.has_storage_key = has_storage_key;
    cluster.found(voters).await;
    cluster
}

/// Commits several times as many bytes as the cache holds. Returns the number of commands.
async fn fill(cluster: &Cluster) -> u64 {
    for entry in 0..50 {
        cluster.commit(&adding(&Vec::from_iter(entry..entry + COMMANDS))).await;
    }
    50 * COMMANDS
}

/// Returns the files of a member that have this extension, in the order of their names.
fn files(cluster: &Cluster, number: u64, extension: &str) -> Vec<PathBuf> {
    let mut files = cluster.disks[&number].list(Path::new("/groups")).unwrap();
    files.retain(|file| file.extension() == Some(extension.as_ref()));
    files
}

async fn damage(cluster: &Cluster, number: u64, path: &Path) {
    let mut file = cluster.disks[&number].create(path).unwrap();
    file.write_at(1500, &[0x55; 1000]).await.unwrap();
}

/// Gives the only voter a state of several parts, and purges its log.
async fn snapshot_large_state(cluster: &Cluster) {
    cluster.states[&1].0.lock().unwrap().ballast = vec![7; 10_000];
    cluster.commit(&adding(&[1; COMMANDS as usize])).await;
    let node = &cluster.nodes[&1];
    node.snapshot().await.unwrap();
    sleep(Duration::from_secs(60)).await;
    cluster.until("the purge", |_| node.log_entries() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn lagging_follower_gets_evicted_entries_from_the_disk() {
    for has_storage_key in [false, true] {
        let cluster = on_disks(3, has_storage_key).await;
        let away = cluster.leader().await % 3 + 1;
        cluster.router.partition(&[&[member(away)]]);
        let commands = fill(&cluster).await;

        cluster.router.heal();
        cluster.agree(commands).await;
        assert_eq!(cluster.router.snapshots(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn newcomer_receives_a_snapshot_into_its_only_file() {
    for has_storage_key in [false, true] {
        let mut cluster = on_disks(1, has_storage_key).await;
        snapshot_large_state(&cluster).await;

        cluster.start(2).await;
        cluster.router.damage_snapshots(1);
        cluster.nodes[&1].add_learner(member(2)).await.unwrap();
        assert_eq!(cluster.agree(COMMANDS).await.ballast.len(), 10_000);

        let counts = |cluster: &Cluster, number| {
            ["snapshot", "tmp"].map(|end| files(cluster, number, end).len())
        };
        cluster
            .until("one file each", |cluster| {
                counts(cluster, 1) == [1, 0] && counts(cluster, 2) == [1, 0]
            })
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_voter_replaces_a_damaged_entry_with_a_snapshot() {
    let (lines, _keeping) = LogLines::keep();
    let mut cluster = on_disks(1, false).await;
    let commands = fill(&cluster).await;
    damage(&cluster, 1, &files(&cluster, 1, "log")[2]).await;

    cluster.start(2).await;
    cluster.nodes[&1].add_learner(member(2)).await.unwrap();
    cluster.agree(commands).await;
    assert_eq!(cluster.states[&2].get().restored, 1);
    assert_eq!(lines.count("a file was damaged while its node ran"), 1);
}

#[tokio::test(start_paused = true)]
async fn idle_leader_replaces_its_damaged_snapshot() {
    let mut cluster = on_disks(1, false).await;
    // The snapshot covers the newcomer's membership, so no entry follows it.
    cluster.nodes[&1].add_learner(member(2)).await.unwrap();
    snapshot_large_state(&cluster).await;
    let damaged = files(&cluster, 1, "snapshot").remove(0);
    damage(&cluster, 1, &damaged).await;

    cluster.start(2).await;
    assert_eq!(cluster.agree(COMMANDS).await.ballast, [7; 10_000]);
    assert!(!files(&cluster, 1, "snapshot").contains(&damaged));
}

#[tokio::test(start_paused = true)]
async fn entries_in_deleted_files_are_served_for_a_minute() {
    let mut cluster = on_disks(1, false).await;
    let commands = fill(&cluster).await;
    let leader = cluster.nodes[&1].clone();
    leader.snapshot().await.unwrap();
    cluster.until("the snapshot", |_| leader.export_snapshot().next > 0).await;
    cluster.add(1).await;
    cluster.until("the deletion", |cluster| files(cluster, 1, "log").len() < 3).await;

    cluster.start(2).await;
    leader.add_learner(member(2)).await.unwrap();
    cluster.agree(commands + 1).await;
    assert_eq!(cluster.router.snapshots(), 0);

    assert!(leader.log_entries() > 50);
    sleep(Duration::from_secs(61)).await;
    assert!(leader.log_entries() < 5);
}
