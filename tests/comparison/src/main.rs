//! Measures mosaik and other systems on loopback, with one shape of client, and prints one table.
//!
//! All clients are in this process, on a runtime with two workers. So are the other ends of streams and
//! calls. Brokers and the members of replicated stores have a process each.

mod etcd;
mod grpc;
mod load;
mod mosaik;
mod nats;
mod redis;
mod server;
mod workload;
mod zenoh;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use clap::Parser;
use futures::{FutureExt, future::BoxFuture};

use crate::workload::{Case, Samples, WORKLOADS};

/// Measures a case. Returns `None` if the system has no such feature.
type Measure = for<'a> fn(&'a Case) -> BoxFuture<'a, Result<Option<Samples>>>;

const SYSTEMS: [(&str, Measure); 7] = [
    ("mosaik", |case| mosaik::measure(case).boxed()),
    ("NATS", |case| nats::measure(case).boxed()),
    ("Zenoh TCP", |case| zenoh::measure(case, "tcp").boxed()),
    ("Zenoh QUIC", |case| zenoh::measure(case, "quic").boxed()),
    ("gRPC", |case| grpc::measure(case).boxed()),
    ("etcd", |case| etcd::measure(case).boxed()),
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
    /// The folder under which servers keep their data. It must be on the disk to be measured.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Runs as one member of mosaik's map.
    #[arg(long, hide = true)]
    member: Option<mosaik::Member>,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let args = Args::parse();
    // In a task, so that the workers offer the load and not this thread.
    let work = match args.member {
        Some(member) => tokio::spawn(member.run()),
        None => tokio::spawn(print_table(args)),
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
    let systems = Vec::from_iter(SYSTEMS.iter().filter(|it| is_chosen(it.0, &args.system)));
    let rows = Vec::from_iter(WORKLOADS.iter().filter(|it| is_chosen(&it.to_string(), &args.rows)));
    anyhow::ensure!(!systems.is_empty() && !rows.is_empty(), "no system or no row has such a name");
    println!("| |{}", String::from_iter(systems.iter().map(|it| format!(" {} |", it.0))));
    println!("|{}", "---|".repeat(systems.len() + 1));
    for &workload in rows {
        let mut row = format!("| {workload} |");
        for (system, measure) in &systems {
            let dir = tempfile::tempdir_in(&args.dir)?;
            let span = Duration::from_secs(args.seconds);
            let case = Case { workload, span, dir: dir.path().canonicalize()? };
            let samples = measure(&case).await.with_context(|| format!("{system}: {workload}"))?;
            row += &samples.map_or(" |".into(), |it| format!(" {} |", workload.format(it)));
        }
        println!("{row}");
    }
    Ok(())
}
