//! Kills a node with SIGKILL again and again on one data directory, and checks at each start that
//! every acknowledged command is there.
//!
//! Every second run ends at a random moment, which may fall into the recovery. The others end at one
//! of the named steps around append, fsync, snapshot rename and purge, in turn.

use std::{
    env,
    io::{self, Read},
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use mosaik::{
    Bytes, Network,
    futures::future::try_join_all,
    groups::{ConsensusConfig, GroupKey},
    private::{DISK_STEPS, set_disk_hook},
};
use mosaik_tests::{Process, lone, private_dir, secs};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use rustix::process::{Signal, getpid, kill_process};

/// For each group of the node: the bytes of a command, and the most commands that it gets. The last
/// is soon idle, so that a purge must rewrite it.
const GROUPS: [(usize, u64); 3] = [(128 << 10, u64::MAX), (16, u64::MAX), (16, 8)];
const IN_FLIGHT: u64 = 4;

#[derive(Parser)]
struct CrashArgs {
    /// Number of crashes
    #[arg(long, default_value_t = 500)]
    runs: usize,
    /// Seed of the moments of the crashes
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Runs the node on this directory, until it reaches `--step` for the `--nth` time
    #[arg(long, hide = true)]
    node: Option<PathBuf>,
    #[arg(long, hide = true, default_value = "")]
    step: String,
    #[arg(long, hide = true, default_value_t = 1)]
    nth: u32,
}

#[mosaik::group_state("tests.sequence", quorum = 1, storage = "disk", snapshot_every = 32, consensus = patient())]
#[derive(Clone, Default)]
struct CheckedSequence {
    last: u64,
    /// The number of commands that were out of sequence or changed.
    faults: u64,
}

#[mosaik::group_state]
impl CheckedSequence {
    pub fn next(&mut self, number: u64, filling: Bytes) {
        let is_intact = filling == vec![number as u8; filling.len()];
        self.faults += u64::from(number != self.last + 1 || !is_intact);
        self.last = number;
    }
}

fn patient() -> ConsensusConfig {
    let mut consensus = ConsensusConfig::fast();
    consensus.forward_timeout = secs(60);
    consensus
}

fn main() -> Result<()> {
    let args = CrashArgs::parse();
    if let Some(directory) = args.node {
        return node(&directory, args.step, args.nth);
    }
    let directory = private_dir()?;
    campaign(directory.path(), args.runs, args.seed).with_context(|| {
        format!("verdict: failed; the directory is kept at {}", directory.keep().display())
    })
}

fn campaign(directory: &Path, runs: usize, seed: u64) -> Result<()> {
    let (mut random, mut acknowledged) = (StdRng::seed_from_u64(seed), [0; GROUPS.len()]);
    let start = |step: &str, nth: u32| {
        let mut command = Command::new(env::current_exe()?);
        Process::start(command.arg("--node").arg(directory).args([
            "--step",
            step,
            "--nth",
            &nth.to_string(),
        ]))
    };
    for run in 0..runs {
        let step = (run % 2 == 0).then(|| DISK_STEPS[run / 2 % DISK_STEPS.len()]);
        let is_rare = step.is_some_and(|step| step.ends_with("purge") || step.ends_with("rename"));
        let mut node =
            start(step.unwrap_or_default(), random.random_range(1..if is_rare { 3 } else { 60 }))?;
        if step.is_none() {
            thread::sleep(Duration::from_millis(random.random_range(0..500)));
            node.kill();
        }
        let status = node.end_within(secs(60))?.context("the node did not reach its step")?;
        ensure!(status.signal() == Some(Signal::KILL.as_raw()), "the node ended with {status}");
        while let Some(line) = node.line_within(secs(10)) {
            check(&line, &mut acknowledged)?;
        }
        println!(
            "run {}: killed {}, acknowledged {acknowledged:?}",
            run + 1,
            step.unwrap_or("at random")
        );
    }
    let node = start("", 1)?;
    for _ in GROUPS {
        check(&node.line_within(secs(60)).context("the node did not open")?, &mut acknowledged)?;
    }
    println!(
        "verdict: {runs} crashes, {} commands acknowledged, none lost",
        acknowledged.iter().sum::<u64>()
    );
    Ok(())
}

/// Checks a line of the node: the last command of a group, at its start or after a write.
fn check(line: &str, acknowledged: &mut [u64]) -> Result<()> {
    let numbers = line.split(' ').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let [group, last, faults] = numbers[..] else { bail!("unexpected line `{line}`") };
    let known = std::mem::replace(&mut acknowledged[group as usize], last);
    ensure!(last >= known, "group {group} has {last} commands, but {known} were acknowledged");
    ensure!(faults == 0, "group {group} has commands that are missing, repeated or changed");
    Ok(())
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn node(directory: &Path, step: String, nth: u32) -> Result<()> {
    // The input ends with the parent.
    thread::spawn(|| std::process::exit(io::stdin().read(&mut [0]).map_or(1, |_| 0)));
    let left = AtomicU32::new(nth);
    set_disk_hook(move |reached, _| {
        if reached == step && left.fetch_sub(1, Ordering::Relaxed) == 1 {
            kill_process(getpid(), Signal::KILL)?;
        }
        Ok(())
    });
    let network = lone("crash").data_dir(directory).build().await?;
    let groups = try_join_all((0..GROUPS.len()).map(|group| open(&network, group))).await?;
    try_join_all(groups.iter().enumerate().map(|(group, sequence)| write(sequence, group))).await?;
    Ok(())
}

async fn open(network: &Network, group: usize) -> Result<CheckedSequenceHandle> {
    let sequence =
        CheckedSequence::join(network, GroupKey::from_secret(group.to_string().as_str()));
    let online = tokio::time::timeout(secs(30), sequence.when().online()).await;
    online.with_context(|| format!("group {group} is offline: {:?}", sequence.storage_error()))?;
    report(&sequence, group);
    Ok(sequence)
}

async fn write(sequence: &CheckedSequenceHandle, group: usize) -> Result<()> {
    let (bytes, most) = GROUPS[group];
    for last in (sequence.read(|state| state.last)..most).step_by(IN_FLIGHT as usize) {
        let command = |number: u64| sequence.next(number, vec![number as u8; bytes].into());
        try_join_all((last + 1..=last + IN_FLIGHT).map(command)).await?;
        report(sequence, group);
    }
    Ok(())
}

fn report(sequence: &CheckedSequenceHandle, group: usize) {
    sequence.read(|state| println!("{group} {} {}", state.last, state.faults));
}
