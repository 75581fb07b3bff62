//! The commands that call a group and read its outbox.

use futures::StreamExt;
use mosaik::jiff::Timestamp;
use mosaik::{
    collections::{CollectionConfig, Locks, Topic},
    groups::{ConsensusConfig, GroupKey, Keep, Outbox, Quorum},
    primitives::json::Json,
    tickets::{Expiration, SharedKey, TrustZone},
};
use mosaik_tests::{lone, secs, unique_name, within};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{RunningCommand, as_json, assert_has, fails, observing, succeeds};

#[mosaik::group_state("command.shop", quorum = 1)]
#[derive(Clone, Default)]
struct Shop {
    total: u64,
    #[outbox(keep = "64 MiB")]
    sales: Outbox<(String, u64)>,
}

#[mosaik::group_state]
impl Shop {
    #[serde(alias = "sell")]
    pub fn sell_item(&mut self, item: String, price: u64, discount: Option<u64>) -> u64 {
        self.total += price - discount.unwrap_or(0);
        self.sales.push((item, price));
        self.total
    }

    pub fn total(&self) -> u64 {
        self.total
    }

    #[timer(at = Some(Timestamp::constant(9_223_372_036, 854_775_807)))]
    fn close(&mut self) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_is_called_tapped_and_described() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let run = |words: &str| {
        let mut command = observing(&name, &node, words);
        command.env("MOSAIK_GROUP_KEY", "shop");
        command
    };
    let shop = Shop::join(&node, GroupKey::from_secret("shop"));
    within(secs(30), "the shop", shop.when().online()).await;

    for _ in 0..2 {
        assert_eq!(
            as_json(&mut run("call command.shop sell_item tea 3 --once first")).await,
            json!(3)
        );
    }
    assert_eq!(as_json(&mut run("call command.shop sell rum 9 1")).await, json!(11));
    assert_eq!(succeeds(&mut run("call command.shop total")).await, "11\n");
    fails(&mut run("call command.shop sell_item tea"), "lacks the field `price`").await;
    fails(&mut run("call command.shop close"), "there is no method `close`; there are: sell").await;
    fails(run("call command.shop total").env("MOSAIK_GROUP_KEY", "other"), "not that of the group")
        .await;

    let first = as_json(&mut run("tap command.shop --after 0-0 --count 1")).await;
    assert_eq!(first["value"], json!(["tea", 3]));
    let after = format!("tap command.shop --after {} --json", first["offset"].as_str().unwrap());
    let mut tap = RunningCommand::start(&mut run(&after));
    let mut next =
        async || serde_json::from_str::<Value>(&tap.line().await).unwrap()["value"].clone();
    assert_eq!(next().await, json!(["rum", 9]));
    shop.sell_item("gin".into(), 5, None).await.unwrap();
    assert_eq!(next().await, json!(["gin", 5]));

    within(secs(30), "a sale", shop.sales().subscribe("mailer").next()).await;
    let described = succeeds(&mut run("describe command.shop")).await;
    let services = [
        "keys of once: 1",
        "close: due 2262",
        "sales; items: 3, subscribers: 1",
        "mailer: 3 behind",
    ];
    assert_has(&described, &services);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_is_written_and_tapped_and_a_lock_is_revoked() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let run = |words: &str| observing(&name, &node, words);
    let config = || CollectionConfig::default().with_quorum(Quorum::Strict(1));
    let _topic = Topic::<String>::new_with_config(&node, "notes", config());
    let locks = Locks::<String>::new_with_config(&node, "exports", config());
    let guard = within(secs(30), "the lock", locks.lock("may".into())).await.unwrap();

    succeeds(&mut run("put notes hello")).await;
    assert_has(&succeeds(&mut run("tap notes --after 0-0 -n 1")).await, &[r#"-1 "hello""#]);
    fails(&mut run("tap exports"), "has no outbox and no topic").await;
    assert_has(&succeeds(&mut run("get exports")).await, &["may", &guard.token().to_string()]);
    succeeds(&mut run("del exports may --yes")).await;
    assert_eq!(locks.token(&"may".into()), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_in_a_trust_zone_is_neither_called_nor_tapped() {
    let (name, key) = (unique_name(), SharedKey::new("zone"));
    let node = lone(&name).build().await.unwrap();
    node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
    let shop =
        node.groups().with_key(GroupKey::from_secret("shop")).with_state_machine(Shop::default());
    let shop = shop.with_quorum(Quorum::Strict(1)).zone(TrustZone::new("zone").require(key)).join();
    within(secs(30), "the shop", shop.when().online()).await;
    for words in ["call command.shop total", "tap command.shop --after 0-0"] {
        let mut command = observing(&name, &node, words);
        fails(command.env("MOSAIK_GROUP_KEY", "shop"), "error: refused: ").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_are_those_of_serde_json_and_an_unreadable_type_is_reported() {
    #[mosaik::group_state("command.hooks", quorum = 1)]
    #[derive(Clone, Default)]
    struct Hooks(Option<Value>);

    #[mosaik::group_state]
    impl Hooks {
        pub fn add(&mut self, id: Uuid, body: Json<Value>) -> (Option<Uuid>, Json<Value>) {
            (Some(id), body)
        }
    }

    let (name, id) = (unique_name(), Uuid::max());
    let node = lone(&name).build().await.unwrap();
    let hooks = Hooks::join(&node, GroupKey::from_secret("hooks"));
    within(secs(30), "the group", hooks.when().online()).await;
    let mut call = observing(&name, &node, &format!(r#"call command.hooks add {id} {{"a":[1]}}"#));
    assert_eq!(as_json(call.env("MOSAIK_GROUP_KEY", "hooks")).await, json!([id, { "a": [1] }]));
    let report = succeeds(&mut observing(&name, &node, "doctor")).await;
    assert_has(&report, &["has a type with unreadable values", "`Hooks.0`", "primitives::json"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn size_is_listed_and_a_right_time_is_not_reset() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let run = |words: &str| observing(&name, &node, words);
    let consensus =
        ConsensusConfig::builder().with_state_limit(2048).with_once_limit(250).build().unwrap();
    let config =
        CollectionConfig::default().with_quorum(Quorum::Strict(1)).with_consensus_config(consensus);
    let topic = Topic::<String>::new_with_config(&node, "notes", config);
    within(secs(30), "the topic", topic.when().online()).await;
    topic.once(1).push("a".repeat(1820)).await.unwrap();

    assert_has(
        &succeeds(&mut run("groups")).await,
        &["SIZE", "1.8 KiB", "STATES", "MEMORY", "LIMIT"],
    );
    assert_has(
        &super::outcome(&mut run("status")).await.1,
        &[
            "takes 1.8 KiB of 2.0 KiB",
            "`state_limit`",
            "`once_limit`",
            &format!("node {} holds the most", node.local().id().fmt_short()),
        ],
    );
    fails(run("put notes").arg("a".repeat(300)), "raise `state_limit`").await;
    fails(&mut run("groups reset-time notes --yes"), "is not ahead").await;

    fails(&mut run("groups raise-tokens notes 30000000000000000 --yes"), "check its digits").await;
    succeeds(&mut run("groups raise-tokens notes 3000000000000000-9 --yes")).await;
    assert!(topic.push("a".into()).await.unwrap() > "3000000000000000-9".parse().unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_of_locks_names_the_cure_for_lower_tokens() {
    let directory = tempfile::tempdir().unwrap();
    for command in ["backup", "restore"] {
        let name = unique_name();
        let node = lone(&name).build().await.unwrap();
        let config = CollectionConfig::default().with_quorum(Quorum::Strict(1));
        let locks = mosaik::collections::Locks::<u8>::new_with_config(&node, "doors", config);
        within(secs(30), "the locks", locks.when().online()).await;

        let mut run = observing(&name, &node, &format!("{command} doors doors.backup"));
        let (code, _, notes) = super::outcome(run.current_dir(directory.path())).await;
        assert_eq!((code, notes.contains("raise-tokens")), (0, command == "restore"), "{notes}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cursors_are_listed_moved_and_removed() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let run = |words: &str| observing(&name, &node, &format!("cursors sales{words}"));
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(1));
    let topic = Topic::<u8>::new_with_config(&node, "sales", config);
    within(secs(30), "the topic", topic.when().online()).await;
    topic.extend([1, 2, 3]).await.unwrap();
    let next = async || {
        within(secs(30), "an item", topic.subscribe("mailer").next()).await.unwrap().unwrap()
    };
    let first = next().await.offset();

    assert_eq!(as_json(&mut run("")).await, json!([{ "name": "mailer", "done": "0-0", "lag": 3 }]));
    fails(&mut run(" mailer --move-to end"), "items are skipped").await;
    fails(&mut run(" mail --remove --yes"), "there is no subscriber `mail`").await;
    fails(&mut run(" mailer --move-to 0-2 --yes"), "no item that is kept has this offset").await;
    assert_eq!(as_json(&mut run(" mailer --move-to end --yes")).await[0]["lag"], 0);
    succeeds(&mut run(&format!(" mailer --move-to {first} --yes"))).await;
    assert_eq!(*next().await, 2);
    assert_eq!(as_json(&mut run(" mailer --remove --yes")).await, json!([]));
}

#[tokio::test]
async fn status_names_a_subscriber_that_has_lost_items() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(1)).keep(Keep::Items(1));
    let topic = Topic::<u8>::new_with_config(&node, "sales", config);
    within(secs(30), "the topic", topic.when().online()).await;
    topic.push(1).await.unwrap();
    drop(within(secs(30), "an item", topic.subscribe("mailer").next()).await);
    topic.extend([2, 3]).await.unwrap();
    mosaik_tests::eventually(secs(30), "the trim", || topic.len() == 1).await;
    let status = observing(&name, &node, "status").output().await.unwrap();
    let text = String::from_utf8_lossy(&status.stdout);
    assert!(
        text.contains(r#"trimmed 2 items that the subscriber "mailer" has not done"#),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_names_the_cursor_of_a_full_topic_which_can_be_moved() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(1));
    let topic = Topic::<mosaik::Bytes>::new_with_config(&node, "sales", config);
    within(secs(30), "the topic", topic.when().online()).await;
    let item = mosaik::Bytes::from(vec![7; 1 << 20]);
    topic.push(item.clone()).await.unwrap();
    drop(within(secs(30), "an item", topic.subscribe("mailer").next()).await);
    for _ in 1..64 {
        topic.push(item.clone()).await.unwrap();
    }

    let status = observing(&name, &node, "status").output().await.unwrap();
    let text = String::from_utf8_lossy(&status.stdout);
    assert!(text.contains(r#"refuses pushes, since the cursor "mailer" is 64 MiB"#), "{text}");

    succeeds(&mut observing(&name, &node, "cursors sales mailer --move-to end --yes")).await;
    topic.push(item).await.unwrap();
}
