//! A self-checking tour of mosaik that takes about thirty seconds.
//!
//! ```sh
//! cargo run --example tour
//! ```
//!
//! It starts three nodes as child processes. They discover each other, stream data, share a struct,
//! call functions and form a group. The tour then kills nodes, restarts a group from disk,
//! partitions a network and changes a group's types. It checks every claim that it prints, and exits
//! with code 1 if one fails.
//!
//! With `-- --console`, it keeps three nodes running and shows them in a browser instead.
//!
//! The nodes' code is in `node.rs`, `fair.rs`, `work.rs` and `counting.rs`: read and copy those.
//! The rest drives the tour: one file per chapter, `cluster.rs` for the processes and `story.rs`
//! for the output.

mod admission;
mod agreement;
mod calling;
mod cluster;
mod counting;
mod fair;
mod farewell;
mod live;
mod loss;
mod meeting;
mod newcomer;
mod node;
mod report;
mod restart;
mod sharing;
mod split;
mod story;
mod streaming;
mod upgrade;
mod work;

use std::{env, io, process::ExitCode};

use mosaik::{UniqueId, primitives::ShortFmtExt};

use cluster::Cluster;
use story::Story;

/// Runs the program as one node: `--node NETWORK NAME [DATA_DIR]`.
const NODE: &str = "--node";

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => tour(run).await,
        ["--console"] => tour(live::show).await,
        [NODE, network, name, data_dir @ ..] => {
            node::run(network, name, data_dir.first().copied()).await?;
            Ok(ExitCode::SUCCESS)
        }
        _ => {
            eprintln!("Usage: cargo run --example tour [-- --console]");
            Ok(ExitCode::from(2))
        }
    }
}

/// Runs the tour. The child processes are killed however it ends.
async fn tour(
    run: impl AsyncFnOnce(&mut Story, &mut Cluster) -> anyhow::Result<()>,
) -> anyhow::Result<ExitCode> {
    let mut story = Story::new();
    // Use a random name: any node that knows a network's name can join it.
    let mut cluster = Cluster::new(format!("tour-{}", UniqueId::random().short()));

    let result = tokio::select! {
        result = run(&mut story, &mut cluster) => result,
        _ = tokio::signal::ctrl_c() => return Ok(ExitCode::from(130)),
        ended = terminated() => return ended.map(|()| ExitCode::from(143)).map_err(Into::into),
    };

    Ok(match result {
        Ok(()) => {
            story.print_success();
            ExitCode::SUCCESS
        }
        Err(error) => {
            story.print_failure(&error);
            ExitCode::FAILURE
        }
    })
}

/// Waits for SIGTERM.
#[cfg(unix)]
async fn terminated() -> io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    signal(SignalKind::terminate())?.recv().await;
    Ok(())
}

#[cfg(not(unix))]
async fn terminated() -> io::Result<()> {
    std::future::pending().await
}

/// Runs all chapters.
async fn run(story: &mut Story, cluster: &mut Cluster) -> anyhow::Result<()> {
    meeting::run(story, cluster).await?;
    streaming::run(story, cluster).await?;
    loss::run(story, cluster).await?;
    newcomer::run(story, cluster).await?;
    sharing::run(story, cluster).await?;
    calling::run(story, cluster).await?;
    admission::run(story, cluster).await?;
    agreement::run(story, cluster).await?;
    farewell::run(story, cluster).await?;
    restart::run(story, cluster.network()).await?;
    split::run(story)?;
    upgrade::run(story)
}
