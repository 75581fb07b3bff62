//! Chapter: a new node joins while the others are streaming.

use std::time::Instant;

use mosaik::primitives::ShortFmtExt;

use crate::{
    cluster::Cluster,
    report::Order,
    story::{Story, human},
};

/// The number of readings that each node must receive from each other node.
const TARGET: u64 = 50;

pub async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("A new node joins");
    story.text(
        "Ada and ben keep sending. A new process starts with a new identity. Like the others, it \
         knows only the name of the network.",
    );

    cluster.order(Order::Steady).await?;
    let started = Instant::now();
    cluster.start("dora").await?;
    let (dora, others) = cluster.nodes.split_last_mut().expect("dora was just started");
    story.event(dora, format!("is process {} and node {}", dora.process(), dora.id().short()));

    for other in &*others {
        let what = format!("subscribe to {}", other.name());
        dora.until(&what, |state| state.connected.get(&other.id()).copied()).await?;
        dora.until_received(other, |tally| tally.count >= 1).await?;
        story.event(
            dora,
            format!("receives from {}, {} after starting", other.name(), human(started.elapsed())),
        );
    }

    dora.order(Order::Steady).await?;
    for (one, other) in cluster.pairs() {
        one.until_received(other, |tally| tally.count >= TARGET).await?;
    }

    let received = cluster.pause().await?;
    story.claim(
        received
            .iter()
            .all(|received| received.tally.is_complete(received.tally.first, received.sent)),
        "the new node has joined: each of the three receives from the other two, without gaps",
    )
}
