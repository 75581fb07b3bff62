//! Chapter: a group keeps committing commands after its leader is killed.

use std::{collections::BTreeMap, time::Instant};

use anyhow::{Context, bail};
use mosaik::{PeerId, primitives::ShortFmtExt};
use tokio::time::sleep;

use crate::{
    cluster::{Cluster, TIMEOUT},
    report::Order,
    story::{Story, human},
};

/// The number of commands that each node commits before the kill, and each survivor after it.
const TARGET: u64 = 50;

pub async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("A group survives the loss of its leader");
    story.text(
        "A replicated struct is built on a group: a state machine that every member holds, kept \
         consistent by Raft. The three nodes now found a group with a custom state and elect a \
         leader, without configuration. Each increments its own counter in it.",
    );

    let started = Instant::now();
    cluster.order(Order::Join).await?;
    let (_, name) = leader(cluster).await?;
    let took = human(started.elapsed());
    story.claim(true, format!("they elected {name}, {took} after joining"))?;

    cluster.order(Order::Count).await?;
    for node in &cluster.nodes {
        node.until("count", |state| (state.counted >= TARGET).then_some(())).await?;
        story.event(node, format!("has counted to {TARGET}"));
    }

    // On a busy machine there may have been another election.
    let (leader, name) = leader(cluster).await?;
    story.text(&format!("While they count, the leader {name} is killed with SIGKILL."));
    let at = cluster.nodes.iter().position(|node| node.id() == leader);
    let lost = cluster.nodes.remove(at.context("the leader is gone")?);
    story.event(&lost, "is killed");
    let killed = Instant::now();
    lost.kill().await?;

    let mut last = killed;
    for node in &cluster.nodes {
        let other =
            node.until("follow a new leader", |state| state.leader.filter(|(id, _)| *id != leader));
        let (other, at) = other.await?;
        last = last.max(at);
        story.event(node, format!("follows {}", other.short()));
    }
    let took = human(last.saturating_duration_since(killed));
    story.claim(true, format!("the other two elected a new leader, {took} after the kill"))?;

    for node in &cluster.nodes {
        let further = node.state().counted + TARGET;
        node.until("keep counting", |state| (state.counted >= further).then_some(())).await?;
    }
    cluster.order(Order::Halt).await?;
    let mut counted = BTreeMap::new();
    for node in &cluster.nodes {
        counted.insert(node.id(), node.until("stop counting", |state| state.halted).await?);
    }

    cluster.order(Order::Read).await?;
    let mut read = Vec::new();
    for node in &cluster.nodes {
        read.push(node.until("read the state", |state| state.read.clone()).await?);
    }

    let held = |node: PeerId| read.iter().all(|counts| counts.get(&node) == counted.get(&node));
    let total: u64 = counted.values().sum();
    story.claim(
        counted.keys().all(|node| held(*node)),
        format!("each of their {total} commands was applied exactly once, despite the kill"),
    )?;

    let of_lost = read[0].get(&leader).copied().unwrap_or_default();
    story.claim(
        read.iter().all(|counts| *counts == read[0]) && of_lost >= TARGET,
        format!(
            "both have the same state, with all of {name}'s acknowledged commands: {of_lost} counts"
        ),
    )
}

/// Returns the id and name of the leader, once all nodes agree on it.
async fn leader(cluster: &Cluster) -> anyhow::Result<(PeerId, &'static str)> {
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        let mut leaders = Vec::new();
        for node in &cluster.nodes {
            leaders.push(node.until("report a leader", |state| state.leader).await?.0);
        }

        if leaders.iter().all(|leader| *leader == leaders[0]) {
            let leader = cluster.nodes.iter().find(|node| node.id() == leaders[0]);
            return Ok((
                leaders[0],
                leader.context("the leader is not a node of the tour")?.name(),
            ));
        }

        // A node has not seen the result yet, or there was another election.
        sleep(std::time::Duration::from_millis(20)).await;
    }
    bail!("the nodes did not agree on a leader within {TIMEOUT:?}")
}
