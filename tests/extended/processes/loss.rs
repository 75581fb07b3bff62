//! A peer that disappears without a graceful shutdown.

use std::time::Duration;

use mosaik::{discovery::Config, futures::StreamExt};
use mosaik_tests::{NodeProcess, eventually, lone, secs, unique_name, within};

#[tokio::test]
async fn killed_process_is_noticed_by_its_peers() {
    let name = unique_name();
    let mut process = NodeProcess::start(env!("CARGO_BIN_EXE_test-node"), &[&name, "produce"]);
    let node = lone(&name).build().await.unwrap();
    let mut readings = node.streams().consume::<u64>();
    let sync = node.discovery().sync_with(process.ticket().address().clone());
    within(secs(5), "the first contact", sync).await.unwrap();
    within(secs(5), "the first datum", readings.next()).await.expect("the process produces");
    assert_eq!(readings.producers().count(), 1);
    process.kill();
    let gone = || readings.producers().count() == 0;
    let took = eventually(secs(10), "notice of the killed peer", gone).await;
    println!("a killed peer is noticed after {took:?} (goal {:?})", Duration::from_secs(6));
}

/// At another address, but with the same id.
#[tokio::test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn killed_node_that_restarts_with_its_data_is_received_again() {
    let (name, directory) = (unique_name(), mosaik_tests::private_dir().unwrap());
    let path = directory.path().to_str().unwrap();
    let start = || NodeProcess::start(env!("CARGO_BIN_EXE_test-node"), &[&name, "produce", path]);
    let mut process = start();
    let discovery = Config::builder().with_local_directory(directory.path()).with_mdns(false);
    let node = lone(&name).with_discovery(discovery).build().await.unwrap();
    let mut readings = node.streams().consume::<u64>();
    assert_eq!(within(secs(10), "the first datum", readings.next()).await, Some(0));
    let id = process.ticket().address().id;
    process.kill();
    let process = start();
    assert_eq!(process.ticket().address().id, id);
    // It counts from 0 again.
    let again = async { while readings.next().await.expect("the stream is open") != 0 {} };
    within(secs(20), "the first datum of the second run", again).await;
}
