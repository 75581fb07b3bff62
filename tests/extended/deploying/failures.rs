//! A group that cannot open what its node has stored.

use std::{fs, path::Path};

use mosaik::{
    Group, Network,
    collections::{Map, Set},
    groups::{FailureCause, GroupKey, Quorum, Storage, StorageError},
    testing::Simulation,
};
use mosaik_tests::{Counter, node_log::NodeLog, private_dir, secs, within};
use tokio::time::{Instant, sleep};

use super::{fill, ready, reasons, simulated, start, stock};

async fn on_disk(simulation: &Simulation, directory: &Path) -> Network {
    start(simulation.builder().data_dir(directory).with_storage(Storage::Disk), []).await
}

fn counter(node: &Network, key: &str) -> Group<Counter> {
    let builder = node.groups().with_key(GroupKey::from_secret(key)).snapshot_every(1);
    builder.with_state_machine(Counter::default()).with_quorum(Quorum::Elastic).join()
}

/// Returns the files of the store that have this extension.
fn files(directory: &Path, extension: &str) -> Vec<std::path::PathBuf> {
    let all = fs::read_dir(directory.join("groups")).unwrap().map(|it| it.unwrap().path());
    all.filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
}

#[test]
fn stored_map_with_other_types_fails_with_specific_advice() {
    simulated(async |simulation| {
        let directory = private_dir().unwrap();
        let node = on_disk(&simulation, directory.path()).await;
        fill(&stock(&node), 1).await;
        node.shutdown().await;
        let node = on_disk(&simulation, directory.path()).await;
        let map = Map::<u64, String>::new(&node, "shop.stock");
        let failure = map.when().online().or_ended().await.unwrap_err();
        assert_eq!(map.failure().as_ref(), Some(&failure));
        std::assert_matches!(
            failure.cause(),
            FailureCause::Storage(StorageError::MachineSchema { .. })
        );
        let text = failure.to_string();
        assert!(text.starts_with("map shop.stock has ended on this node"), "{text}");
        assert!(text.contains(": in the value, ") && text.contains(" on disk; "), "{text}");
        assert!(text.contains("raise `version` and add `migrate`"), "{text}");
        assert!(node.readiness().wait().await.unwrap_err().to_string().ends_with(&text));
        sleep(secs(60)).await;
        assert_eq!(reasons(&node), text);

        // The program handles the failure.
        drop(map);
        ready(&node).await;
    });
}

#[test]
fn damaged_snapshot_makes_a_ready_node_unready_without_spinning() {
    simulated(async |simulation| {
        let directory = private_dir().unwrap();
        let node = on_disk(&simulation, directory.path()).await;
        let group = counter(&node, "key");
        within(secs(10), "the group", group.when().online().or_ended()).await.unwrap();
        // A snapshot counts only once the log names it. Simulated time passes only after that write.
        group.execute(1).await.unwrap();
        sleep(secs(1)).await;
        assert!(!files(directory.path(), "snapshot").is_empty());
        node.shutdown().await;
        assert_eq!(group.failure(), None, "an orderly end is no failure");
        assert_eq!(
            group.when().online().or_ended().await.unwrap_err().cause(),
            &FailureCause::Stopped
        );
        files(directory.path(), "snapshot")
            .iter()
            .for_each(|file| fs::write(file, "damaged").unwrap());

        let node = on_disk(&simulation, directory.path()).await;
        ready(&node).await;
        let group = counter(&node, "key");
        let failure =
            within(secs(5), "the failure", group.when().online().or_ended()).await.unwrap_err();
        std::assert_matches!(failure.cause(), FailureCause::Storage(StorageError::Damaged { .. }));
        assert_eq!(reasons(&node), failure.to_string());
        let started = Instant::now();
        for _ in 0..8 {
            assert_eq!(group.while_leader(async |_| ()).await, None);
        }
        assert!(started.elapsed() >= secs(2));
    });
}

#[test]
fn empty_group_with_the_name_of_a_stored_one_is_reported() {
    for is_of_earlier_release in [false, true] {
        simulated(async |simulation| {
            let directory = private_dir().unwrap();
            let node = on_disk(&simulation, directory.path()).await;
            let stored = (counter(&node, "old"), stock(&node));
            ready(&node).await;
            drop(stored);
            node.shutdown().await;
            if is_of_earlier_release {
                files(directory.path(), "name")
                    .iter()
                    .for_each(|file| fs::remove_file(file).unwrap());
            }

            let (node, log) = (on_disk(&simulation, directory.path()).await, NodeLog::listen());
            let _new = (counter(&node, "new"), Map::<u64, u64>::new(&node, "another"));
            let _other_kind = Set::<u64>::new(&node, "shop.stock");
            ready(&node).await;
            assert_eq!(
                log.count("group tests.counter starts empty, while the data directory"),
                1,
                "{}",
                log.lines()
            );
            assert_eq!(
                log.count("set shop.stock starts empty"),
                usize::from(!is_of_earlier_release)
            );
            assert_eq!(log.count("map another"), 0);

            // One name with several keys, all of them open.
            let _all = (counter(&node, "third"), counter(&node, "old"));
            sleep(secs(5)).await;
            assert_eq!(log.count("group tests.counter starts empty"), 1);
        });
    }
}
