//! A renamed mosaik that one line gives its usual name: no attribute says `crate =`.
#![deny(warnings, missing_docs, missing_debug_implementations, clippy::pedantic)]

extern crate m0saik as mosaik;

/// A measurement.
#[mosaik::stream("renamed.reading")]
#[derive(Debug)]
pub struct Reading {
    /// What was measured.
    pub celsius: Celsius,
}

/// Travels inside of a reading.
#[mosaik::data]
#[derive(Debug, Clone)]
pub struct Celsius(pub f64);

/// What nodes share.
#[mosaik::replicated("renamed.world")]
pub struct World {
    /// By name.
    pub readings: Map<String, Celsius>,
}

/// A group's state.
#[mosaik::group_state("renamed.counter", quorum = 1)]
#[derive(Debug, Clone, Default)]
pub struct Counter {
    count: u64,
}

#[mosaik::group_state]
impl Counter {
    /// Adds to the count, and returns it.
    pub fn add(&mut self, by: u64) -> u64 {
        self.count += by;
        self.count
    }
}

#[mosaik::network_test(sim)]
async fn attributes_find_it(network: mosaik::Network) {
    let counter = Counter::join(&network, mosaik::groups::GroupKey::from_secret("renamed"));
    counter.when().online().await;
    assert_eq!(counter.add(2).await.unwrap(), 2);
    assert_eq!(Reading::STREAM_ID, mosaik::unique_id!("renamed.reading"));
    let world = World::writer(&network);
    world.when().online().await;
    world.readings.insert("hall".into(), Celsius(21.5)).await.unwrap();
}
