//! The commands that change, save and judge groups.

use std::{
    fs::{self, File},
    process::Stdio,
};

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    groups::{GroupKey, Quorum, Storage},
    primitives::ShortFmtExt,
};
use mosaik_tests::{discover_all, eventually, lone, secs, unique_name, within};
use serde_json::json;

use super::{as_json, assert_has, fails, observing, outcome, succeeds};

#[mosaik::group_state("command.till", quorum = 1)]
#[derive(Clone, Default)]
struct Till(u64);

#[mosaik::group_state]
impl Till {
    pub fn add(&mut self, amount: u64) {
        self.0 += amount;
    }
}

async fn named(network: &str, label: &str) -> Network {
    let node = lone(network).build().await.unwrap();
    node.discovery().add_labels(("name", label)).unwrap();
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn name_of_a_killed_and_a_running_node_selects_the_running_one() {
    let name = unique_name();
    let (killed, node) = (named(&name, "ada").await, named(&name, "ada").await);
    let run = |words: &str| observing(&name, &node, words);
    let till = Till::join(&node, GroupKey::from_secret("till"));
    within(secs(30), "the group", till.when().online()).await;

    // Its last record does not say that it has left.
    let (killed_id, record) = (killed.local().id(), killed.discovery().me());
    killed.shutdown().await;
    node.discovery().feed(record);

    let stopped = killed_id.fmt_short();
    fails(&mut run("remove ada --yes"), &format!("has stopped is probably {stopped}")).await;
    assert_has(&succeeds(&mut run("describe ada")).await, &["command.till"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn put_and_del_need_confirmation_to_discard_a_value() {
    let name = unique_name();
    let node = named(&name, "ada").await;
    let run = |words: &str| observing(&name, &node, words);
    let notes = Map::<String, Vec<u8>>::new(&node, "notes");
    within(secs(30), "the map", notes.when().online()).await;
    let get = || notes.get(&"ann".into());

    succeeds(&mut run("put notes ann [1]")).await;
    fails(&mut run("put notes ann [2]"), r#"replaces "ann" [1] in notes. Nothing was done"#).await;
    fails(&mut run("del notes ann"), "no terminal to ask at: add --yes").await;
    fails(&mut run("put notes ann"), "it takes KEY VALUE").await;
    fails(&mut run("put notes - -"), "only one argument").await;
    fails(&mut run("put notes @ann [2]"), r#"as a text, write it '"@ann"'"#).await;
    assert_eq!(get(), Some(vec![1]));

    let directory = tempfile::tempdir().unwrap();
    let (key, value) = (directory.path().join("key"), directory.path().join("value"));
    fs::write(&key, "ann\n").unwrap();
    fs::write(&value, json!(vec![7; 100_000]).to_string()).unwrap();
    let mut put = run(&format!("put notes - @{} --yes", value.display()));
    assert_eq!(as_json(put.stdin(File::open(&key).unwrap())).await, json!({ "version": 2 }));
    assert_eq!(get(), Some(vec![7; 100_000]));
    succeeds(&mut run("del notes ann --yes")).await;
    assert_eq!(get(), None);
    fails(&mut run("del notes ann --yes"), "there is no such entry").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn put_stores_a_long_number_exactly_or_refuses_it() {
    #[mosaik::data]
    #[derive(Clone, Debug, PartialEq)]
    struct Account {
        #[serde(with = "mosaik::primitives::json")]
        balance: rust_decimal::Decimal,
        wei: u128,
    }

    let name = unique_name();
    let node = named(&name, "ada").await;
    let run = |words: &str| observing(&name, &node, words);
    let accounts = Map::<u8, Account>::new(&node, "accounts");
    within(secs(30), "the map", accounts.when().online()).await;

    let amount = "1234.123456789012345678";
    let bare = format!(r#"put accounts 1 {{"balance":{amount},"wei":1}}"#);
    fails(&mut run(&bare), &format!("`value.balance` travels as JSON, which would round {amount}"))
        .await;
    assert!(accounts.is_empty());

    let account = Account { balance: amount.parse().unwrap(), wei: 25 * 10_u128.pow(18) + 1 };
    accounts.insert(1, account.clone()).await.unwrap();
    let printed = succeeds(&mut run("get accounts 1")).await;
    let value = &printed[printed.find('{').unwrap()..=printed.rfind('}').unwrap()];
    succeeds(run("put accounts 2").arg(value)).await;
    assert_eq!(accounts.get(&2), Some(account));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_groups_of_a_node_are_saved_and_restored_under_a_new_key() {
    let directory = tempfile::tempdir().unwrap();
    let start = async |key: &str| {
        let name = unique_name();
        let node = named(&name, "ada").await;
        let (till, notes) =
            (Till::join(&node, GroupKey::from_secret(key)), Map::<u8, u8>::new(&node, "../notes"));
        within(secs(30), "the groups", async {
            tokio::join!(till.when().online(), notes.when().online())
        })
        .await;
        fs::write(directory.path().join(key), key).unwrap();
        let path = directory.path().to_owned();
        let run = move |words: &str| {
            let mut command = observing(&name, &node, words);
            command.current_dir(&path);
            command
        };
        (run, till, notes)
    };
    let ((old, till, notes), (new, new_till, new_notes)) = tokio::join!(start("old"), start("new"));
    till.add(5).await.unwrap();
    notes.insert(1, 2).await.unwrap();

    fails(&mut old("backup --node ada saved --key-file new"), "not saved: 1 of 2").await;
    let files = || fs::read_dir(directory.path().join("saved")).unwrap().count();
    assert_eq!(files(), 1, "a partial file is left, or one is outside");
    let all = "backup --node ada saved --key-file new --key-file old";
    fails(&mut old(all), "this replaces saved/_notes.").await;
    let (code, output, errors) = outcome(old(all).arg("--yes")).await;
    assert_eq!((code, files()), (0, 2), "{errors}");
    assert_has(&output, &["saved command.till at index 1 from", "saved ../notes at index 1"]);
    assert_has(&errors, &["command.till: receiving"]);

    let piped = directory.path().join("piped");
    let mut backup = old("backup ../notes -");
    let status = backup.stdout(File::create(&piped).unwrap()).stderr(Stdio::null()).status();
    assert!(within(secs(90), "the backup", status).await.unwrap().success());
    let mut restore = new("restore command.till --key-file new -");
    fails(restore.stdin(File::open(&piped).unwrap()), "does not fit this state machine").await;

    let restored = as_json(&mut new("restore --node ada saved --key-file new")).await;
    assert_eq!(restored.as_array().unwrap().len(), 2);
    assert_eq!((new_till.read(|till| till.0), new_notes.get(&1)), (5, Some(2)));
    fails(&mut new("restore ../notes piped"), "has a state already").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_node_is_removed_and_a_lost_quorum_is_recovered() {
    let (name, directory) = (unique_name(), tempfile::tempdir().unwrap());
    let mut nodes = Vec::new();
    for label in ["ada", "ben", "cleo"] {
        let node = lone(&name).data_dir(directory.path().join(label)).with_storage(Storage::Disk);
        nodes.push(node.build().await.unwrap());
        nodes[nodes.len() - 1].discovery().add_labels(("name", label)).unwrap();
    }
    discover_all(&nodes).await;
    let strict = || CollectionConfig::default().with_quorum(Quorum::Strict(3));
    let maps: Vec<_> =
        nodes.iter().map(|it| Map::<u8, u8>::new_with_config(it, "notes", strict())).collect();
    // After a slow start a node is ready before it has opened the map, and stays so.
    for (node, map) in nodes.iter().zip(&maps) {
        within(secs(30), "the founding", map.when().online()).await;
        within(secs(30), "readiness", node.readiness().wait()).await.unwrap();
    }
    maps[0].insert(1, 1).await.unwrap();
    let (cleo, ben, ada) = (nodes.remove(2), nodes.remove(1), nodes.remove(0));
    let run = |words: &str| observing(&name, &ada, words);
    let exits = async |words, code, texts: &[&str]| {
        let (found, output, errors) = outcome(&mut run(words)).await;
        assert_eq!(found, code, "{words}\n{output}\n{errors}");
        assert_has(&output, texts);
    };
    exits(
        "status",
        0,
        &["is healthy: 3 of 3 nodes report; 1 of 1 groups online", "3 of 3 1 failure"],
    )
    .await;
    exits("may-stop cleo", 0, &["notes yes 2 of 3 voters stay online"]).await;
    exits("describe notes", 0, &["map notes", "quorum: strict 3", "(cleo)", "key: u8"]).await;
    fails(&mut run("groups recover notes --yes"), "has a quorum").await;

    let gone = cleo.local().id().short().to_string();
    cleo.shutdown().await;
    eventually(secs(30), "the departure", || ada.discovery().catalog().peers_count() == 1).await;
    while maps[0].insert(2, 2).await.is_err() {
        within(secs(30), "the map", maps[0].when().online()).await;
    }
    exits("status", 3, &["is degraded", &format!("no further failure: it lacks {gone}")]).await;
    exits("may-stop ben", 1, &["notes no 1 of 3 voters stay online, and it needs 2"]).await;
    fails(&mut run(&format!("remove {gone}")), "from notes, and gives up its copies").await;
    succeeds(&mut run("remove cleo --yes")).await;
    assert_has(&succeeds(&mut run("groups")).await, &["no failure", &format!("{gone} evicted")]);

    ben.shutdown().await;
    within(secs(30), "the lost quorum", maps[0].when().offline()).await;
    exits("status", 1, &["is broken", "notes accepts no commands"]).await;
    fails(&mut run("backup notes -"), "it has no quorum; --local").await;
    fails(&mut run("groups recover notes"), "loses the writes that only they hold").await;
    succeeds(&mut run("groups recover notes --yes")).await;
    succeeds(&mut run("put notes 3 3")).await;
    assert_eq!(maps[0].len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_without_commands_is_recovered_at_its_voter_beside_replacements() {
    let (name, directory) = (unique_name(), tempfile::tempdir().unwrap());
    // After a slow start a node would be ready before it has opened the map, and stay so.
    let (mut nodes, mut holds) = (Vec::new(), std::collections::BTreeMap::new());
    for number in 0..7 {
        let node = lone(&name).data_dir(directory.path().join(number.to_string()));
        let node = node.with_storage(Storage::Disk).build().await.unwrap();
        holds.insert(node.local().id(), node.readiness().hold("the map is not open"));
        nodes.push(node);
    }
    discover_all(&nodes).await;
    // Of members that are equal, the command would take the last.
    nodes.sort_by_key(|node| node.local().id());
    let strict = || CollectionConfig::default().with_quorum(Quorum::Strict(3));
    let open = |node: &Network, config| Map::<u8, u8>::new_with_config(node, "notes", config);
    let maps = Vec::from_iter(nodes[..3].iter().map(|node| open(node, strict())));
    for node in &nodes[..3] {
        holds.remove(&node.local().id());
        within(secs(30), "readiness", node.readiness().wait()).await.unwrap();
    }

    for lost in Vec::from_iter(nodes.drain(1..3)) {
        lost.shutdown().await;
    }
    within(secs(30), "the lost quorum", maps[0].when().offline()).await;
    let _new = Vec::from_iter(nodes[1..].iter().map(|node| open(node, strict().join_only())));
    let reasons = || nodes[4].readiness().reasons().concat();
    eventually(secs(60), "a replacement", || reasons().contains("1 of its 3")).await;

    succeeds(&mut observing(&name, &nodes[0], "groups recover notes --yes")).await;
    within(secs(30), "the recovery", maps[0].when().online()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_group_is_shown_with_its_cause() {
    let name = unique_name();
    let node = named(&name, "ada").await;
    let run = |words: &str| observing(&name, &node, words);
    let on_disk = CollectionConfig::default().with_storage(Storage::Disk);
    let notes = Map::<u8, u8>::new_with_config(&node, "notes", on_disk);
    let cause = notes.storage_error().unwrap().to_string();
    assert_has(
        &succeeds(&mut run("groups")).await,
        &["failed 0 0 -", "(ada) none - failed: ", &cause],
    );
    for (words, text) in
        [("doctor", "ada) is not ready"), ("status", "1 not ready; 0 of 1 groups online")]
    {
        let (code, output, _) = outcome(&mut run(words)).await;
        assert_eq!(code, 1, "{output}");
        assert_has(&output, &["problem groups notes has failed on", &cause, text]);
    }
    fails(&mut run("get notes"), &cause).await;
}
