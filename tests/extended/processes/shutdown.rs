//! A node that ends beside a stopped process.

use mosaik_tests::{NodeProcess, lone, node_log::NodeLog, secs, unique_name, within};

#[tokio::test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn shutdown_completes_with_an_unresponsive_peer() {
    let log = NodeLog::listen();
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let peer = NodeProcess::start(env!("CARGO_BIN_EXE_test-node"), &[&name, "produce"]);
    node.discovery().sync_with(peer.ticket().clone()).await.unwrap();
    peer.pause();

    within(secs(8), "the end of a node", node.shutdown()).await;
    let lines = log.lines();
    assert!(lines.is_empty(), "{lines}");
}
