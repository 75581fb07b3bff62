//! Chapter: a node calls a function that the others serve.

use std::time::Instant;

use crate::{
    cluster::Cluster,
    report::Order,
    story::{Story, human},
    work::CALLS,
};

pub async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("They call each other's functions");
    story.text(&format!(
        "All nodes serve the same function. Ada calls it by name {CALLS} times in sequence, and \
         the calls are spread over the other two nodes.",
    ));

    cluster.order(Order::Serve).await?;
    for node in &cluster.nodes {
        node.until("serve the function", |state| (state.serves > 0).then_some(())).await?;
    }

    let started = Instant::now();
    cluster.nodes[0].order(Order::Call).await?;
    let called = cluster.nodes[0].until("finish its calls", |state| state.called.clone()).await?;
    let took = started.elapsed();

    for node in &cluster.nodes[1..] {
        let served = called.get(&node.id()).copied().unwrap_or_default();
        story.event(node, format!("served {served} calls"));
    }

    let is_shared = called.len() == 2 && called.values().all(|served| *served > CALLS / 10);
    let is_done = called.values().sum::<u64>() == CALLS;
    let what = format!("{CALLS} calls completed in {}, spread over both handlers", human(took));
    story.claim(is_done && is_shared, what)
}
