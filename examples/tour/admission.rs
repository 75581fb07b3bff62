//! Chapter: a function that requires a ticket.

use std::time::Instant;

use crate::{
    cluster::{Cluster, NodeHandle, TIMEOUT},
    report::Order,
    story::Story,
};

pub async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("A safe opens for tickets only");
    story.text(
        "Ada has a safe: a function that requires a ticket from its callers. The ticket is a JSON \
         Web Token bound to one node. Ben calls it three times: without a ticket, with one, and \
         after the ticket is removed.",
    );

    let [ada, ben, ..] = &mut cluster.nodes[..] else {
        anyhow::bail!("not enough nodes are running")
    };
    ada.order(Order::ServeSafe).await?;
    ada.until("serve the safe", |state| (state.serves > 1).then_some(())).await?;

    let mut opened = Vec::new();
    for (order, with) in [
        (None, "without a ticket"),
        (Some(Order::AddTicket), "with a ticket"),
        (Some(Order::RemoveTicket), "after the ticket is removed"),
    ] {
        if let Some(order) = order {
            ben.order(order).await?;
        }

        let started = Instant::now();
        let mut is_open = call_safe(ben).await?;
        // A ticket change takes a moment to propagate from Ben to Ada.
        while opened.last() == Some(&is_open) && started.elapsed() < TIMEOUT {
            is_open = call_safe(ben).await?;
        }

        let outcome = if is_open { "the safe opens" } else { "the safe stays shut" };
        story.event(ben, format!("calls {with}: {outcome}"));
        opened.push(is_open);
    }

    story.claim(opened == [false, true, false], "the safe opened only with the ticket")
}

/// Makes a node call the safe. Returns true if it opens.
async fn call_safe(node: &mut NodeHandle) -> anyhow::Result<bool> {
    let before = node.state().safe_calls.len();
    node.order(Order::CallSafe).await?;
    node.until("call the safe", |state| state.safe_calls.get(before).copied()).await
}
