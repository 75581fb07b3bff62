//! Chapter: a group on disk survives the loss of all its members.

use std::{collections::BTreeMap, time::Instant};

use crate::{
    cluster::Cluster,
    report::Order,
    story::{Story, human},
};

const NAMES: [&str; 3] = ["eve", "finn", "gus"];
/// The count that each node reaches before all are killed.
const TARGET: u64 = 20;

pub async fn run(story: &mut Story, network: &str) -> anyhow::Result<()> {
    story.chapter("All are killed, and nothing is lost");
    story.text(
        "That group was in memory, and ended with its members. Three new nodes found it again, each \
         with a data directory and `Storage::Disk`. While they count, all three are killed.",
    );

    let directory = tempfile::tempdir()?;
    let mut cluster = Cluster::new(format!("{network}-disk")).on_disk(directory.path());
    start(&mut cluster).await?;
    cluster.order(Order::Count).await?;
    for node in &cluster.nodes {
        node.until("count", |state| (state.counted >= TARGET).then_some(())).await?;
    }

    let mut acknowledged = BTreeMap::new();
    for node in cluster.nodes.drain(..) {
        let counted = node.state().counted;
        acknowledged.insert(node.id(), counted);
        story.event(&node, format!("has counted to {counted}, and is killed"));
        node.kill().await?;
    }

    story.text("They restart from their directories, at new addresses.");
    let started = Instant::now();
    start(&mut cluster).await?;

    cluster.order(Order::Read).await?;
    let mut is_whole = true;
    for node in &cluster.nodes {
        let counts = node.until("read the state", |state| state.read.clone()).await?;
        is_whole &= acknowledged.iter().all(|(id, counted)| counts.get(id) >= Some(counted));
    }
    let total: u64 = acknowledged.values().sum();
    let took = human(started.elapsed());
    story.claim(is_whole, format!("{took} later each has all {total} acknowledged counts"))?;

    for node in cluster.nodes.drain(..) {
        node.leave().await?;
    }
    Ok(())
}

async fn start(cluster: &mut Cluster) -> anyhow::Result<()> {
    for name in NAMES {
        cluster.start(name).await?;
    }
    cluster.order(Order::Join).await
}
