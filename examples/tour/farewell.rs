//! Chapter: the nodes leave gracefully, one at a time.

use std::time::{Duration, Instant};

use crate::{
    cluster::{Cluster, TIMEOUT},
    story::{Story, human},
};

pub async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("They leave");
    story.text(
        "The remaining nodes shut down gracefully, one at a time. A departing node notifies its \
         peers, so they do not have to wait for a timeout.",
    );

    let count = cluster.nodes.len();
    let mut slowest = Duration::ZERO;
    while let Some(leaver) = cluster.nodes.pop() {
        let (id, name) = (leaver.id(), leaver.name());
        story.event(&leaver, "leaves");
        let started = Instant::now();
        leaver.leave().await?;

        for other in &cluster.nodes {
            let what = format!("see {name} leave");
            let at = other.until(&what, |state| state.departed.get(&id).copied()).await?;
            slowest = slowest.max(at.saturating_duration_since(started));
        }
    }

    story.claim(
        slowest < TIMEOUT,
        format!("each departure reached all remaining nodes within {}", human(slowest)),
    )?;
    story.claim(cluster.nodes.is_empty(), format!("all {count} exited with code 0"))
}
