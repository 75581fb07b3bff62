//! Measures mosaik and other systems on loopback, with one shape of client, and prints one table.
//!
//! Each cell has a process with all its clients, on a runtime with two workers. The other ends of streams
//! and calls are there too. Brokers and the members of replicated stores have a process each.

mod etcd;
mod grpc;
mod hiqlite;
mod link;
mod load;
mod mosaik;
mod nats;
mod redis;
mod server;
mod workload;
mod zenoh;

use std::{env, path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use futures::{FutureExt, future::BoxFuture};
use tokio::process::Command;

use crate::{
    server::Member,
    workload::{Case, Samples, WORKLOADS, Workload},
};

/// Measures a case. Returns `None` if the system has no such feature.
type Measure = for<'a> fn(&'a Case) -> BoxFuture<'a, Result<Option<Samples>>>;

const SYSTEMS: [(&str, Measure); 8] = [
    ("mosaik", |case| mosaik::measure(case).boxed()),
    ("NATS", |case| nats::measure(case).boxed()),
    ("Zenoh TCP", |case| zenoh::measure(case, "tcp").boxed()),
    ("Zenoh QUIC", |case| zenoh::measure(case, "quic").boxed()),
    ("gRPC", |case| grpc::measure(case).boxed()),
    ("etcd", |case| etcd::measure(case).boxed()),
    ("hiqlite", |case| hiqlite::measure(case).boxed()),
    ("Redis", |case| redis::measure(case).boxed()),
];

#[derive(Parser)]
struct Args {
    /// Measures only the rows whose name contains one of these.
    rows: Vec<String>,
    /// Measures only the systems whose name contains this. May be repeated.
    #[arg(long)]
    system: Vec<String>,
    /// The seconds of one run. A case has a warm-up and five runs.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=60))]
    seconds: u64,
    /// The seconds of the only run for p99 and p99.9. With fewer, no snapshot may fall into it.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=600))]
    latency_seconds: u64,
    /// The folder under which servers keep their data. It must be on the disk to be measured.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Measures one cell, by the numbers of its row and its system.
    #[arg(long, hide = true, num_args = 2)]
    cell: Vec<usize>,
    /// Runs as one member of mosaik or hiqlite.
    #[arg(long, hide = true)]
    member: Option<Member>,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let args = Args::parse();
    // hiqlite brings a second provider, and rustls does not choose between two.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // In a task, so that the workers offer the load and not this thread.
    let work = match (args.member.clone(), &args.cell[..]) {
        (Some(member), _) if member.role == "hiqlite" => tokio::spawn(hiqlite::run(member)),
        (Some(member), _) => tokio::spawn(mosaik::run(member)),
        (None, &[row, system]) => tokio::spawn(print_cell(args, WORKLOADS[row], SYSTEMS[system].1)),
        (None, _) => tokio::spawn(print_table(args)),
    };
    tokio::select! {
        result = work => result?,
        // Returning drops the task, which stops the servers and removes their data.
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
    }
}

async fn print_table(args: Args) -> Result<()> {
    let is_chosen = |name: &str, parts: &[String]| {
        parts.is_empty() || parts.iter().any(|part| name.contains(part))
    };
    let systems = (0..SYSTEMS.len()).filter(|at| is_chosen(SYSTEMS[*at].0, &args.system));
    let rows = (0..WORKLOADS.len()).filter(|at| is_chosen(&WORKLOADS[*at].to_string(), &args.rows));
    let (systems, rows) = (Vec::from_iter(systems), Vec::from_iter(rows));
    ensure!(!systems.is_empty() && !rows.is_empty(), "no system or no row has such a name");
    println!("| |{}", String::from_iter(systems.iter().map(|at| format!(" {} |", SYSTEMS[*at].0))));
    println!("|{}", "---|".repeat(systems.len() + 1));
    for row in rows {
        let mut line = format!("| {} |", WORKLOADS[row]);
        for &system in &systems {
            let cell = run_cell(row, system).await;
            line += &cell.with_context(|| format!("{}: {}", SYSTEMS[system].0, WORKLOADS[row]))?;
        }
        println!("{line}");
    }
    Ok(())
}

/// Runs a cell in a new process, so that it can have its own network, and no task outlives it.
async fn run_cell(row: usize, system: usize) -> Result<String> {
    let mut command = Command::new("unshare");
    if let Workload::OverLink(_) = WORKLOADS[row] {
        command.args(["--map-root-user", "--net"]);
    }
    command.arg(env::current_exe()?).args(["--cell", &row.to_string(), &system.to_string()]);
    let process = command.args(env::args_os().skip(1)).stdout(Stdio::piped()).spawn()?;
    let output = process.wait_with_output().await?;
    ensure!(output.status.success(), output.status);
    Ok(String::from_utf8(output.stdout)?)
}

async fn print_cell(args: Args, row: Workload, measure: Measure) -> Result<()> {
    let (workload, seconds) = match row {
        Workload::OverLink(workload) => {
            link::delay_loopback().map(|()| (*workload, args.seconds))?
        }
        Workload::Latency => (row, args.latency_seconds),
        _ => (row, args.seconds),
    };
    let (dir, span) = (tempfile::tempdir_in(&args.dir)?, Duration::from_secs(seconds));
    let samples = measure(&Case { workload, span, dir: dir.path().canonicalize()? }).await?;
    if let (Workload::OverLink(_), Some(rates)) = (row, &samples) {
        eprintln!("the link's round trip was {:.2?}", link::median_round_trip()?);
        // A write goes to the leader, and from there to a follower.
        let trips = if let Workload::Writes { .. } = workload { 2.0 } else { 1.0 };
        let limit = 1.0 / (trips * link::ROUND_TRIP.as_secs_f64());
        ensure!(rates.iter().all(|rate| *rate < limit), "too fast for the link: {rates:?}");
    }
    print!("{}", samples.map_or(" |".into(), |it| format!(" {} |", workload.format(it))));
    Ok(())
}
