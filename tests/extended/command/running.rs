//! The commands that ask a running network.

use futures::StreamExt;
use mosaik::{Network, collections::Map, groups::GroupKey, primitives::ShortFmtExt};
use mosaik_tests::{discover_all, eventually, secs, strangers, unique_name, within};
use serde_json::json;

use super::{RunningCommand, as_json, assert_has, fails, observing, succeeds};

#[mosaik::stream("command.readings")]
#[derive(Debug)]
struct Reading {
    sensor: String,
    celsius: f64,
}

#[mosaik::function("command.repeat")]
async fn repeat(text: String, count: i8) -> Result<String, String> {
    usize::try_from(count).map(|count| text.repeat(count)).map_err(|_| "negative".to_owned())
}

#[mosaik::group_state("command.total", quorum = 3)]
#[derive(Clone, Default)]
struct Total(u64);

#[mosaik::group_state]
impl Total {
    pub fn add(&mut self, amount: u64) {
        self.0 += amount;
    }
}

/// Three nodes with the labels `name=ada`, `ben` and `cleo`.
pub(super) async fn three() -> (String, Vec<Network>) {
    let name = unique_name();
    let nodes = strangers(&name, 3).await;
    for (node, label) in nodes.iter().zip(["ada", "ben", "cleo"]) {
        node.discovery().add_labels(("name", label)).unwrap();
    }
    discover_all(&nodes).await;
    (name, nodes)
}

/// Sends readings for as long as the node lives.
fn produce(node: &Network) {
    let (producer, mut clock) = (Reading::producer(node), tokio::time::interval(secs(1) / 20));
    tokio::spawn(async move {
        while producer.send(Reading { sensor: "\x1b[2J".into(), celsius: 21.5 }).await.is_ok() {
            clock.tick().await;
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn cli_shows_peers_streams_and_functions() {
    let (name, nodes) = three().await;
    let run = |words: &str| observing(&name, &nodes[0], words);
    let [ada, ben] = [0, 1].map(|at| nodes[at].local().id().short().to_string());
    produce(&nodes[0]);
    let _odd = nodes[2].streams().producer::<u8>().with_stream_id("a\"<b>\x1b").build().unwrap();
    let _serving = repeat::serve(&nodes[2]).unwrap();
    // Without a consumer, only a subscription makes the producer send.
    let datum = r#"{"sensor":"\u001b[2J","celsius":21.5}"#;
    assert_has(&succeeds(&mut run("tap command.readings --subscribe -n 1")).await, &[datum]);
    let consumer = Reading::consumer(&nodes[1]);
    within(secs(10), "the subscription", consumer.when().subscribed()).await;
    tokio::spawn(consumer.count());

    assert_has(&succeeds(&mut run("peers")).await, &[&ada, "name=cleo", "127.0.0.1:"]);
    let described = succeeds(&mut run("describe ada")).await;
    let schema = "struct Reading { sensor: String, celsius: f64 }";
    assert_has(&described, &["produces command.readings", "on_lag: Block", schema]);
    let report = as_json(&mut run(&format!("describe {}", ben[..6].to_uppercase()))).await;
    assert_eq!(report["consumers"][0]["declaration"]["intent"], "command.readings");
    fails(&mut run("describe dora"), "there is no peer `dora`; there are: ").await;

    fails(&mut run(&format!("describe {}", &ben[..3])), "there is no peer").await;

    let streams = as_json(&mut run("streams")).await;
    let flow = &streams[1]["flows"][0];
    assert!(flow["rate"].as_f64() > Some(0.0) && flow["consumer"] == json!(nodes[1].local().id()));
    assert_has(
        &succeeds(&mut run("streams")).await,
        &[&format!("command.readings {ada} (ada) {ben} (ben)")],
    );
    assert_has(
        &succeeds(&mut run("topology")).await,
        &[&format!("-> {ben} (ben) command.readings")],
    );
    let dot = succeeds(&mut run("topology --format dot")).await;
    assert_has(&dot, &["digraph", "function command.repeat", r#""stream a\"<b>\\u{1b}""#]);
    let mermaid = succeeds(&mut run("topology --format mermaid")).await;
    assert_has(&mermaid, &["flowchart", "-->|\"command.readings", "stream a#34;#60;b#62;#27;"]);

    let tapped = as_json(&mut run("tap command.readings -n 1 --from ada")).await;
    assert_eq!(tapped["value"], json!({ "sensor": "\x1b[2J", "celsius": 21.5 }));
    assert_eq!(as_json(&mut run("ping")).await.as_array().unwrap().len(), 3);
    assert_eq!(as_json(&mut run("bench ben --span 50ms")).await.as_array().unwrap().len(), 4);
    assert_eq!(succeeds(&mut run("call command.repeat 12 2")).await, "\"1212\"\n");
    fails(&mut run("call command.repeat a -1"), r#"returned an error: "negative""#).await;
    fails(&mut run("call command.repeat a"), "takes (String, i8): `value` must be a list of 2")
        .await;
    let have_left = || nodes[0].discovery().catalog().peers_count() == 2;
    eventually(secs(10), "the departure of all observers", have_left).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn cli_reads_and_watches_a_collection() {
    let (name, mut nodes) = three().await;
    let member = nodes.remove(1);
    let run = |words: &str| observing(&name, &nodes[0], words);
    let scores = Map::<String, u64>::new(&member, "command.scores");
    within(secs(30), "the map", scores.when().online()).await;
    scores.extend([("bob".to_owned(), 7), ("12".to_owned(), u64::MAX)]).await.unwrap();
    let all = succeeds(run("get command.scores").env("MOSAIK_GROUP_KEY", "of a group")).await;
    assert_has(&all, &["map of 2", "\"12\" 18446744073709551615\n\"bob\" 7"]);
    let one = as_json(&mut run("get command.scores 12")).await;
    assert_eq!(one["fields"][0]["entries"], json!([["12", u64::MAX]]));
    fails(&mut run("get command.scores eve"), "there is no entry `eve`").await;
    fails(&mut run("get scores"), "there is no collection `scores`; there are: command.scores")
        .await;

    let mut watch = RunningCommand::start(&mut run("watch command.scores --json"));
    assert_has(&watch.line().await, &[r#""len":2"#]);
    scores.remove(&"bob".into()).await.unwrap();
    assert_has(&watch.line().await, &[r#""change":"removed","entry":{"key":"bob","value":7}"#]);

    // It waits while the collection has no member.
    member.shutdown().await;
    fails(&mut run("get command.scores"), "there is no collection").await;
    let _scores = Map::<String, u64>::new(&nodes[1], "command.scores");
    assert_has(&watch.line().await, &[r#""len":0"#]);
    assert_eq!(watch.interrupt().await, Some(130));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_lists_and_changes_a_group() {
    let (name, nodes) = three().await;
    let run = |words: &str| observing(&name, &nodes[0], words);
    let join = |node| Total::join(node, GroupKey::from_secret("open sesame"));
    let totals: Vec<_> = nodes.iter().map(join).collect();
    for total in &totals {
        within(secs(30), "the group", total.when().online()).await;
    }
    assert_has(
        &succeeds(&mut run("groups")).await,
        &["command.total group", "online", "leader 0", "voter"],
    );
    fails(&mut run("groups step-down command.total"), "needs its key").await;
    let mut wrong = run("groups step-down command.total");
    fails(wrong.env("MOSAIK_GROUP_KEY", "guess"), "the key is not that of the group").await;

    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "\u{feff}open sesame\r\n").unwrap();
    let changed =
        as_json(run("groups step-down command.total").arg("--key-file").arg(key.path())).await;
    assert!(changed["leader"].is_string() && changed["leader"] != changed["previous"], "{changed}");
    let previous = changed["previous"].as_str().unwrap();
    let mut evict = run(&format!("groups evict command.total {previous}"));
    assert_eq!(as_json(evict.arg("--key-file").arg(key.path())).await["evicted"], previous);
}

pub(super) fn join_total(node: &Network, key: GroupKey) -> impl Sized + use<> {
    Total::join(node, key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_that_finds_another_command_first_waits_for_the_service() {
    let name = unique_name();
    let nodes = strangers(&name, 2).await;
    nodes[0].discovery().add_labels(("role", "observer")).unwrap();
    produce(&nodes[1]);
    let service = async {
        let has_command = || nodes[0].discovery().catalog().peers_count() > 0;
        eventually(secs(30), "the command's record", has_command).await;
        // A command that does not wait ends in this time.
        tokio::time::sleep(secs(1) / 2).await;
        discover_all(&nodes).await;
    };
    let mut command = observing(&name, &nodes[0], "streams --wait 60s");
    assert_has(&tokio::join!(succeeds(&mut command), service).0, &["command.readings"]);
}
