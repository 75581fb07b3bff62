//! `storage check`, and the findings about storage keys.

use std::{fs, path::Path};

use mosaik::{
    Group, Network,
    collections::{CollectionConfig, Map},
    groups::{GroupKey, Quorum, Storage},
    primitives::ShortFmtExt,
};
use mosaik_tests::{
    Counter, discover_all, eventually, execute_with_retry, files_in, lone, private_dir, secs,
    unique_name, within,
};
use serde_json::Value;

use super::{as_json, assert_has, fails, mosaik, observing, outcome, succeeds};

async fn counter(directory: &Path) -> (Network, Group<Counter>) {
    let node = lone(&unique_name()).data_dir(directory).with_storage(Storage::Disk);
    let node = node.build().await.unwrap();
    let builder = node.groups().with_key(GroupKey::from_secret("check")).snapshot_every(20);
    let group =
        builder.with_state_machine(Counter::default()).with_quorum(Quorum::Strict(1)).join();
    (node, group)
}

/// Returns the total of a new group that restores the only backup in a directory.
async fn restored_total(backups: &Path) -> u64 {
    let (file, directory) = (backups.read_dir().unwrap().next().unwrap(), private_dir().unwrap());
    let (_node, group) = counter(directory.path()).await;
    group.when().online().await;
    group.restore(&fs::read(file.unwrap().path()).unwrap()[..]).await.unwrap();
    group.read(|counter| counter.total)
}

#[tokio::test(flavor = "multi_thread")]
async fn check_lists_groups_finds_damage_and_saves_what_is_left() {
    let root = private_dir().unwrap();
    let [data, whole, rest] = ["data", "whole", "rest"].map(|name| root.path().join(name));
    let check = |directory: &Path| {
        let mut command = mosaik("storage check");
        command.arg(directory);
        command
    };
    fails(&mut check(&data), "cannot read").await;
    fails(&mut check(root.path()), "holds no groups").await;
    let (node, group) = counter(&data).await;
    for _ in 0..25 {
        execute_with_retry(&group, 1).await.unwrap();
    }
    let has = |extension: &str| {
        let mut files = data.join("groups").read_dir().unwrap().map(|it| it.unwrap().path());
        files.any(|file| file.extension().is_some_and(|it| it == extension))
    };
    eventually(secs(10), "a snapshot", || has("snapshot")).await;
    execute_with_retry(&group, 1000).await.unwrap();
    fails(&mut check(&data), "a node runs on").await;
    // The files as a crash leaves them, without the snapshot of a stop. The head is read first.
    let groups = data.join("groups");
    let mut files = Vec::from_iter(groups.read_dir().unwrap().map(|it| it.unwrap().path()));
    files.sort();
    let crashed =
        Vec::from_iter(files.iter().rev().filter_map(|it| Some((it, fs::read(it).ok()?))));
    node.shutdown().await;

    assert_has(
        &succeeds(check(&data).arg("--backup").arg(&whole)).await,
        &["format 5", "no damage"],
    );
    let report = as_json(&mut check(&data)).await;
    assert_eq!((&report["groups"][0]["voters"], &report["defects"][0]), (&1.into(), &().into()));
    assert_eq!(restored_total(&whole).await, 1025);

    groups.read_dir().unwrap().for_each(|file| fs::remove_file(file.unwrap().path()).unwrap());
    crashed.iter().for_each(|(file, bytes)| fs::write(file, bytes).unwrap());
    // The last command is the only place with its encoding, as a length and a varint.
    let log = data.join("groups/0000000000000000.log");
    let mut bytes = fs::read(&log).unwrap();
    let at = bytes.windows(3).rposition(|it| it == [2, 0xe8, 0x07]).unwrap();
    bytes[at] ^= 1;
    fs::write(&log, bytes).unwrap();
    let (node, group) = counter(&data).await;
    eventually(secs(10), "the report", || group.storage_error().is_some()).await;
    node.shutdown().await;
    assert_has(&succeeds(&mut check(&data)).await, &["set aside: ", "has not rejoined: 1"]);
    let aside = data.join("groups/0000000000000001.damaged");
    let (code, output, _) = outcome(check(&aside).arg("--backup").arg(&rest)).await;
    assert_has(&output, &["damaged: ", "0000000000000000.log: the data at byte"]);
    assert_eq!((code, restored_total(&rest).await), (1, 25));
}

#[tokio::test(flavor = "multi_thread")]
async fn check_finds_damage_in_each_small_file_and_names_a_wrong_key() {
    for key in [None, Some(1)] {
        let root = private_dir().unwrap();
        let (data, key_file) = (root.path().join("data"), root.path().join("key"));
        let check = |key: Option<u8>| {
            let mut command = mosaik("storage check");
            if let Some(key) = key {
                fs::write(&key_file, format!("{key:02x}").repeat(32)).unwrap();
                command.arg("--storage-key-file").arg(&key_file);
            }
            command.arg(&data);
            command
        };

        let mut builder = lone(&unique_name()).data_dir(&data).with_storage(Storage::Disk);
        if let Some(key) = key {
            builder = builder.with_storage_key([key; 32]);
        }
        let node = builder.build().await.unwrap();
        let map = Map::<u8, u8>::new(&node, "check");
        map.when().online().await;
        map.insert(1, 1).await.unwrap();

        // The types are optional, and are stored in the background.
        let find = |ending: &str| {
            files_in(&data).into_iter().find(|file| file.to_string_lossy().ends_with(ending))
        };
        eventually(secs(10), "the types", || find(".types").is_some()).await;
        node.shutdown().await;

        assert_has(&succeeds(&mut check(None)).await, &["no damage"]);
        let advice = if key.is_some() { "than the first in" } else { "give no --storage-key-file" };
        fails(&mut check(Some(2)), advice).await;

        for ending in ["node.key", ".format", ".types"] {
            let file = find(ending).expect(ending);
            let whole = fs::read(&file).unwrap();
            fs::write(&file, &whole[..whole.len() - 3]).unwrap();

            let (code, output, _) = outcome(&mut check(key)).await;
            assert!(code == 1 && output.contains(ending), "{ending}: {output}");
            fs::write(&file, whole).unwrap();
        }
        assert_has(&succeeds(&mut check(key)).await, &["no damage"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_a_group_that_nothing_opens_and_forget_deletes_it() {
    const SECRET: &str = "a value that only the abandoned map holds";
    let (name, root) = (unique_name(), private_dir().unwrap());
    let start = async || {
        lone(&name).data_dir(root.path()).with_storage(Storage::Disk).build().await.unwrap()
    };
    let open = async |node: &Network, name: &str| {
        let map = Map::<u8, String>::new(node, name);
        within(secs(30), "the map", map.when().online()).await;
        map
    };
    let forget = |words: &str| {
        let mut command = mosaik("storage forget");
        command.arg(root.path()).args(words.split(' '));
        command
    };

    let node = start().await;
    let maps = [open(&node, "abandoned").await, open(&node, "kept").await];
    maps[0].insert(1, SECRET.into()).await.unwrap();
    maps[1].insert(1, "stays".into()).await.unwrap();
    node.shutdown().await;

    let node = start().await;
    let _kept = open(&node, "kept").await;
    node.readiness().opened_all();
    node.readiness().wait().await.unwrap();
    let (_, status, _) = outcome(&mut observing(&name, &node, "status")).await;
    assert_has(&status, &["stores map abandoned"]);
    assert!(!status.contains("stores map kept"), "{status}");
    fails(&mut forget("abandoned --yes"), "a node runs on").await;
    node.shutdown().await;

    let holds_secret = |file: &std::path::PathBuf| {
        fs::read(file).unwrap().windows(SECRET.len()).any(|bytes| bytes == SECRET.as_bytes())
    };
    fails(&mut forget("abandoned"), "add --yes").await;
    fails(&mut forget("unknown --yes"), "there is no stored group").await;
    assert!(files_in(root.path()).iter().any(holds_secret));
    succeeds(&mut forget("abandoned --yes")).await;
    assert!(!files_in(root.path()).iter().any(holds_secret));

    let node = start().await;
    assert!(open(&node, "abandoned").await.is_empty());
    assert_eq!(open(&node, "kept").await.get(&1).as_deref(), Some("stays"));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_a_member_that_lacks_the_storage_key_of_the_others() {
    let cases = [
        ([Some(1), None], Some("no storage key")),
        ([Some(1), Some(2)], Some("has several storage keys")),
        ([Some(1), Some(1)], None),
        ([None, None], None),
    ];
    for (keys, expected) in cases {
        let (name, root) = (unique_name(), private_dir().unwrap());
        let mut nodes = Vec::new();
        for (key, label) in keys.into_iter().zip(["ada", "ben"]) {
            let mut builder = lone(&name).data_dir(root.path().join(label));
            if let Some(key) = key {
                builder = builder.with_storage_key([key; 32]);
            }
            nodes.push(builder.build().await.unwrap());
        }
        discover_all(&nodes).await;

        let mut maps = Vec::new();
        for node in &nodes {
            for (name, storage) in [("keys.stored", Storage::Disk), ("keys.cache", Storage::Memory)]
            {
                let config = CollectionConfig::default().with_storage(storage);
                let map = Map::<u8, u8>::new_with_config(node, name, config);
                within(secs(60), "the map", map.when().online()).await;
                maps.push(map);
            }
        }

        let (_, output, _) = outcome(&mut observing(&name, &nodes[0], "status --json")).await;
        let status: Value = serde_json::from_str(&output).unwrap();
        let findings = status["findings"].as_array().unwrap().iter();
        let findings = Vec::from_iter(findings.filter(|finding| finding["check"] == "encryption"));
        assert_eq!(findings.len(), usize::from(expected.is_some()), "{output}");

        if let Some(expected) = expected {
            let text = findings[0]["text"].as_str().unwrap();
            let named = nodes[1].local().id().short().to_string();
            assert_has(text, &[expected, "keys.stored", &named]);
            assert!(!text.contains("more)"), "{text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_advises_no_recovery_from_a_reader() {
    let (name, root) = (unique_name(), private_dir().unwrap());
    let nodes = [
        lone(&name).data_dir(root.path()).build().await.unwrap(),
        lone(&name).build().await.unwrap(),
    ];
    discover_all(&nodes).await;
    let _writer = Map::<u8, u8>::new(&nodes[0], "rates");
    let reader = Map::<u8, u8>::reader(&nodes[1], "rates");
    within(secs(60), "the reader", reader.when().online()).await;

    nodes[0].clone().shutdown().await;
    within(secs(60), "its outage", reader.when().offline()).await;
    let (_, status, _) = outcome(&mut observing(&name, &nodes[1], "status")).await;
    assert_has(&status, &["only readers have a copy"]);
    assert!(!status.contains("groups recover"), "{status}");
}
