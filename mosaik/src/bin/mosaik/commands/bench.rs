//! `bench`: what this machine can do, or the link to a peer.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use mosaik::{
    Bytes, Network, UniqueId,
    collections::{CollectionConfig, Map},
    discovery,
    futures::{SinkExt, future::try_join_all},
    groups::Quorum,
};
use serde::Serialize;
use tokio::time::{Instant, timeout};

use crate::{
    observer::Observer,
    output::{Output, Tone, scaled, time},
    select,
};

/// The number of calls or writes in flight when their rate is measured.
const IN_FLIGHT: usize = 64;
/// The time that all measurements of the machine may take beyond their spans.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Serialize)]
struct Measurement {
    name: &'static str,
    value: f64,
    /// `s`, `/s` or `B/s`.
    unit: &'static str,
}

fn print(figures: Vec<(&'static str, f64, &'static str)>, out: &Output) -> anyhow::Result<()> {
    let figures = figures.into_iter().map(|(name, value, unit)| Measurement { name, value, unit });
    let figures: Vec<_> = figures.collect();
    let rows = figures.iter().map(|Measurement { name, value, unit }| {
        let text =
            if *unit == "s" { time(Duration::from_secs_f64(*value)) } else { scaled(*value, unit) };
        vec![name.into(), Tone::Bold.of(text)]
    });
    Ok(out.either(&figures, || out.table(&[], rows.collect()))?)
}

/// Repeats `work` for `span`, and returns the sorted seconds of each run.
async fn repeat<T, E>(span: Duration, work: impl AsyncFn() -> Result<T, E>) -> Result<Vec<f64>, E> {
    let end = Instant::now() + span;
    let mut seconds = Vec::new();
    while seconds.is_empty() || Instant::now() < end {
        let begun = Instant::now();
        work().await?;
        seconds.push(begun.elapsed().as_secs_f64());
    }

    seconds.sort_by(f64::total_cmp);
    Ok(seconds)
}

fn percentile(sorted: &[f64], percent: usize) -> f64 {
    sorted[sorted.len() * percent / 100]
}

/// Returns the median time of `work` alone, and its rate with many in flight.
async fn latency_and_rate<T, E>(
    span: Duration,
    work: impl AsyncFn() -> Result<T, E>,
) -> Result<(f64, f64), E> {
    let alone = repeat(span, &work).await?;
    let begun = Instant::now();
    let runs = try_join_all((0..IN_FLIGHT).map(|_| repeat(span, &work))).await?;
    let count: usize = runs.iter().map(Vec::len).sum();
    Ok((percentile(&alone, 50), count as f64 / begun.elapsed().as_secs_f64()))
}

pub async fn link(
    observer: &Observer,
    peer: &str,
    span: Duration,
    out: &Output,
) -> anyhow::Result<()> {
    let peer = select::peer(observer, peer).await?;
    let inspector = observer.inspector();
    inspector.ping(peer).await?;
    let pings = repeat(span, async || inspector.ping(peer).await).await?;
    let speed = inspector.measure_link(peer, span).await?;

    let figures = vec![
        ("round trip, median", percentile(&pings, 50), "s"),
        ("round trip, 99th percentile", percentile(&pings, 99), "s"),
        ("to the peer", speed.up, "B/s"),
        ("from the peer", speed.down, "B/s"),
    ];
    print(figures, out)
}

/// Measures three nodes in this process, which talk over loopback and join no other network.
pub async fn machine(span: Duration, disk: Option<PathBuf>, out: &Output) -> anyhow::Result<()> {
    if cfg!(debug_assertions) {
        out.note("this is a debug build, which is many times slower than an installed one");
    }

    let directory = disk.unwrap_or_else(|| ".".into());
    let fsync = fsync(&directory, span).await;
    let fsync =
        fsync.with_context(|| format!("cannot write in {}; use --disk", directory.display()))?;

    let id = UniqueId::random();
    let nodes = try_join_all((0..3).map(|_| {
        let alone = discovery::Config::builder().with_local(false).with_mdns(false);
        Network::builder(id)
            .offline()
            .bind(([127, 0, 0, 1], 0).into())
            .with_discovery(alone)
            .build()
    }));
    let nodes = nodes.await?;

    let figures = timeout(8 * span + PATIENCE, measure(&nodes, span)).await;
    let mut figures = figures.context("the nodes of the benchmark do not respond")??;
    figures.push(("disk, median fsync", fsync, "s"));
    print(figures, out)
}

async fn measure(
    nodes: &[Network],
    span: Duration,
) -> anyhow::Result<Vec<(&'static str, f64, &'static str)>> {
    for node in &nodes[1..] {
        node.discovery().sync_with(nodes[0].local().addr()).await?;
    }
    let small = stream_rate(nodes, 64, span).await?;
    let large = stream_rate(nodes, 65_536, span).await? * 65_536.0;

    let echo = nodes[0].functions().handler().with_function_id("echo");
    let _serving = echo.serve(async |number: u64, _| Ok::<_, ()>(number))?;
    let echo = nodes[1].functions().caller::<u64, u64, ()>().with_function_id("echo").build();
    echo.call(0).await?;
    let (call, calls) = latency_and_rate(span, async || echo.call(1).await).await?;

    let config = CollectionConfig::default().with_quorum(Quorum::Strict(3));
    let open = |node| Map::<u64, u64>::new_with_config(node, "map", config.clone());
    let maps: Vec<_> = nodes.iter().map(open).collect();
    maps[0].when().online().await;
    let (write, writes) = latency_and_rate(span, async || maps[0].insert(1, 1).await).await?;

    Ok(vec![
        ("stream, 64 B items", small, "/s"),
        ("stream, 64 KiB items", large, "B/s"),
        ("call, median", call, "s"),
        ("calls, 64 in flight", calls, "/s"),
        ("write to 3 members, median", write, "s"),
        ("writes, 64 in flight", writes, "/s"),
    ])
}

/// Returns the items of this size that one consumer takes a second.
async fn stream_rate(nodes: &[Network], size: usize, span: Duration) -> anyhow::Result<f64> {
    let id = UniqueId::random();
    let mut producer = nodes[0].streams().producer::<Bytes>().with_stream_id(id).build()?;
    let mut consumer = nodes[1].streams().consumer::<Bytes>().with_stream_id(id).build();

    let item = Bytes::from(vec![7; size]);
    let sending = tokio::spawn(async move { while producer.feed(item.clone()).await.is_ok() {} });
    consumer.recv().await;

    let begun = Instant::now();
    let mut count = 0_u64;
    // The clock is read seldom, since that takes longer than a small item.
    while (!count.is_multiple_of(64) || begun.elapsed() < span) && consumer.recv().await.is_some() {
        count += 1;
    }
    sending.abort();

    Ok(count as f64 / begun.elapsed().as_secs_f64())
}

/// Returns the median seconds of appending 4 KiB to a file and syncing it.
async fn fsync(directory: &Path, span: Duration) -> io::Result<f64> {
    let path = directory.join(format!(".mosaik-bench-{:.16}", UniqueId::random().to_string()));
    let file = File::create_new(&path)?;
    // Where an open file can be removed, an interrupted run leaves none behind.
    let is_removed = fs::remove_file(&path).is_ok();

    let append = async || (&file).write_all(&[7; 4096]).and_then(|()| file.sync_data());
    let seconds = repeat(span.min(Duration::from_secs(1)), append).await;

    drop(file);
    if !is_removed {
        fs::remove_file(&path)?;
    }
    Ok(percentile(&seconds?, 50))
}
