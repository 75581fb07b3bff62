//! Keyed commands at one member whose table holds an hour of 1,000 a second.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use mosaik::groups::GroupKey;

use super::nodes;
use crate::figures::{Figures, Goal, Unit};

const KEYS: u64 = 3_600_000;
/// Enough for a snapshot of the full table.
const MEASURED: u64 = 300_000;

#[mosaik::group_state("bench.keys", quorum = 1, snapshot_every = 20_000)]
#[derive(Clone, Default)]
struct Payments(u64);

#[mosaik::group_state]
impl Payments {
    pub fn pay(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// The twin begins with an empty table.
pub async fn all(figures: &mut Figures) {
    let cases =
        [("keys/rate", Unit::PerSecond, Goal::None), ("keys/longest", Unit::Seconds, Goal::None)];
    figures.compare_all(cases, |_| measure(KEYS), async |_| measure(0).await).await;
}

async fn measure(kept: u64) -> [f64; 2] {
    let nodes = nodes(1).await;
    let payments = Payments::join(&nodes[0], GroupKey::from_secret("bench"));
    payments.when().online().await;
    let pay = async |key: u64| {
        let started = Instant::now();
        payments.once(key).pay().await.expect("the table has capacity");
        started.elapsed()
    };
    stream::iter(0..kept).map(&pay).buffered(1024).count().await;
    let started = Instant::now();
    let waits: Vec<Duration> =
        stream::iter(kept..kept + MEASURED).map(&pay).buffered(4).collect().await;
    [
        MEASURED as f64 / started.elapsed().as_secs_f64(),
        waits.into_iter().max().unwrap_or_default().as_secs_f64(),
    ]
}
