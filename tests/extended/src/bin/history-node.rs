//! A member of a large state on disk, or a client of it, for `tests/memory.sh`.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use anyhow::ensure;
use mosaik::{Network, groups::ClientOf, imbl::OrdMap};
use tokio::time::{Instant, sleep};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROW_BYTES: u64 = 1000;
const BATCH_ROWS: u64 = 100;
/// The time for which a client repeats one write.
const WRITE_LIMIT: Duration = Duration::from_secs(300);
/// The pause between two payments.
const PAUSE: Duration = Duration::from_millis(10);

/// Stands for a change of the program.
static IS_FIXED: AtomicBool = AtomicBool::new(false);

#[mosaik::group_state("history", quorum = 3, storage = "disk")]
#[derive(Clone, Default)]
struct History {
    rows: OrdMap<u64, String>,
    /// The fee of each payment.
    payments: OrdMap<u64, u8>,
}

/// The commands may be repeated.
#[mosaik::group_state]
impl History {
    pub fn append(&mut self, rows: Vec<(u64, String)>) {
        self.rows.extend(rows);
    }

    pub fn pay(&mut self, number: u64) {
        self.payments.entry(number).or_insert(if IS_FIXED.load(Relaxed) { 2 } else { 1 });
    }

    pub fn rows(&self) -> usize {
        self.rows.len()
    }

    pub fn payments_until(&self, last: u64) -> usize {
        self.payments.range(..=last).count()
    }
}

#[derive(clap::Parser)]
struct HistoryNodeArgs {
    /// Runs a member whose payments have another fee.
    #[arg(long)]
    fixed: bool,
    /// Writes this many megabytes of rows, and ends.
    #[arg(long)]
    fill: Option<u64>,
    /// Makes payments, and prints the number and the milliseconds of each that is acknowledged.
    #[arg(long)]
    pay: bool,
}

#[mosaik::main("memory", offline = true)]
async fn main(network: Network, args: HistoryNodeArgs) -> anyhow::Result<()> {
    IS_FIXED.store(args.fixed, Relaxed);
    match args.fill {
        Some(megabytes) => fill(&network.client::<History>(), megabytes).await,
        None if args.pay => pay(&network.client::<History>()).await,
        None => {
            let _member = network.join::<History>();
            std::future::pending().await
        }
    }
}

async fn fill(history: &ClientOf<History>, megabytes: u64) -> anyhow::Result<()> {
    let row = |key: u64| (key, format!("{key:08}{}", "x".repeat(ROW_BYTES as usize - 8)));
    for first in (0..megabytes * 1_000_000 / ROW_BYTES).step_by(BATCH_ROWS as usize) {
        let rows = || (first..first + BATCH_ROWS).map(row).collect();
        until_acknowledged(|| history.append(rows())).await?;
    }
    Ok(())
}

async fn pay(history: &ClientOf<History>) -> anyhow::Result<()> {
    for number in 1..u64::MAX {
        let time = until_acknowledged(|| history.pay(number)).await?;
        println!("{number} {}", time.as_millis());
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Repeats a write until it succeeds, and returns the time that this has taken.
async fn until_acknowledged<E: std::fmt::Display, F: IntoFuture<Output = Result<(), E>>>(
    write: impl Fn() -> F,
) -> anyhow::Result<Duration> {
    let started = Instant::now();
    while let Err(error) = write().await {
        ensure!(started.elapsed() < WRITE_LIMIT, "a write keeps failing: {error}");
        sleep(PAUSE).await;
    }
    Ok(started.elapsed())
}
