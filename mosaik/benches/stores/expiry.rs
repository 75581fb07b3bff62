//! Writes while many entries expire together.

use std::{
    thread,
    time::{Duration, Instant},
};

use futures::{StreamExt, future::join_all, stream};
use mosaik::Network;
use tokio::{runtime::Handle, task::spawn_blocking};

use super::{Numbers, writers};
use crate::figures::{Figures, Goal, Unit, quantile_of};

const ENTRIES: u64 = 100_000;
/// The time in which the entries are inserted, and after which they expire.
const LIFETIME: Duration = Duration::from_secs(3);
const WRITES: u32 = 500;
const INTERVAL: Duration = Duration::from_millis(1);

/// In the twin the entries stay.
pub async fn all(figures: &mut Figures) {
    let cases = [
        ("expiry/100000/p99", Unit::Seconds, Goal::Ratio(10.0)),
        ("expiry/100000/longest", Unit::Seconds, Goal::None),
    ];
    figures.compare_all(cases, |_| delays(true), |_| delays(false)).await;
}

/// Returns the 99th percentile and the maximum of the writes' latency.
async fn delays(expires: bool) -> [f64; 2] {
    let writers = writers().await;
    let (map, _) = writers.roles().await;
    let due = Instant::now() + LIFETIME;
    let deadline = if expires { due } else { due + 100 * LIFETIME };
    let insert = |key| map.insert_for(key, key, deadline - Instant::now());
    let mut inserted = stream::iter(0..ENTRIES).map(insert).buffer_unordered(1024);
    while let Some(inserted) = inserted.next().await {
        inserted.expect("written");
    }
    let first = due - 10 * INTERVAL;
    assert!(Instant::now() < first, "the entries are inserted before they expire");
    let times = write_steadily(map.clone(), first).await;
    assert_eq!(map.len() as u64, if expires { 1 } else { ENTRIES + 1 });
    join_all(writers.nodes.into_iter().map(Network::shutdown)).await;
    [quantile_of(times.clone(), 0.99), quantile_of(times, 1.0)]
}

/// A thread starts each write on time, so a stall counts for all writes that it delays.
async fn write_steadily(map: Numbers, first: Instant) -> Vec<Duration> {
    let runtime = Handle::current();
    let start = move |number| {
        thread::sleep((first + INTERVAL * number).saturating_duration_since(Instant::now()));
        let (map, begun) = (map.clone(), Instant::now());
        runtime.spawn(async move { map.insert(ENTRIES, 0).await.map(|_| begun.elapsed()) })
    };
    let writes = spawn_blocking(move || Vec::from_iter((0..WRITES).map(start)));
    let times = join_all(writes.await.expect("started")).await;
    times.into_iter().map(|time| time.expect("a writer").expect("written")).collect()
}
