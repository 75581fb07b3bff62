//! Chapter: a node has its work done by the others.

use std::time::Instant;

use crate::{
    cast::Cast,
    report::Order,
    story::{Story, human},
    work::CALLS,
};

pub async fn tell(story: &mut Story, cast: &mut Cast) -> anyhow::Result<()> {
    story.chapter("They work for each other");
    story.text(&format!(
        "All of them serve the same function. Ada needs {CALLS} squares, and calls it by its name, one \
         after the other: the calls are spread over the two others.",
    ));
    cast.order(Order::Serve).await?;
    for actor in &cast.actors {
        actor.until("serves a function", |diary| (diary.serves > 0).then_some(())).await?;
    }
    let begun = Instant::now();
    cast.actors[0].order(Order::Call).await?;
    let called = cast.actors[0].until("has called", |diary| diary.called.clone()).await?;
    let took = begun.elapsed();
    for actor in &cast.actors[1..] {
        let served = called.get(&actor.id()).copied().unwrap_or_default();
        story.says(actor, format!("has worked out {served}"));
    }
    let is_shared = called.len() == 2 && called.values().all(|served| *served > CALLS / 10);
    let is_done = called.values().sum::<u64>() == CALLS;
    let what = format!("{CALLS} calls were answered within {}, by both", human(took));
    story.claim(is_done && is_shared, what)
}
