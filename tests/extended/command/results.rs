//! Builds, differences and closed groups.

use std::{
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use mosaik::{
    Network,
    groups::{GroupKey, Storage},
    testing::assert_no_divergence,
};
use mosaik_tests::{discover_all, eventually, lone, secs, unique_name, within};
use tokio::process::Command;

use self::till::{new, old};
use super::{as_json, assert_has, fails, observing, outcome, succeeds};

#[path = "../../basic/inspect/till.rs"]
mod till;

const SECRET: &str = "results";

#[mosaik::group_state("results.lottery", quorum = 3)]
#[derive(Clone, Default)]
struct Lottery(u64);

#[mosaik::group_state]
impl Lottery {
    pub fn draw(&mut self) {
        static DRAWS: AtomicU64 = AtomicU64::new(1);
        self.0 = DRAWS.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns a name that is short enough for `Network::name` to keep it.
fn short_name() -> String {
    unique_name()[..48].into()
}

fn key() -> GroupKey {
    GroupKey::from_secret(SECRET)
}

/// Starts a node of each build, on disk if there is a directory.
async fn start(name: &str, builds: [&str; 3], directory: Option<&Path>) -> Vec<Network> {
    let mut nodes = Vec::new();
    for (at, build) in builds.into_iter().enumerate() {
        let mut builder = lone(name).with_build_id(build);
        if let Some(directory) = directory {
            builder = builder.data_dir(directory.join(at.to_string())).with_storage(Storage::Disk);
        }
        nodes.push(builder.build().await.unwrap());
    }
    discover_all(&nodes).await;
    nodes
}

async fn all_ready(nodes: &[Network]) {
    for node in nodes {
        within(secs(30), "readiness", node.readiness().wait()).await.unwrap();
    }
}

fn run(node: &Network, words: &str) -> Command {
    let mut command = observing(node.name(), node, words);
    command.env("MOSAIK_GROUP_KEY", SECRET);
    command
}

/// Asserts that `status` and `doctor` exit with this code, and print these texts.
async fn assert_findings(node: &Network, code: i32, texts: &[&str]) {
    for words in ["status", "doctor"] {
        let (found, output, errors) = outcome(&mut run(node, words)).await;
        assert_eq!(found, code, "{words}\n{output}\n{errors}");
        assert_has(&output, texts);
        assert!(!output.contains("groups recover"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn differing_member_of_another_build_is_only_a_warning() {
    let nodes = start(&short_name(), ["v1", "v1", "v2"], None).await;
    let tills = [0, 1].map(|at| old::Till::join(&nodes[at], key()));
    let fixed = new::Till::join(&nodes[2], key());
    eventually(secs(30), "a leader of v1", || fixed.results_report().is_other_build).await;
    all_ready(&nodes).await;
    tills[0].add(5).await.unwrap();
    eventually(secs(30), "the difference", || fixed.results_report().differs_at.is_some()).await;

    let texts = ["warning results results.till differs on", "(v2)", "finish it or roll back"];
    assert_findings(&nodes[0], 0, &texts).await;
    let listed = succeeds(&mut run(&nodes[0], "groups")).await;
    assert_has(&listed, &["leader 0 v1 online", "v2 online; unconfirmed; differs after command 1"]);
    let groups = as_json(&mut run(&nodes[0], "groups")).await;
    assert_eq!(groups[0]["results"][nodes[2].local().id().to_string()]["differs_at"], 1);
    fails(&mut run(&nodes[0], "groups accept results.till --yes"), "is not closed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nondeterministic_command_is_a_problem() {
    let nodes = start(&short_name(), ["v1"; 3], None).await;
    let members: Vec<_> = nodes.iter().map(|node| Lottery::join(node, key())).collect();
    for member in &members {
        within(secs(30), "the founding", member.when().online()).await;
    }
    all_ready(&nodes).await;
    let reports = || members.iter().map(|it| it.results_report());
    members[0].draw().await.unwrap();
    eventually(secs(30), "the cures", || reports().filter(|it| it.loads > 0).count() == 2).await;
    members[0].draw().await.unwrap();
    let is_found = || reports().filter_map(|it| it.problem).any(|it| it.contains("again"));
    eventually(secs(60), "the second difference", is_found).await;
    assert_findings(&nodes[0], 1, &["problem results results.lottery on", "deterministic"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn closed_group_opens_when_its_results_are_accepted() {
    let name = short_name();
    let directory = tempfile::tempdir().unwrap();
    let [live, crashed] = ["live", "crashed"].map(|it| directory.path().join(it));
    let nodes = start(&name, ["v1"; 3], Some(&live)).await;
    let before: Vec<_> = nodes.iter().map(|node| old::Till::join(node, key())).collect();
    for member in &before {
        within(secs(30), "the founding", member.when().online()).await;
    }
    all_ready(&nodes).await;
    before[0].add(5).await.unwrap();
    assert_no_divergence(&nodes).await;
    // The copy has the digest of that checkpoint, and lacks the snapshot of an orderly stop.
    succeeds(Command::new("cp").arg("-Rp").args([&live, &crashed])).await;
    for node in nodes {
        node.shutdown().await;
    }

    let nodes = start(&name, ["v2"; 3], Some(&crashed)).await;
    let tills: Vec<_> = nodes.iter().map(|node| new::Till::join(node, key())).collect();
    let is_closed = || tills.iter().any(|it| it.results_report().is_closed);
    eventually(secs(60), "the closed group", is_closed).await;
    let node = &nodes[0];
    assert_findings(node, 1, &["problem results results.till on", "mosaik groups accept"]).await;
    fails(&mut run(node, "groups recover results.till --yes"), "is closed").await;
    fails(&mut run(node, "groups accept results.till"), "replace acknowledged ones").await;
    assert!(is_closed());

    succeeds(&mut run(node, "groups accept results.till --yes")).await;
    all_ready(&nodes).await;
    let is_confirmed = || tills.iter().all(|it| it.results_report().is_confirmed);
    eventually(secs(30), "the confirmations", is_confirmed).await;
    assert_eq!(tills[0].read(|till| till.0), 5);
    assert_findings(node, 0, &["commands 1 to 1 were computed anew"]).await;
}
