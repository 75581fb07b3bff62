//! Chapter: a group on disk survives the loss of all its members.

use std::{collections::BTreeMap, time::Instant};

use crate::{
    cast::Cast,
    report::Order,
    story::{Story, human},
};

const NAMES: [&str; 3] = ["eve", "finn", "gus"];
/// The count that each node reaches before all are killed.
const ENOUGH: u64 = 20;

pub async fn tell(story: &mut Story, network: &str) -> anyhow::Result<()> {
    story.chapter("All are killed, and nothing is lost");
    story.text(
        "That group was in memory, and ended with its members. Three new nodes found it again, each \
         with a data directory and `Storage::Disk`. While they count, all three are killed.",
    );
    let directory = tempfile::tempdir()?;
    let mut cast = Cast::new(format!("{network}-disk")).on_disk(directory.path());
    start(&mut cast).await?;
    cast.order(Order::Count).await?;
    for actor in &cast.actors {
        actor.until("counts", |diary| (diary.counted >= ENOUGH).then_some(())).await?;
    }
    let mut acknowledged = BTreeMap::new();
    for actor in cast.actors.drain(..) {
        let counted = actor.diary().counted;
        acknowledged.insert(actor.id(), counted);
        story.says(&actor, format!("has counted to {counted}, and is killed"));
        actor.kill().await?;
    }

    story.text("They start again with their directories, at new addresses.");
    let begun = Instant::now();
    start(&mut cast).await?;
    cast.order(Order::Read).await?;
    let mut is_whole = true;
    for actor in &cast.actors {
        let counts = actor.until("reads the state", |diary| diary.read.clone()).await?;
        is_whole &= acknowledged.iter().all(|(id, counted)| counts.get(id) >= Some(counted));
    }
    let (total, took) = (acknowledged.values().sum::<u64>(), human(begun.elapsed()));
    story.claim(is_whole, format!("{took} later each has all {total} acknowledged counts"))?;
    for actor in cast.actors.drain(..) {
        actor.leave().await?;
    }
    Ok(())
}

async fn start(cast: &mut Cast) -> anyhow::Result<()> {
    for name in NAMES {
        cast.start(name).await?;
    }
    cast.order(Order::Join).await
}
