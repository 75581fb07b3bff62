//! A campaign: runs seeds, records their results, and prints a line for each and the verdict.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write,
    ops::RangeInclusive,
    process::{Command, ExitCode},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, stream};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

use super::{
    history::RunHistory,
    isolation,
    model::WorkloadKind,
    namespaces::{self, OWN_PROGRAM, await_verdict, launch},
    options::{FaultOptions, name},
    protocol::{FaultRunSpec, HarnessRole, RunWorkload},
    rollout::RolloutTimes,
    verdict::{FaultRunVerdict, ReplayCounts},
};
use crate::netns;

const NO_NAMESPACES: u8 = 77;
const INTERRUPTED: u8 = 130;

#[tokio::main(flavor = "current_thread")]
pub async fn execute(options: &FaultOptions) -> Result<ExitCode> {
    if let Some(path) = &options.check {
        let verdict = RunHistory::load(path)?.evaluate();
        println!("verdict: {verdict}");
        return Ok(u8::from(!verdict.has_passed()).into());
    }
    options.validate()?;
    if (!options.is_rollout() || options.rollout.has_partitions())
        && let Some(reason) = namespaces::refusal()
    {
        let needs = "the fault harness needs user and network namespaces, util-linux and iproute2";
        ensure!(!netns::is_required(), "{needs}: {reason}");
        eprintln!("nothing was run, because {needs}: {reason}");
        return Ok(NO_NAMESPACES.into());
    }
    let dir = &options.dir;
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    // Dropping the campaign ends its runs and removes their directories.
    tokio::select! {
        status = campaign(options) => return status,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    eprintln!("interrupted; the same command with `--resume` continues");
    Ok(INTERRUPTED.into())
}

async fn campaign(options: &FaultOptions) -> Result<ExitCode> {
    let last = options.seed.checked_add(options.runs.get() - 1).context("the seed is too large")?;
    let seeds = options.replay.map_or(options.seed..=last, |seed| seed..=seed);
    let first = *seeds.start();
    let mut verdicts = earlier_results(options, &seeds)?;
    if !options.is_rollout() {
        let proof = prove_isolation(options).await;
        proof.context("cannot prove that all traffic passes the forwarder")?;
        eprintln!("isolation: stopping the forwarder stops all traffic between members");
    }
    verdicts.values().for_each(|verdict| print_run(options, first, verdict));

    let finished: Vec<u64> = verdicts.keys().copied().collect();
    let mut runs = stream::iter(seeds.filter(|seed| finished.binary_search(seed).is_err()))
        .map(|seed| run(options, seed))
        .buffer_unordered(options.jobs.get());
    while !(options.inject.is_some() && verdicts.values().any(FaultRunVerdict::is_violation))
        && let Some(verdict) = runs.next().await.transpose()?
    {
        if options.replay.is_none() {
            let mut file =
                File::options().create(true).append(true).open(options.results_path())?;
            file.write_all((serde_json::to_string(&verdict)? + "\n").as_bytes())?;
        }
        print_run(options, first, &verdict);
        verdicts.insert(verdict.seed, verdict);
    }
    print_recoveries(&verdicts);
    print_rollouts(options, &verdicts);
    Ok(print_verdict(options, first, &verdicts))
}

/// Returns the results that a resumed campaign keeps. A new campaign discards the earlier ones.
fn earlier_results(
    options: &FaultOptions,
    seeds: &RangeInclusive<u64>,
) -> Result<BTreeMap<u64, FaultRunVerdict>> {
    let path = options.results_path();
    if options.replay.is_some() || !path.exists() {
        return Ok(BTreeMap::new());
    }
    if !options.resume {
        fs::remove_file(path)?;
        return Ok(BTreeMap::new());
    }
    let text = fs::read_to_string(path)?;
    // The seed of an incomplete line runs again.
    let all = text.lines().filter_map(|line| serde_json::from_str::<FaultRunVerdict>(line).ok());
    Ok(all.filter(|it| seeds.contains(&it.seed)).map(|it| (it.seed, it)).collect())
}

async fn prove_isolation(options: &FaultOptions) -> Result<()> {
    let dir = TempDir::with_prefix_in("isolation-", &options.dir)?;
    let workload = RunWorkload::Strict(WorkloadKind::Counter);
    let spec = FaultRunSpec { workload, inject: None, ..options.spec(0, dir.path()) };
    let verdict = launch(&HarnessRole::Proof(spec.clone()), isolation::NODES, spec.limit()).await?;
    ensure!(verdict.has_passed(), "{}; see {}", verdict.undecided.join("; "), dir.keep().display());
    Ok(())
}

async fn run(options: &FaultOptions, seed: u64) -> Result<FaultRunVerdict> {
    let begun = Instant::now();
    let dir = TempDir::with_prefix_in(format!("seed-{seed}-"), &options.dir)?;
    let verdict = if let Some(plan) = options.rollout_plan(seed, dir.path()) {
        let (limit, has_faults, role) = (plan.limit(), plan.has_faults, HarnessRole::Rollout(plan));
        match has_faults && options.rollout.has_partitions() {
            true => launch(&role, 0, limit).await,
            false => await_verdict(Command::new(OWN_PROGRAM), &role, limit).await,
        }
    } else {
        let spec = options.spec(seed, dir.path());
        launch(&HarnessRole::Run(spec.clone()), spec.plan().nodes, spec.limit()).await
    };
    let verdict = verdict.unwrap_or_else(|error| FaultRunVerdict::undecided(&error));
    let seconds = begun.elapsed().as_secs_f64();
    let kept = (!verdict.has_passed() || options.replay.is_some()).then(|| dir.keep());
    Ok(FaultRunVerdict { seed, seconds, kept, ..verdict })
}

fn print_run(options: &FaultOptions, first: u64, verdict: &FaultRunVerdict) {
    let FaultRunVerdict { seed, seconds, .. } = *verdict;
    let spec = options.spec(seed, &options.dir);
    let number = seed - first + 1;
    let plan = match (options.rollout_plan(seed, &options.dir), spec.workload) {
        (Some(plan), _) => plan.to_string(),
        (_, RunWorkload::Strict(workload)) => format!("{}, {}", name(workload), spec.plan()),
        (_, RunWorkload::Elastic(elastic)) => format!("{}, {}", name(elastic.object), spec.plan()),
    };
    let kept = verdict.kept.as_ref().map_or_else(String::new, |dir| {
        format!(" | kept in {} | again: {}", dir.display(), options.replay_arguments(seed))
    });
    println!("run {number}: seed {seed}, {plan} | {seconds:.1} s, {verdict}{kept}");
}

/// Prints the counts and the times of elastic runs.
fn print_recoveries(verdicts: &BTreeMap<u64, FaultRunVerdict>) {
    let sum = |a: ReplayCounts, b: ReplayCounts| ReplayCounts {
        reformings: a.reformings + b.reformings,
        changed: a.changed + b.changed,
    };
    let Some(replays) = verdicts.values().filter_map(|it| it.replays).reduce(sum) else { return };
    println!("in all: {replays}");
    let times = || verdicts.values().map(|it| &it.times);
    print_times("from a fault to the next write", times().flat_map(|it| &it.served_us));
    print_times("from healing to one group", times().flat_map(|it| &it.healed_us));
}

/// Prints the longest times of rollouts, with and without disturbances.
fn print_rollouts(options: &FaultOptions, verdicts: &BTreeMap<u64, FaultRunVerdict>) {
    for (is_disturbed, kind) in [(false, "without"), (true, "with")] {
        let is_counted = |seed| {
            let plan = options.rollout_plan(seed, &options.dir);
            plan.is_some_and(|it| (it.is_busy || it.has_faults || it.has_outage()) == is_disturbed)
        };
        let runs = verdicts.values().filter(|it| is_counted(it.seed));
        let times = Vec::from_iter(runs.filter_map(|it| it.rollout));
        if let Some(longest) = times.iter().copied().reduce(RolloutTimes::max) {
            println!("{} runs {kind} busy cores, faults or an outage: {longest}", times.len());
        }
    }
}

fn print_times<'a>(what: &str, times_us: impl Iterator<Item = &'a u64>) {
    let mut seconds = Vec::from_iter(times_us.map(|us| *us as f64 / 1e6));
    seconds.sort_by(f64::total_cmp);
    if let (Some(least), Some(most)) = (seconds.first(), seconds.last()) {
        let (count, median) = (seconds.len(), seconds[seconds.len() / 2]);
        println!("{what}: median {median:.2} s, {least:.2} to {most:.2} s, of {count}");
    }
}

fn print_verdict(
    options: &FaultOptions,
    first: u64,
    verdicts: &BTreeMap<u64, FaultRunVerdict>,
) -> ExitCode {
    let failed: Vec<_> =
        verdicts.values().filter(|it| !it.has_passed()).map(|it| it.seed).collect();
    let violations = verdicts.values().filter(|it| it.is_violation()).count();
    let operations: usize = verdicts.values().map(|it| it.operations).sum();
    let found = verdicts.values().find(|it| it.is_violation());
    let detail = match (options.inject.map(name), found) {
        (Some(bug), Some(it)) => {
            format!(" | {bug} found by run {}, seed {}", it.seed - first + 1, it.seed)
        }
        (Some(bug), None) => format!(" | {bug} not found"),
        (None, _) if failed.is_empty() => String::new(),
        (None, _) => format!(" | seeds {failed:?}"),
    };
    println!(
        "verdict: {} | {} runs from seed {first}, {}, {operations} operations | \
         {violations} with a violation, {} undecided{detail}",
        if failed.is_empty() { "PASS" } else { "FAIL" },
        verdicts.len(),
        if options.is_rollout() { "rollout".into() } else { name(options.storage()) },
        failed.len() - violations,
    );
    u8::from(!failed.is_empty()).into()
}
