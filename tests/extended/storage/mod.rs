//! Groups on disk, and backups.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mosaik::{
    Group, Network,
    futures::future::join_all,
    groups::{GroupBuilder, GroupKey, Quorum, Storage},
    testing::{Faults, Simulation, simulate},
};
use mosaik_tests::{Counter, execute_with_retry, private_dir, secs, trace, within};
use tempfile::TempDir;

mod backups;
mod changes;
mod defaults;
mod empty_states;
mod encrypted;
mod failing;
mod formats;
mod layouts;
mod migrations;
mod processes;
mod reforming;
mod restarts;
mod rollbacks;
mod simulated;
mod voters;
mod without_json;

/// Simulated nodes that keep their groups on disk, each in a real directory.
struct DiskNodes {
    simulation: Simulation,
    nodes: Vec<Network>,
    root: TempDir,
}

/// Runs a test on `count` such nodes, with the seed in `MOSAIK_SEED` or else with 1.
fn on_disks(count: usize, test: impl AsyncFnOnce(&mut DiskNodes)) {
    trace();
    simulate(seed(), |simulation| async move {
        let mut disks = DiskNodes { simulation, nodes: Vec::new(), root: private_dir().unwrap() };
        for at in 0..count {
            let builder = disks.simulation.builder().data_dir(disks.data_dir(at));
            let node = builder.with_storage(Storage::Disk).build().await.unwrap();
            if let Some(first) = disks.nodes.first() {
                node.discovery().dial(first.local().addr()).await;
            }
            disks.nodes.push(node);
        }
        test(&mut disks).await;
    });
}

fn seed() -> u64 {
    std::env::var("MOSAIK_SEED").map_or(1, |seed| seed.parse().unwrap())
}

impl DiskNodes {
    fn data_dir(&self, at: usize) -> PathBuf {
        self.root.path().join(at.to_string())
    }

    fn store(&self, at: usize) -> PathBuf {
        self.data_dir(at).join("groups")
    }

    /// Crashes a node, and lets its last write end.
    async fn crash(&self, at: usize) {
        self.nodes.crash(at);
        tokio::time::sleep(secs(1) / 100).await;
    }

    async fn restart_all(&mut self) {
        (0..self.nodes.len()).for_each(|at| self.nodes.crash(at));
        for at in 0..self.nodes.len() {
            self.nodes.restart(at).await;
        }
    }

    /// Restarts a node, and joins the group of [`Self::online`] on it.
    async fn rejoin(&mut self, at: usize) -> Group<Counter> {
        self.nodes.restart(at).await;
        self.member(at).join()
    }

    fn member(&self, at: usize) -> GroupBuilder<'_, Counter> {
        let builder = self.nodes[at].groups().with_key(key()).snapshot_every(20);
        builder
            .with_state_machine(Counter::default())
            .with_quorum(Quorum::Strict(self.nodes.len().min(3)))
    }

    /// Joins a strict group on the first three nodes, and waits until it is online.
    async fn online(&self) -> Vec<Group<Counter>> {
        let groups: Vec<_> =
            (0..self.nodes.len().min(3)).map(|at| self.member(at).join()).collect();
        within(secs(20), "the group", join_all(groups.iter().map(|it| it.when().online()))).await;
        groups
    }
}

fn key() -> GroupKey {
    GroupKey::from_secret("storage")
}

/// Adds 1 `times` times, and returns the total.
async fn count(group: &Group<Counter>, times: u64) -> u64 {
    for _ in 0..times {
        within(secs(30), "a command", execute_with_retry(group, 1)).await.unwrap();
    }
    total(group)
}

fn total(group: &Group<Counter>) -> u64 {
    group.read(|counter| counter.total)
}

/// Returns the positions of the leader and of the two followers.
fn roles(groups: &[Group<Counter>]) -> [usize; 3] {
    let leader = groups.iter().position(Group::is_leader).unwrap();
    [leader, (leader + 1) % 3, (leader + 2) % 3]
}

fn files(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path())
}

/// Replaces the folder `to` with a copy of `from`.
fn copy(from: &Path, to: &Path) {
    drop(fs::remove_dir_all(to));
    fs::create_dir_all(to).unwrap();
    for file in files(from) {
        fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}
