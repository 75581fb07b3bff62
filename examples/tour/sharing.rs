//! Chapter: two nodes write one struct, and a third reads it.

use anyhow::Context;

use crate::{cluster::Cluster, fair::APPLES, report::Order, story::Story};

pub async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("They share a struct");
    story.text(&format!(
        "The nodes now run a fair: one struct with two fields, the stock of apples and the list \
         of sales. Ada opens it with {APPLES} apples, ben joins as a second seller, and dora only \
         reads. Each sale is a transaction that updates both fields atomically, so no apple is \
         sold twice.",
    ));

    for (node, order) in cluster.nodes.iter_mut().zip([Order::Open, Order::Open, Order::Follow]) {
        node.order(order).await?;
        node.until("open the fair", |state| state.opened.then_some(())).await?;
    }

    cluster.order(Order::Sell).await?;
    let mut seen = Vec::new();
    for node in &cluster.nodes {
        seen.push(node.until("see the last sale", |state| state.sold.clone()).await?);
    }

    let (reader, sellers) = cluster.nodes.split_last().context("no node is running")?;
    for seller in sellers {
        let count = seen[0].iter().filter(|id| **id == seller.id()).count();
        story.event(seller, format!("sold {count} apples"));
    }
    story.claim(
        seen[0].len() as u64 == APPLES,
        format!("{APPLES} apples were sold, and none of them twice"),
    )?;

    let (reads, torn) = reader.until("finish reading", |state| state.followed).await?;
    story.claim(
        torn == 0,
        format!(
            "{} read it {reads} times: every apple was always either in stock or sold",
            reader.name()
        ),
    )?;

    story.claim(
        seen.iter().all(|sold| *sold == seen[0]),
        "all three have the same sales, in the same order",
    )?;

    cluster.order(Order::Close).await
}
