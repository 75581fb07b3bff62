//! Chapter: a group gets a new field, node by node.

use anyhow::bail;
use mosaik::{
    groups::CommandError,
    testing::{Faults, Simulation},
};

use crate::{split::on_simulation, story::Story};

// The example `upgrade` does the same with processes.
#[path = "../upgrade/versions.rs"]
mod versions;

use versions::{v1, v2};

pub fn run(story: &mut Story) -> anyhow::Result<()> {
    story.chapter("The types change, node by node");
    story.text(
        "Three simulated nodes keep the orders of a shop. In the next version of their program, an \
         order has one more field: `note: Option<String>`. They restart with it, one by one.",
    );
    on_simulation(async |simulation| upgrade(story, simulation).await)
}

async fn upgrade(story: &mut Story, simulation: Simulation) -> anyhow::Result<()> {
    let mut nodes = simulation.nodes(3).await;
    let old = Vec::from_iter(nodes.iter().map(|node| node.join::<v1::Shop>()));
    old[0].when().online().await;
    old[0].place(v1::Order { number: 0 }).await?;

    let gift = v2::Order { number: 4, note: Some("a gift".into()) };
    let mut new = Vec::new();
    for (node, number) in (0..3).zip(1..) {
        nodes.restart(node).await;
        let shop = nodes[node].join::<v2::Shop>();
        nodes[node].readiness().wait().await?;
        shop.place(v2::Order { number, note: None }).await?;
        story.progress(format!("node {number} is new, and takes an order without a note"));

        if number == 1 {
            let Err(CommandError::NotYet(_, refusal)) = shop.place(gift.clone()).await else {
                bail!("a note was not refused");
            };
            let text = format!("{} is refused while two nodes are old", refusal.needs);
            story.claim(refusal.holds.len() == 2, text)?;
        }
        new.push(shop);
    }

    new[0].when().upgraded().await;
    new[0].place(gift).await?;
    let orders = new[2].all().await?;
    let is_whole = orders.len() == 5 && orders[4].note.is_some();
    story.claim(is_whole, "the group has switched, and has all five orders and the note")
}
