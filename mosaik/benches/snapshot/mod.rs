//! The longest write while a member on disk makes a snapshot of 1 GB.

use std::{
    fs,
    ops::Range,
    path::Path,
    time::{Duration, Instant},
};

use mosaik::{groups::GroupKey, imbl::OrdMap};
use tokio::time::sleep;

use crate::{
    cluster::nodes_in,
    figures::{Figures, Goal, Unit},
};

const ROWS: u64 = 1_000_000;
const ROW_BYTES: usize = 1000;
/// The writes that are measured apart, since the disk is still busy with the log and the snapshots of the filling.
const WRITES: u64 = 4000;

#[mosaik::group_state("bench.rows", quorum = 1, snapshot_every = 15_000)]
#[derive(Clone, Default)]
struct Rows(OrdMap<u64, String>);

#[mosaik::group_state]
impl Rows {
    pub fn put(&mut self, keys: Range<u64>) {
        self.0.extend(keys.map(|key| (key, "x".repeat(ROW_BYTES))));
    }
}

pub async fn all(figures: &mut Figures) {
    let cases = [
        ("stall/after-filling-1GB", Unit::Seconds, Goal::None),
        ("stall/snapshot-1GB", Unit::Seconds, Goal::Itself(0.05)),
    ];
    figures.alone_all(cases, |_| longest_writes()).await;
}

async fn longest_writes() -> [f64; 2] {
    let root = crate::directory();
    let nodes = nodes_in(1, Some(root.path())).await;
    let rows = Rows::join(&nodes[0], GroupKey::from_secret("bench"));
    rows.when().online().await;
    for first in (0..ROWS).step_by(100) {
        rows.put(first..first + 100).await.expect("it is online");
    }

    let mut longest = [0.0_f64; 2];
    for write in 0.. {
        let key = write * 7919 % ROWS;
        let started = Instant::now();
        rows.put(key..key + 1).await.expect("it is online");
        let longest = &mut longest[usize::from(write >= WRITES)];
        *longest = longest.max(started.elapsed().as_secs_f64());

        // The writes go on for a while, since the old log is deleted after the snapshot.
        if snapshot_age(root.path()).is_some_and(|age| age > Duration::from_secs(3)) {
            break;
        }
        assert!(write < 100_000, "there is no snapshot");
        sleep(Duration::from_millis(1)).await;
    }

    nodes[0].clone().shutdown().await;
    longest
}

/// Returns the time since a snapshot of all rows was written.
fn snapshot_age(root: &Path) -> Option<Duration> {
    let files = fs::read_dir(root.join("0/groups")).expect("a store").flatten();
    let snapshots = files.filter(|file| file.path().extension().is_some_and(|it| it == "snapshot"));
    let mut metadata = snapshots.filter_map(|file| file.metadata().ok());
    metadata.find(|file| file.len() >= ROWS * ROW_BYTES as u64)?.modified().ok()?.elapsed().ok()
}
