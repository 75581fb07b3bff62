//! The sizes of collections, their snapshots, and the lag of their members.

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    primitives::ShortFmtExt,
};
use mosaik_tests::{discover_all, lone, secs, unique_name, within};

use super::{Scrape, address, exporting, scrape_until};

#[mosaik::replicated("metrics.world")]
struct World {
    scores: Map<u8, u8>,
    levels: Map<u8, u8>,
    log: Vec<u8>,
    players: Set<u8>,
    round: Cell<u8>,
    seed: Once<u8>,
}

/// Returns the value of the network's series with this intent, whatever its group.
fn value(scrape: &Scrape, node: &Network, name: &str, intent: &str) -> Option<u64> {
    let start = format!("{name}{{network=\"{}\",group=", node.network_id().short());
    let end = format!(",intent=\"{intent}\"}} ");
    let mut lines = scrape.0.lines().filter(|line| line.starts_with(&start));
    lines.find_map(|line| line.split_once(&end)?.1.parse().ok())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fields_of_a_struct_are_added_up_by_kind() {
    let node = exporting(lone(&unique_name())).build().await.unwrap();
    let world = World::writer(&node);
    within(secs(20), "the writes", async {
        world.when().online().await;
        world.scores.extend([(1, 1), (2, 2)]).await.unwrap();
        world.levels.extend([(1, 1), (2, 2), (3, 3)]).await.unwrap();
        world.log.extend([7, 7, 7]).await.unwrap();
        world.players.extend([1, 2]).await.unwrap();
        world.round.write(1).await.unwrap();
    })
    .await;
    let size = |scrape: &Scrape, kind: &str| {
        value(scrape, &node, &format!("mosaik_collections_{kind}_size"), "metrics.world")
    };
    scrape_until(address(&node), "all sizes", |scrape| {
        ["map", "vec", "set", "cell", "once", "depq"].map(|kind| size(scrape, kind))
            == [Some(5), Some(3), Some(2), Some(1), Some(0), None]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn late_reader_counts_its_snapshot() {
    let name = unique_name();
    let nodes = [exporting(lone(&name)).build().await.unwrap(), lone(&name).build().await.unwrap()];
    discover_all(&nodes).await;
    let [a, b] = &nodes;
    let config = || CollectionConfig::default().snapshot_every(100);
    let map = Map::<u32, ()>::new_with_config(a, "metrics.late", config());
    within(secs(60), "the writes", async {
        map.when().online().await;
        // More log entries than are kept from before a snapshot.
        for key in 0..2_500 {
            map.insert(key, ()).await.unwrap();
        }
    })
    .await;
    let syncs = "mosaik_collections_syncs_started_total";
    let is = |scrape: &Scrape, name, is| value(scrape, a, name, "metrics.late") == Some(is);
    scrape_until(address(a), "none", |scrape| is(scrape, syncs, 0)).await;
    let _reader = Map::<u32, ()>::reader_with_config(b, "metrics.late", config());
    scrape_until(address(a), "the snapshot", |scrape| {
        is(scrape, syncs, 1)
            && is(scrape, "mosaik_collections_map_size", 5_000)
            && is(scrape, "mosaik_groups_raft_lag", 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_reports_the_lag_of_a_stopped_reader() {
    let name = unique_name();
    let node = exporting(lone(&name)).build().await.unwrap();
    let map = Map::<u32, ()>::new(&node, "metrics.lag");
    within(secs(20), "the map", map.when().online()).await;
    let (stopped, has_stopped) = tokio::sync::oneshot::channel();
    let (_resume, resumed) = std::sync::mpsc::channel::<()>();
    let writer = node.local().addr();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let node = lone(&name).build().await.unwrap();
            node.discovery().sync_with(writer).await.unwrap();
            let reader = Map::<u32, ()>::reader(&node, "metrics.lag");
            reader.when().online().await;
            stopped.send(()).unwrap();
            // Blocks the node's only thread until the test ends.
            resumed.recv().unwrap_err();
        });
    });
    within(secs(20), "the reader", has_stopped).await.unwrap();
    for key in 0..10 {
        within(secs(5), "a write", map.insert(key, ())).await.unwrap();
    }
    scrape_until(address(&node), "the lag", |scrape| {
        value(scrape, &node, "mosaik_groups_raft_lag", "metrics.lag") >= Some(10)
    })
    .await;
}
