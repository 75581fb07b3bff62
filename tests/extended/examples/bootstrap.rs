//! `cargo run --example bootstrap` with two networks.

use std::{
    fs::{self, File},
    net::UdpSocket,
    path::Path,
    process::{self, Command},
};

use mosaik::{
    Network,
    discovery::{Config, NodeTicket},
    network::LocalNode,
    primitives::ShortFmtExt,
};
use mosaik_tests::{Process, eventually, example, lone, private_dir, secs, unique_name, within};

/// Starts it; returns the ticket that it prints for each network.
fn start(networks: &[String; 2], port: u16, directory: &Path) -> (Process, [String; 2]) {
    let mut command = Command::new(example("bootstrap"));
    command
        .args(["--bind", &format!("127.0.0.1:{port}"), "--data-dir"])
        .arg(directory.join("data"));
    command.args(["--network", &networks[0], "--network", &networks[1]]);
    command.stderr(File::create(directory.join("log")).unwrap());
    let process = Process::start(&mut command).unwrap();
    let tickets = networks.each_ref().map(|network| {
        let next_line = || process.line_within(secs(30)).expect("it prints each network");
        while !next_line().starts_with(&format!("Network `{network}`")) {}
        next_line().strip_prefix("  --bootstrap ").unwrap().to_owned()
    });
    (process, tickets)
}

/// A port that is free with the one after it. The system gives none of these to those who ask for any,
/// and tests that run at once begin at different ones.
fn two_free_ports() -> u16 {
    let is_free = |port: u16| UdpSocket::bind(("127.0.0.1", port)).is_ok();
    let first = process::id();
    let ports = (0..5_000).map(|step| 20_000 + 2 * (first.wrapping_add(step) % 5_000));
    let mut ports = ports.map(|port| u16::try_from(port).unwrap());
    ports.find(|port| is_free(*port) && is_free(port + 1)).unwrap()
}

fn knows(node: &Network, other: &NodeTicket) -> bool {
    node.discovery().catalog().get(&other.id()).is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn tickets_for_two_networks_survive_a_restart() {
    let (networks, directory) = ([unique_name(), unique_name()], private_dir().unwrap());
    let port = two_free_ports();
    let (mut process, tickets) = start(&networks, port, directory.path());
    let log = || fs::read_to_string(directory.path().join("log")).unwrap();
    let mut nodes = Vec::new();
    for (network, ticket) in networks.iter().zip(&tickets) {
        let entry: NodeTicket = ticket.parse().unwrap();
        let config = Config::builder().with_local(false).with_mdns(false);
        let node = || lone(network).with_discovery(config.clone().with_bootstrap(entry.clone()));
        let (stays, leaves) = (node().build().await.unwrap(), node().build().await.unwrap());
        eventually(secs(20), "getting in", || knows(&stays, &entry) && knows(&leaves, &entry))
            .await;
        let is_logged = |event: &str, node: &LocalNode| {
            let (log, peer) = (log(), node.id().short().to_string());
            log.lines().any(|line| [event, network, &peer].iter().all(|part| line.contains(part)))
        };
        eventually(secs(20), "a line that it joined", || is_logged(" joined ", leaves.local()))
            .await;
        let left = leaves.local().clone();
        within(secs(10), "the shutdown", leaves.shutdown()).await;
        eventually(secs(20), "a line that it left", || is_logged(" left ", &left)).await;
        nodes.push((stays, entry));
    }
    process.terminate().unwrap();
    let status = process.end_within(secs(5)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}: {}", log());
    for (node, entry) in &nodes {
        // Silence alone would take 5 s.
        eventually(secs(3), "a goodbye in each network", || !knows(node, entry)).await;
    }
    let (_process, again) = start(&networks, port, directory.path());
    assert_eq!(again, tickets);
}
