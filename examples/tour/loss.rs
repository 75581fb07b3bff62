//! Chapter: one node is killed, and the others continue.

use std::time::{Duration, Instant};

use anyhow::Context;
use mosaik::PeerId;
use tokio::time::sleep;

use crate::{
    cluster::{Cluster, TIMEOUT},
    report::Order,
    story::{Story, human},
};

/// The interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The number of readings that must arrive after the kill.
const AFTERWARDS: u64 = 50;

pub async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("One is killed, two continue");
    story.text(
        "Each node keeps sending 50 readings per second. Then cleo's process is killed with \
         SIGKILL: it notifies no peer and closes no connection, so only a timeout reveals it.",
    );

    cluster.order(Order::Steady).await?;
    for (one, other) in cluster.pairs() {
        let before = one.state().received.get(&other.id()).map_or(0, |tally| tally.last);
        one.until_received(other, |tally| tally.last >= before + 10).await?;
    }

    let cleo = cluster.nodes.pop().context("no node is running")?;
    let (lost, name) = (cleo.id(), cleo.name());
    story.event(&cleo, "is killed");
    let killed = Instant::now();
    cleo.kill().await?;
    let received_before = cluster.exchanged();

    let slowest = wait_until_noticed(story, cluster, lost, killed).await?;
    story.claim(
        slowest < TIMEOUT,
        format!("both detected the loss of {name}, {} after the kill", human(slowest)),
    )?;

    let meanwhile = cluster.exchanged() - received_before;
    story.claim(
        meanwhile > 0,
        format!("{name} did not block them: they exchanged {meanwhile} readings in the meantime"),
    )?;

    for (one, other) in cluster.pairs() {
        let now = one.until_received(other, |_| true).await?.last;
        one.until_received(other, |tally| tally.last >= now + AFTERWARDS).await?;
    }

    let received = cluster.pause().await?;
    let total: u64 = received.iter().map(|received| received.tally.count).sum();
    story.claim(
        received.iter().all(|received| received.tally.is_complete(1, received.sent)),
        format!("no reading between the two was lost: {total} so far, all in order"),
    )
}

/// Waits until both survivors have detected the loss, and returns the longer delay.
async fn wait_until_noticed(
    story: &Story,
    cluster: &Cluster,
    lost: PeerId,
    killed: Instant,
) -> anyhow::Result<Duration> {
    let noticing = async {
        let mut slowest = Duration::ZERO;
        for node in &cluster.nodes {
            let at = node.until("detect the loss", |state| state.lost.get(&lost).copied()).await?;
            slowest = slowest.max(at.saturating_duration_since(killed));
        }
        Ok(slowest)
    };
    tokio::pin!(noticing);

    loop {
        tokio::select! {
            noticed = &mut noticing => return noticed,
            () = sleep(PROGRESS_INTERVAL) => story.progress(format!(
                "{} later: ada and ben have exchanged {} readings",
                human(killed.elapsed()),
                cluster.exchanged(),
            )),
        }
    }
}
