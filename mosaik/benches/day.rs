//! The heap of three servers during a simulated day: `cargo bench -p mosaik --bench day [-- --quick]`.
//!
//! The servers have the default settings, and overwrite the entries of a map three times a second. Each
//! second a new node writes to it as a client and leaves, and every fifth crashes instead. The twin stops
//! after a quarter of the time. `--quick` simulates four hours.

#[allow(dead_code, reason = "most of it is for timed benches")]
mod figures;

use std::time::Duration;

use figures::{Figures, Goal, Unit};
use mosaik::{
    PeerId,
    collections::Map,
    discovery,
    testing::{Faults, Simulation, simulate},
};
use peak_alloc::PeakAlloc;
use tokio::{
    task::JoinSet,
    time::{interval, sleep, timeout},
};

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

const MAP: &str = "bench.day";
const KEYS: u64 = 100;
/// The default.
const SNAPSHOT_EVERY: u64 = 20_000;
const VISIT_LIMIT: Duration = Duration::from_secs(30);

fn main() {
    let mut figures = Figures::from_args("day");
    let hours = if figures.is_quick() { 4 } else { 24 };
    let [ours, twin] = [hours, hours / 4].map(|hours| simulate(1, |it| heap_after(it, hours)));
    figures.single_pair("servers-heap", Unit::Bytes, Goal::Ratio(1.1), ours, twin);
    figures.finish();
}

/// Returns the bytes that the servers free when they stop. The whole heap would count what the simulated
/// network keeps of each visitor.
async fn heap_after(simulation: Simulation, hours: u64) -> f64 {
    let servers = simulation.nodes(3).await;
    let maps = Vec::from_iter(servers.iter().map(|node| Map::<u64, String>::writer(node, MAP)));
    let bootstrap = Vec::from_iter(servers.iter().map(|node| node.local().id()));
    for map in &maps {
        map.when().online().await;
    }

    let mut seconds = interval(Duration::from_secs(1));
    let mut visits = JoinSet::new();
    for second in 0..hours * 3600 {
        seconds.tick().await;
        if second.is_multiple_of(3600) {
            eprintln!("hour {} of {hours}", second / 3600);
        }
        visits.spawn(visit(simulation.clone(), bootstrap.clone(), second));
        while let Some(visit) = visits.try_join_next() {
            visit.expect("the visitor has written");
        }
        for map in &maps {
            map.insert(second % KEYS, value()).await.expect("the map is online");
        }
    }
    visits.join_all().await;

    // The log grows between snapshots, so the heap counts at its lowest in one such period.
    let mut with_servers = usize::MAX;
    for number in 0..SNAPSHOT_EVERY {
        maps[0].insert(number % KEYS, value()).await.expect("the map is online");
        with_servers = with_servers.min(HEAP.current_usage());
    }

    drop(maps);
    for server in servers {
        server.shutdown().await;
    }
    sleep(VISIT_LIMIT).await;
    (with_servers - HEAP.current_usage()) as f64
}

async fn visit(simulation: Simulation, bootstrap: Vec<PeerId>, number: u64) {
    let discovery = discovery::Config::builder().with_bootstrap(bootstrap);
    let node = simulation.builder().with_discovery(discovery).build().await.expect("a node");
    let map = Map::<u64, String>::client(&node, MAP);
    let write = async {
        map.online().await;
        map.insert(number % KEYS, value()).await.expect("the map is online");
    };
    timeout(VISIT_LIMIT, write).await.expect("the visitor finds the map");

    if number.is_multiple_of(5) {
        [node].crash(0);
    } else {
        node.shutdown().await;
    }
}

/// So long that the map's journal for replays is full within the first hour.
fn value() -> String {
    "x".repeat(200)
}
