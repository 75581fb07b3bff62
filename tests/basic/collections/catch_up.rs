//! Readers that come late, while writes go on, on real nodes.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use mosaik::{
    Bytes, Network,
    collections::{CollectionConfig, Map, Version},
    futures::{StreamExt, future::join_all, stream::FuturesUnordered},
};
use mosaik_tests::{nodes, secs, within};
use tokio::time::{Instant, interval};

type Numbers = Map<u64, Bytes>;

/// The number of entries written before the reader joins, enough to require a snapshot.
const ENTRIES: u64 = 20_000;
/// Bytes of each value of it.
const LARGE: usize = 1_000;
/// A handful of writes, which are made at once, a hundred times a second.
const AT_ONCE: u64 = 50;
const EVERY: Duration = Duration::from_millis(10);
/// The maximum number of unacknowledged batches. A slow machine writes at a lower rate.
const UNDER_WAY: usize = 10;

/// Writes at a fixed rate until `enough` is set, and returns the latency of the slowest batch.
async fn write(map: &Map<u64, Bytes>, enough: &AtomicBool) -> Duration {
    let mut clock = interval(EVERY);
    let mut slowest = Duration::ZERO;
    let mut under_way = FuturesUnordered::new();
    let mut numbers = 0..;
    while !enough.load(Ordering::Relaxed) || !under_way.is_empty() {
        tokio::select! {
            _ = clock.tick(), if under_way.len() < UNDER_WAY && !enough.load(Ordering::Relaxed) => {
                let handful = numbers.by_ref().take(AT_ONCE as usize);
                let insert = |number: u64| map.insert(number % ENTRIES, number.to_string().into());
                let (writes, begun) = (join_all(handful.map(insert)), Instant::now());
                under_way.push(async move {
                    let written = within(secs(10), "a handful of writes", writes).await;
                    for written in written {
                        written.unwrap();
                    }
                    begun.elapsed()
                });
            }
            Some(took) = under_way.next() => slowest = slowest.max(took),
        }
    }
    slowest
}

fn config() -> CollectionConfig {
    // So that snapshots are made while the reader comes, and after that.
    CollectionConfig::default().snapshot_every(5_000)
}

/// Opens a reader while writes go on, and checks for some seconds that it gets to whatever is written.
async fn follow(node: &Network, map: &Map<u64, Bytes>) -> Map<u64, Bytes, false> {
    let begun = Instant::now();
    let reader = Numbers::reader_with_config(node, "busy", config());
    let current = reader.when().reaches(map.version());
    within(secs(20), "what was there when it came", current).await;
    let joined = begun.elapsed();
    let mut clock = interval(Duration::from_millis(100));
    let (mut furthest, mut longest) = (0, Duration::ZERO);
    for _ in 0..30 {
        clock.tick().await;
        let (written, known) = (map.version(), reader.version());
        let asked = Instant::now();
        within(secs(10), "what is written now", reader.when().reaches(written)).await;
        furthest = furthest.max(written.0.0.saturating_sub(known.0.0));
        longest = longest.max(asked.elapsed());
    }
    println!(
        "a reader was current {joined:?} after it came, and then at most {furthest} writes behind, \
         for at most {longest:?}"
    );
    reader
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn late_reader_catches_up_and_stays_current_under_heavy_writes() {
    let [one, two, three] = nodes().await;
    let map = Numbers::new_with_config(&one, "busy", config());
    within(secs(20), "the map's start", map.when().online()).await;
    let other = Numbers::new_with_config(&two, "busy", config());
    within(secs(20), "the other writer's start", other.when().online()).await;
    let all = map.extend((0..ENTRIES).map(|number| (number, vec![7; LARGE].into())));
    within(secs(60), "what is there before", all).await.unwrap();

    let (first, begun) = (map.version(), Instant::now());
    let done = AtomicBool::new(false);
    let following = async {
        // The writer is at its pace.
        let some = Version(first.0 + 2 * AT_ONCE);
        within(secs(20), "the first writes", map.when().reaches(some)).await;
        let reader = follow(&three, &map).await;
        done.store(true, Ordering::Relaxed);
        reader
    };
    let (slowest, reader) = tokio::join!(write(&map, &done), following);
    let written = map.version().0.distance(&first.0);
    let rate = written as f64 / begun.elapsed().as_secs_f64();
    println!("{rate:.0} writes a second; the slowest {AT_ONCE} took {slowest:?}");
    let last = map.version();
    within(secs(20), "the last write", async {
        tokio::join!(reader.when().reaches(last), other.when().reaches(last))
    })
    .await;
    assert_eq!(reader.len() as u64, ENTRIES);
    assert!(map.iter().eq(reader.iter()) && map.iter().eq(other.iter()));
}
