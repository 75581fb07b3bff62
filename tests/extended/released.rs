//! Today's nodes beside those of 0.1.0, which `tests/released.sh --of 97981d3 nodes` builds.
//! Later releases are tested by the scenario `rollout` of the fault harness.

use std::{env, fs, path::Path, time::Duration};

use mosaik::{
    Network,
    discovery::NodeTicket,
    futures::StreamExt,
    groups::{ConsensusConfig, Group, GroupEvent, GroupKey, Quorum},
    inspect::{InspectError, Survey},
};
use mosaik_tests::{
    Counter, NodeProcess, eventually, lone, private_dir, secs, unique_name, unix::set_mode, within,
};

/// Starts the test node of the other release.
fn released(arguments: &[&str]) -> NodeProcess {
    let program = env::var("RELEASED_NODE").expect("`tests/released.sh` says where it is");
    NodeProcess::start(&program, arguments)
}

async fn meet(node: &Network, other: &NodeTicket) {
    let sync = node.discovery().sync_with(other.address().clone());
    within(secs(5), "the first contact", sync).await.expect("the releases understand each other");
}

/// The files of a node's data directory as commit 97981d3 writes them, and the id that they keep.
const FILES: [(&str, &str); 3] = [
    ("node.key", "0707070707070707070707070707070707070707070707070707070707070707\n"),
    ("node.start", "32503680000000000\n"),
    ("node.lock", ""),
];
const ID: &str = "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c";

fn start_in(dir: &Path) -> u64 {
    fs::read_to_string(dir.join("node.start")).unwrap().trim_end().parse().unwrap()
}

#[tokio::test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn data_directory_of_an_earlier_release_opens() {
    let dir = private_dir().unwrap();
    for (name, content) in FILES {
        let path = dir.path().join(name);
        fs::write(&path, content).unwrap();
        set_mode(path, 0o600).unwrap();
    }
    let before = start_in(dir.path());
    let node = lone(&unique_name()).data_dir(dir.path()).build().await.unwrap();
    assert_eq!(node.local().id().to_string(), ID);
    within(secs(5), "the shutdown", node.shutdown()).await;
    assert!(start_in(dir.path()) > before, "a run begins after those of the earlier release");
    assert_eq!(fs::read_to_string(dir.path().join("node.key")).unwrap(), FILES[0].1);
}

#[test]
#[ignore = "needs a node of release 0.1.0: tests/released.sh --of 97981d3 nodes"]
fn old_and_new_nodes_discover_each_other_locally() {
    let (name, dir) = (unique_name(), private_dir().unwrap());
    let arguments = [&name, "watch", dir.path().to_str().expect("a path of ASCII characters")];
    let theirs = released(&arguments);
    let ours = NodeProcess::start(env!("CARGO_BIN_EXE_test-node"), &arguments);
    for (node, other) in [(&theirs, &ours), (&ours, &theirs)] {
        assert_eq!(node.line(), format!("discovered {}", other.ticket().address().id));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a node of release 0.1.0: tests/released.sh --of 97981d3 nodes"]
async fn streams_flow_both_ways() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();

    let producer = released(&[&name, "produce"]);
    let mut consumer = node.streams().consume::<u64>();
    meet(&node, producer.ticket()).await;
    let first = within(secs(10), "the first datum", consumer.next()).await.expect("it produces");
    for number in first + 1..first + 100 {
        let next = within(secs(10), "a datum", consumer.next()).await;
        assert_eq!(next, Some(number), "one was lost or came twice");
    }
    drop((consumer, producer));

    let consumer = released(&[&name, "consume"]);
    let producer = node.streams().produce::<u64>();
    meet(&node, consumer.ticket()).await;
    within(secs(10), "the subscription", producer.when().subscribed()).await;
    for number in 0..100 {
        within(secs(10), "a send", producer.send(number)).await.unwrap();
    }
    for number in 0..100_u64 {
        assert_eq!(consumer.line(), number.to_string());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a node of release 0.1.0: tests/released.sh --of 97981d3 nodes"]
async fn old_nodes_are_listed_without_a_report() {
    let name = unique_name();
    let (node, producer) = (lone(&name).build().await.unwrap(), released(&[&name, "produce"]));
    meet(&node, producer.ticket()).await;
    let (peer, mut survey) = (producer.ticket().address().id, Survey::default());
    let is_announced = || node.discovery().catalog().peers().any(|it| !it.streams().is_empty());
    eventually(secs(10), "its stream", is_announced).await;
    survey.refresh(node.inspector(), vec![peer], secs(10)).await;
    assert_eq!(survey.response(&peer), Some(Err(&InspectError::Unsupported)));
    assert_eq!(node.inspector().overview(&survey).streams[0].producers[0].peer, peer);
}

fn join(node: &Network) -> Group<Counter> {
    let builder = node.groups().with_key(GroupKey::from_secret("tests"));
    let mut consensus = ConsensusConfig::fast();
    consensus.evict_after = Duration::from_secs(1);
    builder
        .with_state_machine(Counter::default())
        .with_quorum(Quorum::Strict(3))
        .with_consensus_config(consensus)
        .join()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a node of release 0.1.0: tests/released.sh --of 97981d3 nodes"]
async fn old_group_members_are_refused_with_both_versions_named() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let group = join(&node);
    let mut events = group.events();
    let other = released(&[&name, "group", "fast"]);
    meet(&node, other.ticket()).await;
    let refusal = GroupEvent::ConfigMismatch {
        peer: other.ticket().address().id,
        field: "protocol version",
        ours: "4".into(),
        theirs: "1".into(),
    };
    assert_eq!(within(secs(10), "the refusal", events.recv()).await, Ok(refusal));
    assert!(group.bonds().is_empty());
}
