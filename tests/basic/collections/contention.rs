//! Updates and transactions of one node that read the same values.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use mosaik::{
    Network,
    testing::{Faults, LinkQuality},
};
use tokio::time::{Instant, sleep};

#[mosaik::replicated("tests.contention")]
struct Site {
    visits: Map<u64, i64>,
    total: Cell<i64>,
}

async fn open(nodes: &[Network; 2]) -> [SiteWriter; 2] {
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(15)));
    let sites = nodes.each_ref().map(Site::writer);
    join_all(sites.iter().map(|site| site.when().online())).await;
    sleep(Duration::from_secs(8)).await;
    sites
}

/// Begins 200 writes, faster than one follows another. Returns the longest time that one took.
async fn overlap(write: impl AsyncFn(u64)) -> Duration {
    let writes = (0..200).map(async |number| {
        sleep(Duration::from_millis(10 * number)).await;
        let started = Instant::now();
        write(number).await;
        started.elapsed()
    });
    join_all(writes).await.into_iter().max().unwrap()
}

fn increment(count: Option<i64>) -> Option<i64> {
    Some(count.unwrap_or(0) + 1)
}

#[mosaik::network_test(sim, seed = 1)]
async fn updates_of_one_node_all_count(nodes: [Network; 2]) {
    let [site, _other] = open(&nodes).await;
    overlap(async |_| _ = site.visits().entry(0).update(increment).await.unwrap()).await;
    overlap(async |_| _ = site.total().update(increment).await.unwrap()).await;
    assert_eq!((site.visits().get(&0), site.total().read()), (Some(200), Some(200)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn transactions_over_overlapping_keys_all_commit(nodes: [Network; 2]) {
    let [site, _other] = open(&nodes).await;
    overlap(async |number| {
        let counted = site.transaction(|tx| {
            for key in [number % 4, (number + 1) % 4] {
                tx.visits().insert(key, tx.visits().get(&key).unwrap_or(0) + 1);
            }
            Ok(())
        });
        counted.await.unwrap();
    })
    .await;
    assert_eq!([0, 1, 2, 3].map(|key| site.visits().get(&key)), [Some(100); 4]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn transactions_that_only_read_a_changed_value_stay_concurrent(nodes: [Network; 2]) {
    let [site, other] = open(&nodes).await;
    let slowest = overlap(async |number| {
        if number == 20 {
            other.total().write(1).await.unwrap();
        }
        let copied = site.transaction(|tx| {
            tx.visits().insert(number, tx.total().get().unwrap_or(0));
            Ok(())
        });
        copied.await.unwrap();
    })
    .await;
    assert!(slowest < Duration::from_millis(500), "{slowest:?}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn update_that_is_not_polled_does_not_stop_the_others(nodes: [Network; 2]) {
    let [site, _other] = open(&nodes).await;
    let mut stalled = Box::pin(try_join_all((0..10).map(|_| site.total().update(increment))));
    assert!(tokio::time::timeout(Duration::from_millis(150), &mut stalled).await.is_err());

    site.total().update(increment).await.unwrap();
    stalled.await.unwrap();
    assert_eq!(site.total().read(), Some(11));
}
