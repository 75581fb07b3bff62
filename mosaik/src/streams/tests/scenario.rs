//! The parts of tests in which a producer numbers its items, and workers record them.

use std::{ops::Range, sync::Arc};

use tokio::{task::JoinHandle, time::Instant};

use super::*;
pub(super) use crate::testing::Faults;
use crate::{testing::simulate, util::sync::Mutex};

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// Runs `test` on four nodes, once for each seed below `STREAM_SEEDS` (default 1).
pub(super) fn with_nodes(test: impl AsyncFn(Vec<Network>)) {
    let seeds = std::env::var("STREAM_SEEDS").map_or(1, |count| count.parse().unwrap());
    for seed in 0..seeds {
        simulate(seed, async |simulation| {
            let nodes = simulation.nodes(4).await;
            nodes.set_links(LinkQuality::default().with_latency(SECOND / 200));
            timeout(SECOND * 1000, test(nodes)).await.expect("it takes too long");
        });
    }
}

pub(super) fn member(node: &Network) -> Consumer<u64> {
    node.streams().consumer::<u64>().in_group("workers").build()
}

/// Sends `rate` items a second.
pub(super) async fn send_at(producer: &Producer<u64>, items: Range<u64>, rate: u64) {
    for item in items {
        producer.send(item).await.unwrap();
        if item.is_multiple_of(rate / 10) {
            sleep(SECOND / 10).await;
        }
    }
}

/// The values of the producer's metric of lost items.
pub(super) fn lost<D>(node: &Network, producer: &Producer<D>) -> Vec<(&'static str, u64)> {
    node.streams().0.registry.get(producer.stream_id()).unwrap().meter.lost.counts()
}

/// The items that some workers have finished, each with its time.
#[derive(Clone, Default)]
pub(super) struct FinishedItems(Arc<Mutex<Vec<(u64, Instant)>>>);

impl FinishedItems {
    /// Starts a worker that needs `first` for its first item, and `later` for each other one.
    pub(super) fn work(
        &self,
        mut consumer: Consumer<u64>,
        first: Duration,
        later: Duration,
    ) -> JoinHandle<()> {
        let finished = self.clone();
        tokio::spawn(async move {
            let mut time = first;
            while let Some(item) = consumer.recv().await {
                if !time.is_zero() {
                    sleep(time).await;
                }
                finished.push(item);
                time = later;
            }
        })
    }

    pub(super) fn read(&self, consumer: Consumer<u64>) -> JoinHandle<()> {
        self.work(consumer, Duration::ZERO, Duration::ZERO)
    }

    pub(super) fn push(&self, item: u64) {
        self.0.lock().push((item, Instant::now()));
    }

    pub(super) fn count(&self) -> u64 {
        self.0.lock().len() as u64
    }

    pub(super) fn longest_pause(&self) -> Duration {
        self.0.lock().windows(2).map(|pair| pair[1].1 - pair[0].1).max().unwrap()
    }

    /// Asserts that each of the first `count` items is finished exactly once, within `limit`.
    pub(super) async fn assert_each_once(&self, count: u64, limit: Duration) {
        let deadline = Instant::now() + limit;
        while self.count() < count && Instant::now() < deadline {
            sleep(SECOND / 10).await;
        }
        assert_eq!(self.count(), count);

        let mut items: Vec<_> = self.0.lock().iter().map(|(item, _)| *item).collect();
        items.sort_unstable();
        assert!(items.into_iter().eq(0..count), "some are missing, and others doubled");
    }
}
