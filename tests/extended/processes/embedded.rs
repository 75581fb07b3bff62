//! A node inside a program with its own runtime and log.

use std::{fs, process::Command, time::Duration};

use mosaik::{Network, collections::Map};
use mosaik_tests::{Process, secs, unique_name, within};

const CRASH_WARNING: &str = "call `network.shutdown().await` before `main` returns";
/// The line of each command, with its span.
const COMMAND_LINE: &str = "command: embedded_node: applied";

/// Runs the program beside a second writer of its map, until its `main` has returned. Returns that writer
/// and the program's log.
async fn run(flavor: &str, filter: &str) -> (Network, Map<u8, u8>, String) {
    let name = unique_name();
    let peer = Network::builder(name.as_str()).offline().build().await.unwrap();
    let map = Map::new(&peer, "embedded");
    within(secs(30), "the map is founded", map.when().online()).await;

    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_embedded-node"));
    command.args([&name, flavor]).env("RUST_LOG", filter).stderr(log.reopen().unwrap());
    let mut program = Process::start(&mut command).unwrap();
    assert_eq!(program.line_within(secs(30)).unwrap(), "written");

    // With two voters, a write needs the program until it has left.
    let two_voters = async {
        let report = async || peer.inspector().describe(peer.local().id()).await.unwrap();
        while report().await.members[0].voters.len() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within(secs(30), "both nodes vote", two_voters).await;

    program.end_input();
    assert!(program.end_within(secs(30)).unwrap().unwrap().success());
    (peer, map, fs::read_to_string(log).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn return_from_main_leaves_the_groups_and_the_log_has_only_errors_of_openraft() {
    let (_peer, map, log) = run("workers", "info").await;
    map.insert(2, 2).await.unwrap();

    assert!(!log.contains(CRASH_WARNING), "{log}");
    assert_eq!(log.matches(COMMAND_LINE).count(), 20, "{log}");
    assert!(
        log.lines().all(|line| line.contains(" ERROR ") || !line.contains("openraft")),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn layers_with_their_own_filters_get_every_line_of_the_program() {
    let (_peer, _map, log) = run("layers", "embedded_node=info").await;
    assert_eq!(log.matches(COMMAND_LINE).count(), 20, "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn return_from_main_without_workers_warns_and_openraft_can_be_asked_for() {
    let (_peer, _map, log) = run("single", "warn,openraft=debug").await;
    assert!(log.contains(CRASH_WARNING));
    assert!(log.lines().any(|line| line.contains(" INFO ") && line.contains("openraft")));
}
