//! Chapter: both sides of a partition keep writing, and one side's writes are replayed on the
//! other.

use std::{thread, time::Duration};

use anyhow::{Context, anyhow};
use mosaik::{
    collections::{CollectionConfig, CollectionEvent, CollectionEvents, Map},
    groups::{ChangedCommand, Quorum},
    testing::{Faults, Simulation, simulate},
};
use tokio::time::{Instant, timeout};

use crate::story::{Story, human};

type Seats = Map<u8, String>;

pub fn run(story: &mut Story) -> anyhow::Result<()> {
    story.chapter("The network is partitioned, and both sides continue");
    story.text(
        "Two nodes, ida and jon, share a map of seats. By default a side without a majority would \
         wait, but this map has an elastic quorum. Partitioning a real network takes privileges, \
         so these two run on mosaik's simulated network, in virtual time.",
    );
    on_simulation(async |simulation| split(story, simulation).await)
}

/// Runs a chapter on the simulated network, for at most five minutes of virtual time.
pub fn on_simulation(
    chapter: impl AsyncFnOnce(Simulation) -> anyhow::Result<()> + Send,
) -> anyhow::Result<()> {
    let limit = Duration::from_secs(300);
    let run = || simulate(1, async |simulation| timeout(limit, chapter(simulation)).await);
    // A simulation starts its own runtime, so it needs its own thread.
    let result = thread::scope(|scope| scope.spawn(run).join());
    result
        .map_err(|_| anyhow!("the simulation panicked"))?
        .context("the simulated nodes are stuck")?
}

async fn split(story: &mut Story, simulation: Simulation) -> anyhow::Result<()> {
    let nodes = [simulation.builder().build().await?, simulation.builder().build().await?];
    nodes[1].discovery().dial(nodes[0].local().addr()).await;
    let elastic = || CollectionConfig::default().with_quorum(Quorum::Elastic);
    let open = |node| Seats::writer_with_config(node, "tour.seats", elastic());
    let [ida, jon] = nodes.each_ref().map(open);
    ida.when().online().await;
    jon.when().reaches(ida.insert(1, "the usher".into()).await?).await;

    nodes.partition(&[&[0], &[1]]);
    let cut = Instant::now();
    for mut events in [ida.events(), jon.events()] {
        while events.recv().await? != CollectionEvent::Reformed {}
    }
    story.progress(format!(
        "{} after the partition, each side continues alone",
        human(cut.elapsed())
    ));

    let mut bookings = Vec::new();
    for (seats, name, node, own) in [(&ida, "ida", &nodes[0], 2), (&jon, "jon", &nodes[1], 3)] {
        for seat in [own, 7] {
            let (version, _) = seats.try_exchange(seat, None, Some(name.to_owned())).await?;
            story.progress(format!("{name} books seat {seat}"));
            bookings.push(((node.local().id(), *version), name, seat));
        }
    }

    story.text("The network heals. One side wins, and the writes of the other are replayed on it.");
    nodes.heal();
    let ((same, changed), _) = tokio::try_join!(replay(ida.events()), replay(jon.events()))?;
    story.progress(format!("{same} write has the same result as before"));
    for change in &changed {
        let booking = bookings.iter().find(|(write, ..)| *write == (change.caller, change.index));
        let (_, name, seat) = booking.context("an unknown write was replayed")?;
        let (before, after): (bool, bool) = (change.before()?, change.after()?);
        story.progress(format!(
            "{name}'s booking of seat {seat} returned {before}, and now {after}"
        ));
    }

    story.claim(ida.len() == 4 && ida.iter().eq(jon.iter()), "both have the same four seats")?;
    story.claim((same, changed.len()) == (1, 1), "the double booking is reported")
}

/// Waits for a replay, and returns the number of unchanged writes and the changed ones.
async fn replay(mut events: CollectionEvents) -> anyhow::Result<(u64, Vec<ChangedCommand>)> {
    loop {
        if let CollectionEvent::Replayed { same, changed, .. } = events.recv().await? {
            return Ok((same, changed));
        }
    }
}
