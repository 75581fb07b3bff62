//! `tests/stored/5/shards/` holds the directories of three hosts and a backup of their service, as commit
//! 9014e6a4 wrote them with the ignored test below. They are never changed.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mosaik::{groups::Storage, testing::simulate};
use mosaik_tests::{copy_data_dir, private_dir};

use super::{backup::Backup, *};

const HOSTS: [&str; 3] = ["host-1", "host-2", "host-3"];

fn stored() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../stored/5/shards")
}

fn backup_file(shard: u32) -> PathBuf {
    stored().join(format!("backup/shard-{shard}.backup"))
}

/// Starts a host on each directory in `root`.
async fn start(simulation: Simulation, root: &Path) -> Cluster {
    let mut cluster = Cluster::empty::<Bank>(simulation).await;
    for host in HOSTS {
        let builder = cluster.simulation.builder().data_dir(root.join(host));
        cluster.add_with(|_| builder.with_storage(Storage::Disk).join_only()).await;
    }
    cluster
}

/// Checks that each account has passed as many coins to the next as the number of its shard, and one more.
async fn assert_whole(cluster: &Cluster) {
    let bank = cluster.bank();
    within(bank.online()).await;
    assert_funds_are_whole(&bank).await;

    let mut balances = Vec::new();
    for account in accounts(&bank) {
        balances.push(bank.balance(account).await.unwrap());
    }
    assert_eq!(balances, [1005, 999, 999, 999, 999, 999]);
}

#[test]
#[ignore = "writes tests/stored/5/shards; run it once for a new format version, with another folder"]
fn write_the_formats_of_shards() {
    simulate(1, async |simulation| {
        let root = private_dir().unwrap();
        let cluster = start(simulation, root.path()).await;
        cluster.found("bank", HOSTS.len()).await.unwrap();
        cluster.until_settled(SHARDS).await;

        let bank = cluster.bank();
        let accounts = fund(&bank).await;
        for (shard, from) in accounts.iter().enumerate() {
            let to = accounts[(shard + 1) % accounts.len()];
            assert_eq!(bank.transfer(*from, to, shard as u64 + 1).await.unwrap(), Ok(true));
        }

        let backup = Backup::of(&cluster.nodes[0], false).await.unwrap();
        assert_whole(&cluster).await;
        for node in &cluster.nodes {
            node.clone().shutdown().await;
        }

        copy_data_dir(root.path(), &stored());
        fs::create_dir(stored().join("backup")).unwrap();
        let manifest = serde_json::to_vec_pretty(&backup.manifest).unwrap();
        fs::write(stored().join("backup/manifest.json"), manifest).unwrap();
        for (shard, file) in (0..).zip(backup.files) {
            fs::write(backup_file(shard), file).unwrap();
        }
    });
}

#[test]
fn stored_hosts_resume_whole() {
    simulate(1, async |simulation| {
        let root = private_dir().unwrap();
        for host in HOSTS {
            copy_data_dir(&stored().join(host), &root.path().join(host));
        }
        assert_whole(&start(simulation, root.path()).await).await;
    });
}

#[test]
fn stored_backup_restores_whole() {
    simulate(1, async |simulation| {
        let manifest = fs::read(stored().join("backup/manifest.json")).unwrap();
        let backup = Backup {
            manifest: serde_json::from_slice(&manifest).unwrap(),
            files: (0..SHARDS).map(|shard| fs::read(backup_file(shard)).unwrap()).collect(),
        };

        let cluster = Cluster::unfounded::<Bank>(simulation, HOSTS.len()).await;
        backup.restore(&cluster).await.unwrap();
        assert_whole(&cluster).await;
    });
}
