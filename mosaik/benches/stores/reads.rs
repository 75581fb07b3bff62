//! Reads: local, and never waiting.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use super::{Numbers, online};
use crate::{
    cluster::nodes,
    figures::{Figures, Goal, Unit},
};

/// Returns the time of one `get`, as the median over batches.
fn get(map: &Numbers, span: Duration, keys: u64) -> f64 {
    const BATCH: u64 = 1000;
    let end = Instant::now() + span;
    let (mut times, mut key) = (Vec::new(), 0_u64);
    while Instant::now() < end {
        let begun = Instant::now();
        for _ in 0..BATCH {
            key = (key + 7919) % keys;
            black_box(map.get(&key));
        }
        times.push(begun.elapsed() / BATCH as u32);
    }
    crate::figures::median(times)
}

pub async fn all(figures: &mut Figures) {
    if !figures.wants("get/") {
        return;
    }
    let nodes = nodes(1).await;
    for (name, keys, goal) in
        [("get/100", 100, Goal::Itself(100e-9)), ("get/100000", 100_000, Goal::None)]
    {
        let map = Numbers::writer(&nodes[0], name);
        online(map.when()).await;
        map.extend((0..keys).map(|key| (key, key))).await.expect("written");
        let reading = map.clone();
        figures
            .alone_all([(name, Unit::Seconds, goal)], |span| {
                let found = get(&reading, span / 4, keys);
                async move { [found] }
            })
            .await;
        // With a concurrent writer that never pauses.
        let writing = map.clone();
        let writer = tokio::spawn(async move {
            for key in 0..u64::MAX {
                writing.insert(key % keys, key).await.expect("written");
            }
        });
        let busy = format!("{name}-while-writing");
        figures
            .alone_all([(&*busy, Unit::Seconds, goal)], |span| {
                let found = get(&reading, span / 4, keys);
                async move { [found] }
            })
            .await;
        writer.abort();
    }
}
