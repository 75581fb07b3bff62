//! Snapshots of the layouts 7, 8 and 9 must open in every later release. 0.1.3 has written those in
//! `tests/stored/5/layouts/`, with the ignored tests below.

use std::{
    collections::BTreeSet,
    fmt::Display,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    groups::{ApplyContext, ConsensusConfig, GroupKey, KeptResponses, OnceKey, Storage},
    testing::Faults,
};
use tokio::time::{sleep, timeout};

use super::{DiskNodes, copy, files, formats::start, on_disks};

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
const MINUTE: Duration = Duration::from_secs(60);

/// Never change it: the files have its types.
#[mosaik::group_state("tests.layouts", quorum = 1, storage = "disk", consensus = with_hashed_keys())]
#[derive(Clone, Default)]
struct Till(u64);

#[mosaik::group_state]
impl Till {
    /// Returns the number of payments, and the group's date in seconds.
    pub fn pay(&mut self, ctx: &ApplyContext) -> (u64, i64) {
        self.0 += 1;
        (self.0, ctx.timestamp().as_second())
    }
}

fn with_hashed_keys() -> ConsensusConfig {
    ConsensusConfig::builder().with_once_limit(1 << 30).build().unwrap()
}

fn stored(name: impl Display) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../stored/5/layouts/{name}"))
}

async fn open(disks: &DiskNodes) -> ([Network; 1], TillHandle) {
    let node = start(disks).await;
    let till = Till::join(&node, GroupKey::from_secret("layouts"));
    timeout(MINUTE, till.when().online()).await.unwrap();
    ([node], till)
}

async fn pay_once(till: &TillHandle) -> (u64, i64) {
    till.once(OnceKey::from("first").keep_for(Duration::MAX)).pay().await.unwrap()
}

/// Each layout holds the one before it: hashed keys, a date that was set back, and the marks of a scrub.
#[test]
#[ignore = "has written the files, and refuses to replace them"]
fn write_the_layouts() {
    for layout in [8, 7, 9] {
        assert!(!stored(layout).exists());
        on_disks(0, async |disks| {
            let (nodes, till) = open(disks).await;
            pay_once(&till).await;

            if layout != 8 {
                nodes.set_clock_ahead(0, YEAR);
                sleep(MINUTE).await;
            }
            till.pay().await.unwrap();
            nodes.set_clock_ahead(0, Duration::ZERO);
            sleep(MINUTE).await;
            till.reset_time().await.unwrap();

            if layout == 9 {
                assert!(till.scrub(KeptResponses::Keep).await.unwrap().pending.is_empty());
            }
            nodes[0].clone().shutdown().await;
            copy(&disks.store(0), &stored(layout));
        });
    }
}

#[test]
fn each_layout_keeps_its_state_its_keys_and_its_date() {
    for layout in [8, 7, 9] {
        let is_snapshot = |file: &PathBuf| file.extension().is_some_and(|end| end == "snapshot");
        let snapshot = files(&stored(layout)).into_iter().find(is_snapshot).unwrap();
        assert_eq!(fs::read(snapshot).unwrap()[0], layout);

        on_disks(0, async |disks| {
            copy(&stored(layout), &disks.store(0));
            let (_nodes, till) = open(disks).await;

            let (first, paid_at) = pay_once(&till).await;
            let (next, now) = till.pay().await.unwrap();
            assert_eq!((first, next), (1, 3));
            assert!(now.abs_diff(paid_at) < 3600, "{paid_at} and {now}");
        });
    }
}

/// A map that has only a log, and one with a snapshot.
fn list_maps() -> [(&'static str, CollectionConfig); 2] {
    let config = || CollectionConfig::default().with_storage(Storage::Disk);
    [("logged", config()), ("compacted", config().snapshot_every(20))]
}

#[test]
#[ignore = "has written the files, and refuses to replace them"]
fn write_the_lists() {
    assert!(!stored("lists").exists());
    on_disks(0, async |disks| {
        let node = start(disks).await;
        for (name, config) in list_maps() {
            let lists = Map::<u8, Vec<u8>>::new_with_config(&node, name, config);
            timeout(MINUTE, lists.when().online()).await.unwrap();
            for key in 0..25 {
                lists.insert(key, vec![3, 1, 3]).await.unwrap();
            }
            sleep(MINUTE).await;
        }

        node.clone().shutdown().await;
        copy(&disks.store(0), &stored("lists"));
    });
}

#[test]
fn lists_of_that_release_do_not_become_sets() {
    on_disks(0, async |disks| {
        copy(&stored("lists"), &disks.store(0));
        let node = start(disks).await;
        for (name, config) in list_maps() {
            let sets = Map::<u8, BTreeSet<u8>>::new_with_config(&node, name, config);
            assert!(sets.failure().expect(name).to_string().contains("a set here"));
        }
    });
}
