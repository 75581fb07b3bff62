//! One member on disk with a map of 40 MB and a full topic of 64 MiB, under steady writes. It is measured
//! in a fresh process.

use std::time::{Duration, Instant};

use mosaik::{
    Bytes,
    collections::{CollectionConfig, Map, Topic},
    groups::{Keep, Quorum},
};

use crate::{
    cluster::nodes_in,
    figures::{
        Figures, Goal, Unit,
        process::{of_child, resident_bytes},
    },
};

pub const CHILD: &str = "--steady-writes";
const VALUE_BYTES: usize = 1000;
const ENTRIES: u64 = 40_000;
const ENCODED_BYTES: f64 = (ENTRIES * VALUE_BYTES as u64 + (64 << 20)) as f64;
/// The entries and the items of one write, every 2 ms.
const BATCH: u64 = 20;

/// Returns the most resident bytes, and the seconds of the slowest write.
pub async fn run() -> String {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let nodes = nodes_in(1, Some(folder.path())).await;
    let config = || CollectionConfig::default().with_quorum(Quorum::Strict(1));
    let map = Map::<u64, Bytes>::new_with_config(&nodes[0], "map", config());
    let topic =
        Topic::<Bytes>::new_with_config(&nodes[0], "topic", config().keep(Keep::Bytes(64 << 20)));
    tokio::join!(map.when().online(), topic.when().online());
    let value = Bytes::from(vec![7; VALUE_BYTES]);
    let (mut resident, mut slowest) = (0, Duration::ZERO);
    let mut ticks = tokio::time::interval(Duration::from_millis(2));
    for first in (0..6 * ENTRIES).step_by(BATCH as usize) {
        ticks.tick().await;
        let begun = Instant::now();
        let entries = (first..first + BATCH).map(|key| (key % ENTRIES, value.clone()));
        let (inserted, pushed) =
            tokio::join!(map.extend(entries), topic.extend((0..BATCH).map(|_| value.clone())));
        assert!(inserted.is_ok() && pushed.is_ok(), "{inserted:?}, {pushed:?}");
        slowest = slowest.max(begun.elapsed());
        resident = resident.max(resident_bytes());
    }
    format!("{resident} {}", slowest.as_secs_f64())
}

pub fn all(figures: &mut Figures) {
    if figures.wants("steady/memory") || figures.wants("steady/slowest-write") {
        let [resident, slowest] = of_child(&[CHILD]);
        figures.single("steady/memory", Unit::Bytes, Goal::Itself(2.5 * ENCODED_BYTES), resident);
        figures.single("steady/slowest-write", Unit::Seconds, Goal::Itself(0.1), slowest);
    }
}
