//! Measures mosaik and other systems on loopback, with one shape of client, and prints one table.
//!
//! Each cell has a process with all its clients, on a runtime with two workers. The consumer of a stream
//! and the handler of calls have another such process. Brokers and the members of replicated stores have
//! a process each.
//!
//! Beside a rate stands the CPU time of one operation, in all those processes and without the warm-up.
//! Over the 1 ms link, it includes the two threads that delay the packets.
//!
//! A cell is empty if the system has no such feature, fails or hangs. Errors go to stderr, and only those
//! of mosaik make the exit status non-zero.

mod etcd;
mod grpc;
mod hiqlite;
mod iroh;
mod link;
mod load;
mod mosaik;
mod nats;
mod redis;
mod server;
mod usage;
mod workload;
mod zenoh;

use std::{env, path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use futures::{FutureExt, future::BoxFuture};
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    time::timeout,
};

use crate::{
    server::Member,
    workload::{Case, Samples, WORKLOADS, Workload},
};

/// Measures a case. Returns `None` if the system has no such feature.
type Measure = for<'a> fn(&'a Case) -> BoxFuture<'a, Result<Option<Samples>>>;

/// The time that a cell may take beyond its runs, before it is killed.
const CELL_TIMEOUT: Duration = Duration::from_secs(300);

const SYSTEMS: [(&str, Measure); 12] = [
    ("mosaik", |case| mosaik::measure(case).boxed()),
    ("mosaik TCP", |case| mosaik::measure(case).boxed()),
    ("iroh", |case| iroh::measure(case).boxed()),
    ("NATS", |case| nats::measure(case, false).boxed()),
    ("NATS TLS", |case| nats::measure(case, true).boxed()),
    ("Zenoh TCP", |case| zenoh::measure(case, "tcp").boxed()),
    ("Zenoh QUIC", |case| zenoh::measure(case, "quic").boxed()),
    ("gRPC", |case| grpc::measure(case).boxed()),
    ("etcd", |case| etcd::measure::<false>(case).boxed()),
    ("etcd TLS", |case| etcd::measure::<true>(case).boxed()),
    ("hiqlite", |case| hiqlite::measure(case).boxed()),
    ("Redis", |case| redis::measure(case).boxed()),
];

#[derive(Parser)]
struct Args {
    /// Measures only the rows with these names. If no row has a name, all rows that contain it.
    rows: Vec<String>,
    /// Measures only the system with this name. If none has it, all that contain it. May be repeated.
    #[arg(long)]
    system: Vec<String>,
    /// Also shows the context switches of one operation.
    #[arg(long)]
    switches: bool,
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
    /// Runs as a child process of a cell.
    #[arg(long, hide = true)]
    member: Option<Member>,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let args = Args::parse();
    // hiqlite brings a second provider, and rustls does not choose between two.
    let provider = ::mosaik::iroh::tls::default_provider();
    let _ = std::sync::Arc::unwrap_or_clone(provider).install_default();
    let mut terminate = signal(SignalKind::terminate())?;

    // In a task, so that the workers offer the load and not this thread.
    let work = match (args.member.clone(), &args.cell[..]) {
        (Some(member), _) => tokio::spawn(run_member(member)),
        (None, &[row, system]) => tokio::spawn(print_cell(args, WORKLOADS[row], SYSTEMS[system].1)),
        (None, _) => tokio::spawn(print_table(args)),
    };

    // Returning drops the task, which stops the servers and removes their data.
    tokio::select! {
        result = work => result?,
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
    }
}

async fn run_member(member: Member) -> Result<()> {
    match member.system.as_str() {
        "mosaik" => mosaik::run(member).await,
        "iroh" => iroh::run(member).await,
        "nats" => nats::run(member, false).await,
        "nats-tls" => nats::run(member, true).await,
        "zenoh-tcp" => zenoh::run(member, "tcp").await,
        "zenoh-quic" => zenoh::run(member, "quic").await,
        "grpc" => grpc::run(member).await,
        "hiqlite" => hiqlite::run(member).await,
        other => bail!("no system is named {other}"),
    }
}

async fn print_table(args: Args) -> Result<()> {
    let systems = choose(&SYSTEMS.map(|(name, _)| name.to_owned()), &args.system);
    let rows = choose(&WORKLOADS.map(|workload| workload.to_string()), &args.rows);
    ensure!(!systems.is_empty() && !rows.is_empty(), "no system or no row has such a name");

    println!("| |{}", String::from_iter(systems.iter().map(|at| format!(" {} |", SYSTEMS[*at].0))));
    println!("|{}", "---|".repeat(systems.len() + 1));

    let mut has_mosaik_failed = false;
    for row in rows {
        let mut line = format!("| {} |", WORKLOADS[row]);
        for &system in &systems {
            match run_cell(&args, row, system).await {
                Ok(cell) => line += &cell,
                Err(error) => {
                    let (name, _) = SYSTEMS[system];
                    eprintln!("{name} has failed in \"{}\": {error:#}", WORKLOADS[row]);
                    has_mosaik_failed |= name.starts_with("mosaik");
                }
            }
            line += " |";
        }
        println!("{line}");
    }

    ensure!(!has_mosaik_failed, "a cell of mosaik has failed");
    Ok(())
}

/// Returns the indices of the names that match a pattern, or all if there is no pattern. A pattern that is
/// a whole name matches no other.
fn choose(names: &[String], patterns: &[String]) -> Vec<usize> {
    let matches = |name: &String, pattern: &String| {
        if names.contains(pattern) { name == pattern } else { name.contains(pattern) }
    };
    let is_chosen =
        |name| patterns.is_empty() || patterns.iter().any(|pattern| matches(name, pattern));
    (0..names.len()).filter(|at| is_chosen(&names[*at])).collect()
}

/// A cell's process and its servers, which all get SIGKILL when this is dropped.
struct ProcessGroup(u32);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // SAFETY: it takes only numbers. It fails if all have ended already.
        unsafe { libc::killpg(self.0 as libc::pid_t, libc::SIGKILL) };
    }
}

/// Runs a cell in a new process, so that it can have its own network, and no task outlives it.
async fn run_cell(args: &Args, row: usize, system: usize) -> Result<String> {
    // A cell that is killed cannot remove its data.
    let dir = tempfile::tempdir_in(&args.dir)?;

    let mut command = Command::new("unshare");
    if let Workload::OverLink(_) = WORKLOADS[row] {
        command.args(["--map-root-user", "--net"]);
    }
    command.arg(env::current_exe()?).args(["--cell", &row.to_string(), &system.to_string()]);
    command.arg("--dir").arg(dir.path()).args(args.switches.then_some("--switches"));
    command.args(["--seconds", &args.seconds.to_string()]);
    command.args(["--latency-seconds", &args.latency_seconds.to_string()]);

    if SYSTEMS[system].0 == "mosaik TCP" {
        command.env(mosaik::TCP_LANES, "true");
    }

    let process = command.process_group(0).stdout(Stdio::piped()).spawn()?;
    let _group = ProcessGroup(process.id().context("no process")?);

    let runs = args.latency_seconds.max((load::RUNS as u64 + 1) * args.seconds);
    let limit = CELL_TIMEOUT + Duration::from_secs(runs);
    let output = timeout(limit, process.wait_with_output()).await;
    let output = output.with_context(|| format!("killed after {limit:?}"))??;
    ensure!(output.status.success(), output.status);
    Ok(String::from_utf8(output.stdout)?)
}

async fn print_cell(args: Args, row: Workload, measure: Measure) -> Result<()> {
    let (workload, seconds) = match row {
        Workload::OverLink(workload) => {
            link::delay_loopback().map(|()| (*workload, args.seconds))?
        }
        Workload::Latency | Workload::LatencyWithSnapshot => (row, args.latency_seconds),
        _ => (row, args.seconds),
    };
    let (dir, span) = (tempfile::tempdir_in(&args.dir)?, Duration::from_secs(seconds));
    let samples = measure(&Case { workload, span, dir: dir.path().canonicalize()? }).await?;
    let Some(samples) = samples else { return Ok(()) };

    if let (Workload::OverLink(_), Samples::Rates { rates, .. }) = (row, &samples) {
        eprintln!("the link's round trip was {:.2?}", link::median_round_trip()?);
        // A write goes to the leader, and from there to a follower.
        let trips = if let Workload::Writes { .. } = workload { 2.0 } else { 1.0 };
        let limit = 1.0 / (trips * link::ROUND_TRIP.as_secs_f64());
        ensure!(rates.iter().all(|rate| *rate < limit), "too fast for the link: {rates:?}");
    }

    print!(" {}", samples.format(args.switches));
    Ok(())
}
