//! `--demo`: runs a market in child processes, kills the leading matcher, and audits the orders.

use std::{
    fmt,
    io::{Write, stdout},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::Context;
use mosaik::{Network, UniqueId, primitives::ShortFmtExt};
use tokio::time::timeout;

use crate::{audit::Sums, auditor::Auditor, market::Market};

const MATCHERS: usize = 3;
const TRADERS: usize = 3;
/// The most instructions per second of each trader.
const RATE: &str = "100";
/// The demo's base timeout, generous enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(90);
/// The additional timeout per awaited trade.
const LIMIT_PER_TRADE: Duration = Duration::from_millis(50);

/// Runs the demo. The last line printed states whether all quantities are accounted for.
pub async fn run(trades: usize) -> ExitCode {
    let errors = run_market(trades).await.unwrap_or_else(|error| vec![format!("{error:#}")]);
    for error in &errors {
        print_line(format_args!("error: {error}"));
    }
    print_line(format_args!("conserved: {}", errors.is_empty()));
    if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the inconsistencies found. The child processes are killed however it ends.
async fn run_market(trades: usize) -> anyhow::Result<Vec<String>> {
    // Use a random name: any node that knows a network's name can join it.
    let name = format!("orderbook-{}", UniqueId::random().short());
    let loopback = "127.0.0.1:0";
    let builder = Network::builder(name.as_str()).offline().bind(loopback.parse()?);
    let network = builder.build().await.context("failed to start the demo's node")?;

    let mut market = Market::new(&network, &["--bind", loopback]);
    let limit = LIMIT + LIMIT_PER_TRADE.mul_f64(trades as f64);
    let result = timeout(limit, run_scenario(&network, &mut market, trades)).await;

    network.shutdown().await;
    market.end().await;
    result.with_context(|| format!("timed out after {limit:?}"))?
}

async fn run_scenario(
    network: &Network,
    market: &mut Market,
    trades: usize,
) -> anyhow::Result<Vec<String>> {
    let timeline = Timeline(Instant::now());
    let mut auditor = Auditor::watch(network);

    (0..MATCHERS).try_for_each(|_| market.start(&["match"]))?;
    timeline.log(format_args!("{MATCHERS} matchers start, each in its own process."));
    auditor.until(|auditor| auditor.matching().is_some()).await?;
    let first = auditor.matching().context("no matcher is leading")?;
    timeline.log(format_args!("They have discovered each other and elected process {first}."));

    (0..TRADERS).try_for_each(|_| market.start(&["trade", "--random", "--rate", RATE]))?;
    timeline.log(format_args!("{TRADERS} traders start and place random orders."));
    auditor.until(|auditor| auditor.filled() >= trades).await?;

    let leading = auditor.matching().context("no matcher is leading")?;
    market.kill(leading).await?;
    let before = auditor.filled();
    timeline.log(format_args!("After {before} trades, the leading process {leading} is killed."));

    auditor.until(|auditor| auditor.matching() != Some(leading)).await?;
    let next = auditor.matching().context("no matcher is leading")?;
    timeline.log(format_args!("Process {next} takes over and resumes from the replicated state."));

    auditor.until(|auditor| auditor.filled() >= before + trades).await?;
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
