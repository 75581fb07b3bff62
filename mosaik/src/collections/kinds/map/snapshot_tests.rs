//! The snapshots of a map's members, on the simulated network.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;

use super::Map;
use crate::{
    collections::CollectionConfig,
    groups::tests::{nodes, within},
    util::blob::{Blob, BlobSlice},
};

type Blobs<const IS_WRITER: bool = true> = Map<u32, Bytes, IS_WRITER>;

/// Returns a member's latest snapshot, and the Raft index after it.
fn snapshot<const IS_WRITER: bool>(map: &Blobs<IS_WRITER>) -> (Blob, u64) {
    let snapshot = map.port.store().member().node().unwrap().export_snapshot();
    (snapshot.bytes, snapshot.next)
}

/// Writes 8 MiB, which is more than a snapshot costs.
async fn fill(map: &Blobs) {
    within(20, map.when().online()).await;
    for key in 0..128 {
        map.insert(key, vec![7; 64 << 10].into()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn late_reader_loads_the_state_and_frees_its_snapshot() {
    let nodes = nodes(2).await;
    let writer = Blobs::new(&nodes[0], "blobs");
    fill(&writer).await;
    assert!(snapshot(&writer).1 < 100, "the log has a part of the state");

    let reader = Blobs::reader(&nodes[1], "blobs");
    within(20, reader.when().online()).await;
    assert_eq!(reader.len(), 128);

    // A received snapshot has no shared piece.
    let is_shared = |bytes: Blob| matches!((&bytes).into(), BlobSlice::Parts(..));
    within(20, async {
        while !is_shared(snapshot(&reader).0) {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn large_map_waits_with_its_snapshot_unless_the_interval_is_set() {
    let defaults = CollectionConfig::default();
    for (config, is_taken) in [(defaults.clone(), false), (defaults.snapshot_every(20_000), true)] {
        let nodes = nodes(1).await;
        let map = Blobs::new_with_config(&nodes[0], "blobs", config);
        fill(&map).await;
        map.port.store().member().node().unwrap().snapshot_for_newcomer().await;
        let (_, first) = snapshot(&map);

        for _ in 0..20 {
            let writes = (0..1001).map(|_| map.insert(1000, Bytes::new()));
            assert!(futures::future::join_all(writes).await.iter().all(Result::is_ok));
        }
        sleep(Duration::from_secs(1)).await;
        assert_eq!(snapshot(&map).1 > first, is_taken);

        // Without its entries, it has no reason to wait.
        map.clear().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert!(snapshot(&map).1 > first);
    }
}
