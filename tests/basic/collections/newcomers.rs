//! Nodes that open a collection beside many readers, or over a slow link.

use std::time::Duration;

use mosaik::{
    Bytes, Network,
    collections::{CollectionConfig, CollectionEvent, Map},
    futures::future::join_all,
    testing::{Faults, LinkQuality, simulate},
};
use mosaik_tests::{node_log::NodeLog, secs, within};
use tokio::time::sleep;

use super::online;

#[test]
#[ignore = "long"]
fn seventy_readers_sync_without_blocking_a_writer() {
    simulate(7, async |simulation| {
        let mut nodes = simulation.nodes(72).await;
        let (old, new) = (nodes.remove(0), nodes.remove(0));
        let first = Map::<u8, u8>::new(&old, "settings");
        online(first.when()).await;
        let version = first.insert(1, 1).await.unwrap();
        let readers: Vec<_> =
            nodes.iter().map(|it| Map::<u8, u8>::reader(it, "settings")).collect();
        let served = join_all(readers.iter().map(|it| it.when().reaches(version)));
        within(secs(20), "the entry at all readers", served).await;
        let second = Map::<u8, u8>::new(&new, "settings");
        online(second.when()).await;
        old.shutdown().await;
        let version = second.insert(2, 2).await.unwrap();
        assert_eq!(second.get(&1), Some(1));
        let served = join_all(readers.iter().map(|it| it.when().reaches(version)));
        within(secs(20), "the next entry at all readers", served).await;
    });
}

#[test]
#[ignore = "long"]
fn writer_beyond_the_limit_reports_it_and_joins_when_another_leaves() {
    simulate(7, async |simulation| {
        let (nodes, log) = (simulation.nodes(65).await, NodeLog::listen());
        let mut maps: Vec<_> =
            nodes[..64].iter().map(|it| Map::<u8, u8>::new(it, "full")).collect();
        join_all(maps.iter().map(|it| online(it.when()))).await;
        let late = Map::<u8, u8>::new(&nodes[64], "full");
        let mut events = late.events();
        let event = within(secs(15), "the report", events.recv()).await;
        std::assert_matches!(event, Ok(CollectionEvent::NotAdmitted { .. }));
        assert_eq!(log.count("map full is full"), 1, "{}", log.lines());
        let reasons = nodes[64].readiness().reasons();
        assert!(reasons.iter().any(|it| it.contains("map full is full")), "{reasons:?}");
        maps.pop();
        online(late.when()).await;
    });
}

/// Fills a map with 40 MB, and writes 1 MB a second for this long, while a reader joins over a link
/// of this bandwidth. Returns the writes that the reader then lacks.
async fn lag_of_newcomer(nodes: &[Network], bandwidth: u64, seconds: u64) -> u64 {
    let config = CollectionConfig::default().snapshot_every(8);
    let writer = Map::<u64, Bytes>::writer_with_config(&nodes[0], "large", config);
    online(writer.when()).await;
    let megabyte = Bytes::from(vec![1; 1_000_000]);
    for key in 0..40 {
        writer.insert(key, megabyte.clone()).await.unwrap();
    }
    nodes.set_link(0, 1, LinkQuality::default().with_bandwidth(bandwidth));
    let reader = Map::<u64, Bytes>::reader(&nodes[1], "large");
    for _ in 0..seconds {
        writer.insert(0, megabyte.clone()).await.unwrap();
        sleep(Duration::from_secs(1)).await;
    }
    (writer.version().0 - reader.version().0).0
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn newcomer_catches_up_if_its_link_is_faster_than_the_writes(nodes: [Network; 2]) {
    let log = NodeLog::listen();
    assert!(lag_of_newcomer(&nodes, 1_400_000, 120).await <= 1);
    assert_eq!(log.lines(), "");
}

#[mosaik::network_test(sim, seed = 1)]
async fn link_that_is_slower_than_the_writes_is_reported_with_both_rates(nodes: [Network; 2]) {
    let log = NodeLog::listen();
    assert!(lag_of_newcomer(&nodes, 500_000, 35).await > 35);
    let (lines, peer) = (log.lines(), nodes[1].local().id().fmt_short());
    let warning = format!("map large: {peer} cannot catch up: it receives ");
    let (_, rates) = lines.split_once(&warning).expect(&lines);
    let rates: Vec<f64> = rates.split(' ').filter_map(|it| it.parse().ok()).collect();
    let is_near = |rate: f64, expected: f64| (rate / expected - 1.0).abs() < 0.1;
    assert!(is_near(rates[0], 0.5) && is_near(rates[1], 1.0), "{lines}");
}
