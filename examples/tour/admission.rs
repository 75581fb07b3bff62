//! Chapter: something is only for those who have a ticket.

use std::time::Instant;

use crate::{
    cast::{Actor, Cast, PATIENCE},
    report::Order,
    story::Story,
};

pub async fn tell(story: &mut Story, cast: &mut Cast) -> anyhow::Result<()> {
    story.chapter("A safe opens for tickets only");
    story.text(
        "Ada has a safe. It is a function as well, but one that requires a ticket of its callers: a JSON Web \
         Token that names who may show it. Ben asks for what is in it: as he is, with a ticket, and \
         when that was taken away again.",
    );
    let [ada, ben, ..] = &mut cast.actors[..] else { anyhow::bail!("nobody is left") };
    ada.order(Order::Guard).await?;
    ada.until("has a safe", |diary| (diary.serves > 1).then_some(())).await?;
    let mut opened = Vec::new();
    for (order, with) in [
        (None, "without a ticket"),
        (Some(Order::Admit), "with a ticket"),
        (Some(Order::Dismiss), "after it was taken away"),
    ] {
        if let Some(order) = order {
            ben.order(order).await?;
        }
        let (begun, mut is_open) = (Instant::now(), knock(ben).await?);
        // A change of Ben's tickets takes a moment to reach Ada.
        while opened.last() == Some(&is_open) && begun.elapsed() < PATIENCE {
            is_open = knock(ben).await?;
        }
        let outcome = if is_open { "the safe opens" } else { "the safe stays shut" };
        story.says(ben, format!("asks {with}: {outcome}"));
        opened.push(is_open);
    }
    story.claim(opened == [false, true, false], "the ticket was all that counted")
}

/// Has a node ask for what is in the safe. Returns true if it opens.
async fn knock(actor: &mut Actor) -> anyhow::Result<bool> {
    let before = actor.diary().knocked.len();
    actor.order(Order::Knock).await?;
    actor.until("has knocked", |diary| diary.knocked.get(before).copied()).await
}
