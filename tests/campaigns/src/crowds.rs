//! The cost to a collection's writers of many readers, and of many clients.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mosaik::{
    Bytes, Network,
    collections::Map,
    futures::future::{join_all, try_join_all},
    inspect::Survey,
    testing::{Simulation, simulate},
};
use tokio::time::{Instant, sleep, timeout};

use crate::{converge::start, secs, trace};

const WRITERS: usize = 3;
/// The number of writes, their size, and the pause after each has reached all readers.
const WRITES: u64 = 100;
const VALUE_BYTES: usize = 10_000;
const PAUSE: Duration = Duration::from_millis(100);
/// The virtual time in which discovery calms down after the nodes have started.
const SETTLE: Duration = Duration::from_secs(60);

/// Compares `count` readers of one map with 10, each on a node of its own.
///
/// # Errors
/// If a write takes over a second to reach all readers, the leader sends over twice as much, or half of
/// all pairs among 500 or more readers connect.
pub fn readers(count: usize) -> Result<()> {
    trace();
    let [few, many] = [10, count].map(|count| simulate(1, move |it| follow_writes(it, count)));
    let ((_, sent_for_few), (longest, sent)) = (few?, many?);
    let ratio = sent as f64 / sent_for_few as f64;
    println!("the leader sends {ratio:.2} times as much for {count} readers as for 10");
    ensure!(longest <= secs(1) && ratio <= 2.0, "the goal is 1 s, and twice as much");
    Ok(())
}

/// Returns the longest time until all readers had a write, and the bytes that the leader has sent.
async fn follow_writes(simulation: Simulation, count: usize) -> Result<(Duration, u64)> {
    let nodes = start(&simulation, WRITERS + count).await;
    let (writing, reading) = nodes.split_at(WRITERS);
    let writers = Vec::from_iter(writing.iter().map(|it| Map::<u64, Bytes>::new(it, "crowd")));
    let readers = Vec::from_iter(reading.iter().map(|it| Map::<u64, Bytes>::reader(it, "crowd")));
    sleep(SETTLE).await;
    timeout(SETTLE, join_all(readers.iter().map(|it| it.when().online()))).await?;
    let before = sent(&simulation, &nodes);
    let mut longest = Duration::ZERO;
    for key in 0..WRITES {
        let begun = Instant::now();
        let version = writers[0].insert(key, vec![1; VALUE_BYTES].into()).await?;
        timeout(SETTLE, join_all(readers.iter().map(|it| it.when().reaches(version)))).await?;
        longest = longest.max(begun.elapsed());
        sleep(PAUSE).await;
    }
    let sent = Vec::from_iter(sent(&simulation, &nodes).iter().zip(before).map(|(a, b)| a - b));
    let (inspector, mut survey) = (nodes[0].inspector(), Survey::default());
    survey.refresh(inspector, writing.iter().map(|it| it.local().id()).collect(), SETTLE).await;
    let leader = inspector.overview(&survey).groups.first().and_then(|group| group.leader);
    let leader = nodes.iter().position(|it| Some(it.local().id()) == leader);
    let leader = sent[leader.context("the map has no leader")?];
    let dials = nodes.iter().map(|node| simulation.traffic(node).dials).sum::<u64>();
    let is_member =
        |node: &&Network| node.discovery().me().groups().contains(writers[0].group_id());
    println!(
        "{count} readers, {} of them observers: all have a write after at most {longest:?}; for \
         {WRITES} writes of {VALUE_BYTES} bytes the leader sends {} KiB, and the busiest node {} KiB; \
         {dials} connections since the start",
        reading.iter().filter(is_member).count(),
        leader / 1024,
        sent.iter().max().unwrap_or(&0) / 1024,
    );
    ensure!(
        count < 500 || dials <= (count * count / 4) as u64,
        "the readers have dialed each other"
    );
    Ok((longest, leader))
}

/// Has ten clients on each of `count` nodes write, and compares the idle writers' traffic with and
/// without them.
///
/// # Errors
/// If a write fails, or idle clients cost the writers a fifth more.
pub fn clients(count: usize) -> Result<()> {
    trace();
    simulate(1, move |simulation: Simulation| async move {
        let nodes = start(&simulation, WRITERS + count).await;
        let (writing, calling) = nodes.split_at(WRITERS);
        let writers = Vec::from_iter(writing.iter().map(|it| Map::<u64, u64>::new(it, "crowd")));
        let idle_bytes = async || {
            sleep(3 * SETTLE).await;
            let before = sent(&simulation, writing).iter().sum::<u64>();
            sleep(5 * SETTLE).await;
            sent(&simulation, writing).iter().sum::<u64>() - before
        };
        let without = idle_bytes().await;
        let ten = |node| [(); 10].map(|()| Map::<u64, u64>::client(node, "crowd"));
        let clients = Vec::from_iter(calling.iter().flat_map(ten));
        let begun = Instant::now();
        try_join_all((0..).zip(&clients).map(|(key, client)| client.insert(key, key))).await?;
        let (took, with) = (begun.elapsed(), idle_bytes().await);
        ensure!(writers[0].len() == clients.len(), "writes are missing");
        let ratio = with as f64 / without as f64;
        println!(
            "{} clients on {count} nodes have each written within {took:?}; idle, the writers send \
             {ratio:.2} times as much as without clients",
            clients.len()
        );
        ensure!(ratio <= 1.2, "idle clients have a cost");
        Ok(())
    })
}

fn sent(simulation: &Simulation, nodes: &[Network]) -> Vec<u64> {
    nodes.iter().map(|node| simulation.traffic(node).bytes).collect()
}
