//! `--console`: the tour's nodes at work, shown in a browser until the tour is ended.

use std::{env, process::Stdio, time::Duration};

use mosaik::{
    Network,
    console::{Config, Console},
};
use tokio::{process::Command, time::interval};

use crate::{cast::Cast, report::Order, story::Story, work::square};

/// Between two calls of the function.
const PACE: Duration = Duration::from_millis(100);

pub async fn show(story: &mut Story, cast: &mut Cast) -> anyhow::Result<()> {
    story.chapter("A network, live");
    for name in ["ada", "ben", "cleo"] {
        cast.start(name).await?;
    }
    for order in [Order::Steady, Order::Serve, Order::Join] {
        cast.order(order).await?;
    }
    for (actor, order) in cast.actors.iter_mut().zip([Order::Open, Order::Open, Order::Follow]) {
        actor.order(order).await?;
    }
    for actor in &mut cast.actors[..2] {
        actor.until("opens the fair", |diary| diary.opened.then_some(())).await?;
        actor.order(Order::Sell).await?;
    }
    cast.actors[2].until("knows a leader", |diary| diary.leader).await?;
    cast.actors[2].order(Order::Count).await?;
    for actor in &cast.actors {
        story.says(actor, format!("is process {}", actor.process()));
    }

    // The console is served by a node like the others. This one also calls their function.
    let network = Network::builder(cast.network()).offline().build().await?;
    network.discovery().add_labels(("name", "tour"))?;
    let console = Console::serve(&network, Config::default())?;
    story.text(&format!(
        "Three processes stream readings, share a struct, serve a function and agree on a count. \
         The console shows them at {}",
        console.url()
    ));
    story.text("Kill one of the processes, and watch the others go on. Ctrl-C ends the tour.");
    story.aside(format_args!("mosaik --network {} --offline topology", cast.network()));
    if open(&console.url()).is_err() {
        story.aside("no browser could be started: open the address yourself");
    }
    let (square, mut clock) = (square::caller(&network), interval(PACE));
    loop {
        clock.tick().await;
        // A call is lost if its handler is killed.
        let _ = square.call(7).await;
    }
}

/// Starts the program in `BROWSER`, or else the one that opens addresses on this system.
fn open(url: &str) -> std::io::Result<()> {
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut browser = Command::new(env::var_os("BROWSER").unwrap_or_else(|| opener.into()));
    // In a group of its own, so that Ctrl-C leaves it open.
    browser.arg(url).stdin(Stdio::null()).stderr(Stdio::null()).process_group(0);
    browser.spawn().map(drop)
}
