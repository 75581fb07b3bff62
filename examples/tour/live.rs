//! `--console`: keeps the tour's nodes running and shows them in a browser.

use std::{env, process::Stdio, time::Duration};

use mosaik::{
    Network,
    console::{Config, Console},
};
use mosaik_examples::process::detached;
use tokio::time::interval;

use crate::{cluster::Cluster, report::Order, story::Story, work::square};

/// The interval between calls of the function.
const PACE: Duration = Duration::from_millis(100);

pub async fn show(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    story.chapter("A network, live");

    for name in ["ada", "ben", "cleo"] {
        cluster.start(name).await?;
    }
    for order in [Order::Steady, Order::Serve, Order::Join] {
        cluster.order(order).await?;
    }

    for (node, order) in cluster.nodes.iter_mut().zip([Order::Open, Order::Open, Order::Follow]) {
        node.order(order).await?;
    }
    for node in &mut cluster.nodes[..2] {
        node.until("open the fair", |state| state.opened.then_some(())).await?;
        node.order(Order::Sell).await?;
    }

    cluster.nodes[2].until("report a leader", |state| state.leader).await?;
    cluster.nodes[2].order(Order::Count).await?;

    for node in &cluster.nodes {
        story.event(node, format!("is process {}", node.process()));
    }

    // An ordinary node serves the console. This one also calls the function.
    let network = Network::builder(cluster.network()).offline().build().await?;
    network.discovery().add_labels(("name", "tour"))?;
    let console = Console::serve(&network, Config::default())?;

    story.text(&format!(
        "Three processes stream readings, share a struct, serve a function and agree on a count. \
         The console shows them at {}",
        console.url()
    ));
    story.text("Kill one of the processes and watch the others continue. Ctrl-C ends the tour.");
    story.progress(format_args!("mosaik --network {} --offline topology", cluster.network()));
    if open(&console.url()).is_err() {
        story.progress("failed to start a browser: open the address manually");
    }

    let square = square::caller(&network);
    let mut clock = interval(PACE);
    loop {
        clock.tick().await;
        // A call is lost if its handler is killed.
        let _ = square.call(7).await;
    }
}

/// Opens `url` with `BROWSER`, or with the system's default opener.
fn open(url: &str) -> std::io::Result<()> {
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut browser = detached(env::var_os("BROWSER").unwrap_or_else(|| opener.into()));
    // Use a separate process group, so that Ctrl-C leaves the browser open.
    browser.arg(url).stdin(Stdio::null()).stderr(Stdio::null());
    browser.spawn().map(drop)
}
