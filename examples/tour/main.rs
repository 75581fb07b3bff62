//! The tour: what mosaik does, told and proven in some thirty seconds.
//!
//! ```sh
//! cargo run --example tour
//! ```
//!
//! It starts three nodes as processes of their own, lets them find each other, exchange data, share a
//! struct, work for each other and agree, kills one and then another, restarts a group from its
//! disks, cuts a network in two, and checks that all it says is so.
//! A claim that fails ends it with exit code 1.
//!
//! With `-- --console` it tells no story: it keeps three nodes at work, and shows them in a browser.
//!
//! What a node does stands in `node.rs`, `fair.rs`, `work.rs` and `counting.rs`; those are the parts to read and
//! to copy.
//! The rest tells the story: a file for each chapter, `cast.rs` for the processes, `story.rs` for the printing.

mod admission;
mod agreement;
mod calling;
mod cast;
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
mod work;

use std::{env, io, process::ExitCode};

use mosaik::{UniqueId, primitives::ShortFmtExt};

use cast::Cast;
use story::Story;

/// With this argument, the name of a network, that of the node and perhaps a data directory,
/// the program is one of the tour's nodes.
const NODE: &str = "--node";

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => tour(tell).await,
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

/// Runs the tour. However it ends, no process is left behind: those of the cast die with it.
async fn tour(
    tell: impl AsyncFnOnce(&mut Story, &mut Cast) -> anyhow::Result<()>,
) -> anyhow::Result<ExitCode> {
    let mut story = Story::new();
    // A name that nobody else uses: whoever knows the name of a network can take part in it.
    let mut cast = Cast::new(format!("tour-{}", UniqueId::random().short()));
    let told = tokio::select! {
        told = tell(&mut story, &mut cast) => told,
        _ = tokio::signal::ctrl_c() => return Ok(ExitCode::from(130)),
        ended = terminated() => return ended.map(|()| ExitCode::from(143)).map_err(Into::into),
    };
    Ok(match told {
        Ok(()) => {
            story.happy_end();
            ExitCode::SUCCESS
        }
        Err(error) => {
            story.bad_end(&error);
            ExitCode::FAILURE
        }
    })
}

/// Waits for SIGTERM, with which Unix asks a program to end.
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

/// Tells all chapters.
async fn tell(story: &mut Story, cast: &mut Cast) -> anyhow::Result<()> {
    meeting::tell(story, cast).await?;
    streaming::tell(story, cast).await?;
    loss::tell(story, cast).await?;
    newcomer::tell(story, cast).await?;
    sharing::tell(story, cast).await?;
    calling::tell(story, cast).await?;
    admission::tell(story, cast).await?;
    agreement::tell(story, cast).await?;
    farewell::tell(story, cast).await?;
    restart::tell(story, cast.network()).await?;
    split::tell(story)
}
