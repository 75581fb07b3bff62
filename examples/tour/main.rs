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

/// With this argument, the name of a network and perhaps a data directory,
/// the program is one of the tour's nodes.
const NODE: &str = "--node";

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => tour().await,
        [NODE, network, data_dir @ ..] => {
            node::run(network, data_dir.first().copied()).await?;
            Ok(ExitCode::SUCCESS)
        }
        _ => {
            eprintln!("The tour takes no arguments: cargo run --example tour");
            Ok(ExitCode::from(2))
        }
    }
}

/// Tells all chapters. However it ends, no process is left behind: those of the cast die with it.
async fn tour() -> anyhow::Result<ExitCode> {
    let mut story = Story::new();
    let told = tokio::select! {
        told = tell(&mut story) => told,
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

async fn tell(story: &mut Story) -> anyhow::Result<()> {
    // A name that nobody else uses: whoever knows the name of a network can take part in it.
    let mut cast = Cast::new(format!("tour-{}", UniqueId::random().short()));
    meeting::tell(story, &mut cast).await?;
    streaming::tell(story, &mut cast).await?;
    loss::tell(story, &mut cast).await?;
    newcomer::tell(story, &mut cast).await?;
    sharing::tell(story, &mut cast).await?;
    calling::tell(story, &mut cast).await?;
    admission::tell(story, &mut cast).await?;
    agreement::tell(story, &mut cast).await?;
    farewell::tell(story, &mut cast).await?;
    restart::tell(story, cast.network()).await?;
    split::tell(story)
}
