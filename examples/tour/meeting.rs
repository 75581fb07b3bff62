//! Chapter: three processes find each other.

use std::time::{Duration, Instant};

use mosaik::primitives::ShortFmtExt;

use crate::{
    cluster::Cluster,
    story::{Story, human},
};

pub async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("Three processes find each other");
    story.text(&format!(
        "Three nodes start, each in its own process. They know only the name of their network, \
         {}: no address, no port, no broker, no configuration. They do not use the internet.",
        cluster.network()
    ));

    for name in ["ada", "ben", "cleo"] {
        let started = Instant::now();
        cluster.start(name).await?;
        let node = &cluster.nodes[cluster.nodes.len() - 1];
        let (process, id) = (node.process(), node.id());
        let took = human(started.elapsed());
        story.event(node, format!("is process {process} and node {}, up in {took}", id.short()));
    }
    let last_up = Instant::now();

    let mut longest = Duration::ZERO;
    for node in &cluster.nodes {
        let others = || cluster.nodes.iter().filter(|other| other.number() != node.number());
        let discovered = node.until("discover the other two", |state| {
            others()
                .map(|other| state.discovered.get(&other.id()).copied())
                .collect::<Option<Vec<_>>>()
        });
        let times = discovered.await?;
        for at in times {
            longest = longest.max(at.saturating_duration_since(last_up));
        }

        let names: Vec<_> = others().map(|other| other.name()).collect();
        story.event(node, format!("discovered {}", names.join(" and ")));
    }

    story.claim(
        cluster.pairs().all(|(one, other)| one.id() != other.id()),
        "each has its own identity: a key that it generated",
    )?;
    story.claim(
        cluster.pairs().all(|(one, other)| one.state().discovered.contains_key(&other.id())),
        format!("each knows the other two, {} after the last one started", human(longest)),
    )
}
