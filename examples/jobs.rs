//! A work queue with worker processes, one of which is killed while it holds a job.
//!
//! `cargo run --example jobs` succeeds if every job ran exactly once, and lists the others if not.

use std::{env, process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use mosaik::{
    Network, clap,
    collections::{TxError, WorkQueue},
    futures::StreamExt,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    time::{sleep, timeout},
};

/// The job queue and the results of finished jobs.
#[mosaik::replicated("jobs.office", member_timeout = Duration::from_secs(2))]
struct Office {
    jobs: WorkQueue<u64>,
    results: Vec<u64>,
}

#[derive(clap::Parser)]
struct Args {
    /// The number of jobs.
    #[arg(long, default_value_t = 100)]
    jobs: u64,
    /// Runs as a worker instead of starting workers.
    #[arg(long, hide = true)]
    work: bool,
    /// Hangs on the first job.
    #[arg(long, hide = true)]
    hang: bool,
}

#[mosaik::main("jobs", offline = true, log = "warn")]
async fn main(network: Network, args: Args) -> anyhow::Result<()> {
    let office = Office::writer(&network);
    office.when().online().await;
    if args.work {
        work(&office, args.hang).await
    } else {
        manage(&network, &office, args.jobs).await
    }
}

async fn work(office: &OfficeWriter, hang: bool) -> anyhow::Result<()> {
    loop {
        let job = office.jobs().take().await?;
        if hang {
            println!("{}", *job);
            std::future::pending::<()>().await;
        }
        sleep(Duration::from_millis(20)).await;

        // Record the result and finish the job atomically. If the job was reassigned in the
        // meantime, the transaction aborts and leaves no result.
        let finished = office.transaction(|tx| {
            tx.require(tx.jobs().done(&job), "the job was reassigned")?;
            tx.results().push_back(*job);
            Ok(())
        });
        match finished.await {
            // Dropping an unfinished job returns it to the queue.
            Ok(()) | Err(TxError::Aborted(_) | TxError::Timeout | TxError::Offline(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

async fn manage(network: &Network, office: &OfficeWriter, jobs: u64) -> anyhow::Result<()> {
    office.jobs().extend(0..jobs).await?;
    println!("queued {jobs} jobs");

    let mut doomed = start(network, &["--hang"])?;
    let lines = doomed.stdout.take().context("stdout is not piped")?;
    let job = BufReader::new(lines)
        .lines()
        .next_line()
        .await?
        .context("the worker exited without taking a job")?;
    println!("one worker holds job {job}");

    let _workers = [start(network, &[])?, start(network, &[])?];
    doomed.kill().await?;
    println!("killed that worker and started two others");

    // Give up after a minute without progress.
    let mut remaining = office.watch(|office| office.jobs.len());
    while let Ok(remaining) = timeout(Duration::from_secs(60), remaining.next()).await {
        if remaining.context("the queue was closed")? == 0 {
            break;
        }
    }

    let mut results: Vec<u64> = office.results().iter().collect();
    results.sort_unstable();
    let lost: Vec<u64> = (0..jobs).filter(|job| results.binary_search(job).is_err()).collect();
    let duplicated: Vec<u64> =
        results.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect();
    ensure!(lost.is_empty() && duplicated.is_empty(), "lost: {lost:?}, duplicated: {duplicated:?}");
    println!("{jobs} jobs done, each once");
    Ok(())
}

/// Starts this program as a worker in the same network.
fn start(network: &Network, arguments: &[&str]) -> anyhow::Result<Child> {
    // `--network` accepts an id as well as a name.
    let id = network.network_id().to_string();
    let mut command = Command::new(env::current_exe()?);
    command.args(["--network", &id, "--work"]).args(arguments);
    Ok(command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?)
}
