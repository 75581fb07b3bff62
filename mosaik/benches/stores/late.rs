//! A reader that comes when there is much to be read.

use std::time::Instant;

use mosaik::{
    collections::{CollectionConfig, Version},
    groups::Quorum,
};

use super::{LIMIT, Numbers, Writers, node_beside, writers};
use crate::figures::{Figures, Goal, Unit};

/// The twin has a tenth of the entries.
pub async fn all(figures: &mut Figures) {
    const NAME: &str = "late/1000000";
    if figures.wants(NAME) {
        let (large, small) = (filled(1_000_000).await, filled(100_000).await);
        let (ours, twin) = (|_| catch_up(&large), |_| catch_up(&small));
        figures.compare(NAME, Unit::Seconds, Goal::Ratio(12.0), ours, twin).await;
    }
}

async fn filled(entries: u64) -> (Writers, Version) {
    let writers = writers().await;
    for first in (0..entries).step_by(10_000) {
        let part = (first..first + 10_000).map(|key| (key, key));
        writers.maps[0].extend(part).await.expect("written");
    }
    let version = writers.maps[0].version();
    for map in &writers.maps {
        map.when().reaches(version).await;
    }
    (writers, version)
}

/// Returns the seconds until a new reader is current.
async fn catch_up((writers, version): &(Writers, Version)) -> f64 {
    let node = node_beside(&writers.nodes[0]).await;
    let begun = Instant::now();
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(3));
    let reader = Numbers::reader_with_config(&node, writers.id, config);
    tokio::time::timeout(LIMIT, reader.when().reaches(*version)).await.expect("current in time");
    let took = begun.elapsed().as_secs_f64();
    assert_eq!(reader.len(), writers.maps[0].len());
    // Freeing its entries would slow the next measurement.
    node.shutdown().await;
    std::mem::forget(reader);
    took
}
