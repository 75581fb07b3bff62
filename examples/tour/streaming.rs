//! Chapter: every node streams readings to every other node.

use std::time::Instant;

use crate::{
    cluster::Cluster,
    node::BURST,
    report::Order,
    story::{Story, human},
};

pub async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("They stream readings");
    story.text(&format!(
        "Each node produces a stream of readings and consumes those of the others. Consumers find \
         producers by the stream's name. Each node now sends {BURST} numbered readings, as fast \
         as the other two accept them.",
    ));

    for (one, other) in cluster.pairs() {
        let what = format!("subscribe to {}", other.name());
        one.until(&what, |state| state.connected.get(&other.id()).copied()).await?;
    }

    let started = Instant::now();
    cluster.order(Order::Burst).await?;
    let mut complete = true;
    let mut total = 0;
    for (one, other) in cluster.pairs() {
        let tally = one.until_received(other, |tally| tally.last >= BURST).await?;
        complete &= tally.is_complete(1, BURST);
        total += tally.count;
    }
    let took = started.elapsed();

    for node in &cluster.nodes {
        let others = cluster.pairs().filter(|(one, _)| one.number() == node.number());
        let received = others.filter_map(|(_, other)| {
            let tally = node.state().received.get(&other.id())?.clone();
            Some(format!("{} from {}", tally.count, other.name()))
        });
        story.event(node, format!("received {}", received.collect::<Vec<_>>().join(", ")));
    }

    story.claim(
        complete,
        format!(
            "{total} readings arrived in {}: none lost, none duplicated, all in order",
            human(took)
        ),
    )
}
