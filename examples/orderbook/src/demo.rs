//! `--demo`: kills the leading matcher of a local cluster, and audits the orders.

use std::{
    fmt,
    io::{Write, stdout},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::Context;
use futures::StreamExt;
use mosaik::Network;
use tokio::time::timeout;

use crate::{audit::Sums, auditor::Auditor};

/// The numbers of nodes that the roles `match` and `crowd` want.
const MATCHERS: usize = 3;
const TRADERS: usize = 3;
/// The most instructions per second of each trader.
pub const RATE: u32 = 100;
/// The demo's base timeout, generous enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(90);
/// The additional timeout per awaited trade.
const LIMIT_PER_TRADE: Duration = Duration::from_millis(50);

/// Names the matcher to kill, by its process id. The matcher kills itself, because an id that is read
/// from the book could belong to another machine.
#[mosaik::stream(
    "examples.orderbook.kill",
    retain = 1,
    producer(online_when = |consumers| consumers.minimum_of(0)),
)]
#[derive(Debug, Clone)]
struct Kill(u32);

/// Kills this process when the demo names it. Returns when the network ends.
pub async fn await_kill(network: &Network) {
    let mut kills = Kill::consumer(network);
    while let Some(Kill(process)) = kills.next().await {
        if process == std::process::id() {
            mosaik_examples::process::crash();
        }
    }
}

/// Runs the demo. The last line printed states whether all quantities are accounted for.
pub async fn run(network: &Network, trades: usize) -> ExitCode {
    let limit = LIMIT + LIMIT_PER_TRADE.mul_f64(trades as f64);
    let errors = match timeout(limit, run_scenario(network, trades)).await {
        Ok(Ok(errors)) => errors,
        Ok(Err(error)) => vec![format!("{error:#}")],
        Err(_) => vec![format!("timed out after {limit:?}")],
    };

    for error in &errors {
        print_line(format_args!("error: {error}"));
    }
    print_line(format_args!("conserved: {}", errors.is_empty()));
    if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the inconsistencies found.
async fn run_scenario(network: &Network, trades: usize) -> anyhow::Result<Vec<String>> {
    let timeline = Timeline(Instant::now());
    let mut auditor = Auditor::watch(network);
    let kills = Kill::producer(network);

    timeline.log(format_args!("{MATCHERS} matchers start, each in its own process."));
    auditor.until(|auditor| auditor.matching().is_some()).await?;
    let first = auditor.matching().context("no matcher is leading")?;
    timeline.log(format_args!("They have discovered each other and elected process {first}."));

    timeline.log(format_args!("{TRADERS} traders place random orders."));
    auditor.until(|auditor| auditor.filled() >= trades).await?;

    let leading = auditor.matching().context("no matcher is leading")?;
    kills.send(Kill(leading)).await?;
    let before = auditor.filled();
    timeline.log(format_args!("After {before} trades, the leading process {leading} is killed."));

    auditor.until(|auditor| auditor.matching() != Some(leading)).await?;
    let next = auditor.matching().context("no matcher is leading")?;
    timeline.log(format_args!("Process {next} takes over and resumes from the replicated state."));

    let resumed = auditor.filled();
    auditor.until(|auditor| auditor.filled() >= resumed + trades).await?;
    auditor.close_market().await?;
    timeline.log(format_args!("After another {trades} trades the market closes."));

    auditor.until(|auditor| auditor.is_settled(TRADERS)).await?;
    let evidence = auditor.evidence();

    let (executed, fills) = (evidence.revision, evidence.fills.len());
    timeline
        .log(format_args!("The engine has executed {executed} instructions and {fills} trades."));
    let Sums { ordered, filled, open, cancelled } = evidence.sums();
    timeline.log(format_args!(
        "Ordered {ordered} = filled {filled} + open {open} + cancelled {cancelled}, according to \
         the traders, the outbox of fills and the book."
    ));
    Ok(evidence.errors())
}

/// Prints events with the time since the start.
struct Timeline(Instant);

impl Timeline {
    fn log(&self, text: fmt::Arguments<'_>) {
        print_line(format_args!("{:5.1} s  {text}", self.0.elapsed().as_secs_f64()));
    }
}

/// Prints a line, ignoring errors so that a closed pipe does not abort the demo.
fn print_line(line: fmt::Arguments<'_>) {
    let _ = writeln!(stdout(), "{line}");
}
