//! Campaigns on the simulated network.
//!
//! `sim --runs 1000 --seed 1`: as many seeds from the first on; `--verbose` shows every one, its
//! plan, and with `--runs 1` what the nodes log; `--twice` runs every one a second time, and says
//! how many went the same way from beginning to end. `sim groups --runs 1000 --seed 1`: the same with
//! one group and its clients; `--fault NAME` puts a deliberate fault into the code, which is to be
//! found (`acknowledges-early`, `reads-unchecked`, `forgets-sessions`, `forgets-grants`).
//! `sim disks`: the same on simulated disks that fail and lose power (`skips-fsync`, `skips-dir-sync`,
//! `acks-before-sync`). It stops at the first seed that finds such a fault.
//! `sim upgrades`: the same while the group's types change node by node (`switches-early`,
//! `drops-new-fields`).
//! `sim rollouts`: a build with other results is rolled out, with `--kills` among crashes
//! (`skips-stop-snapshot`, `answers-unconfirmed`, `skips-comparison`, `overrules-majority`).
//! `sim clocks`: timers, locks, topics and keys under wrong clocks, slow disks and cuts.
//! `sim settings`: rollouts of new keys, tickets, quorums and failure domains, and a move, by seed in turn.
//! `sim pipelines`: two stages and a group, among splits, kills and panics (`resends-after-offline`,
//! `skips-key-order`).
//! `sim deployment`: all features at once, among operators' procedures and faults. With `--runs 1`, a failing
//! seed is shrunk to the events that it needs, and `--only 0,3` runs only the events of these numbers.
//! `sim defaults`: a deployment that sets no option, among restarts with new keys, kills and splits.
//! `sim converge [NODES ..]`: what it costs so many nodes to know each other.
//! `sim crowds`: what 1,000 clients and 1,000 readers cost the writers of a map.

use std::{
    collections::BTreeMap,
    env,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use mosaik::private::DeliberateFault;
use mosaik_campaigns::{
    campaign::{
        Fault, Outcome, Plan,
        clocks::{self, ClockOutcome, ClockPlan},
        command, defaults,
        deployment::{self, DeploymentOutcome, DeploymentPlan},
        groups::{self, CampaignKind},
        pipelines,
        rollouts::{RolloutCampaign, RolloutOutcome},
        run_seeds, settings,
    },
    converge::converge,
    crowds,
};
use mosaik_tests::trace;

fn main() -> Result<ExitCode> {
    if env::args().any(|it| it == "--help" || it == "-h") {
        include_str!("sim.rs")
            .lines()
            .map_while(|it| it.strip_prefix("//!"))
            .for_each(|it| println!("{}", it.trim()));
        return Ok(ExitCode::SUCCESS);
    }
    let mut arguments = env::args().skip(1).peekable();
    if arguments.next_if(|argument| argument == "converge").is_some() {
        let nodes = arguments.map(|count| count.parse().context("a number of nodes"));
        let nodes = nodes.collect::<Result<Vec<_>>>()?;
        let nodes = if nodes.is_empty() { vec![50, 100, 200, 500] } else { nodes };
        nodes.into_iter().try_for_each(converge)?;
        return Ok(ExitCode::SUCCESS);
    }
    if arguments.next_if(|argument| argument == "crowds").is_some() {
        crowds::clients(100)?;
        crowds::readers(1000)?;
        return Ok(ExitCode::SUCCESS);
    }
    let kind = arguments.peek().and_then(|name| CampaignKind::from_str(name, false).ok());
    let of_groups = arguments.next_if(|_| kind.is_some()).is_some();
    let of_rollouts = arguments.next_if(|it| !of_groups && it == "rollouts").is_some();
    let plain = arguments.next_if(|it| {
        !of_groups
            && !of_rollouts
            && ["clocks", "settings", "pipelines", "deployment", "defaults"].contains(&it.as_str())
    });
    let of_pipelines = plain.as_deref() == Some("pipelines");
    let kind = kind.unwrap_or_default();
    let (mut runs, mut seed, mut verbose, mut twice) = (100, 1, false, false);
    let mut deliberate = None;
    let mut has_kills = false;
    let mut only = None;
    while let Some(argument) = arguments.next() {
        let mut value =
            || arguments.next().with_context(|| format!("{argument} needs something after it"));
        let number = |text: String| -> Result<u64> {
            text.parse().with_context(|| format!("{argument} needs a number, not `{text}`"))
        };
        match argument.as_str() {
            "--runs" => runs = number(value()?)?,
            "--seed" => seed = number(value()?)?,
            "--kills" if of_rollouts => has_kills = true,
            "--fault" if of_groups || of_rollouts || of_pipelines => {
                deliberate = Some(value()?.parse()?)
            }
            "--only" if plain.as_deref() == Some("deployment") => {
                let numbers = value()?;
                let numbers = numbers.split_terminator(',').map(|text| number(text.into()));
                only = Some(numbers.collect::<Result<Vec<_>>>()?);
            }
            "--verbose" => verbose = true,
            "--twice" if !of_rollouts && plain.is_none() => twice = true,
            _ => bail!("unknown argument `{argument}`; see --help"),
        }
    }
    match plain.as_deref() {
        Some("clocks") => return Ok(campaign_of_clocks(runs, seed, verbose)),
        Some("deployment") if runs == 1 || only.is_some() => return Ok(one_deployment(seed, only)),
        Some(kind @ ("deployment" | "defaults")) => {
            return Ok(campaign_of_deployments(runs, seed, kind == "deployment"));
        }
        Some("pipelines") => return Ok(campaign_of_pipelines(runs, seed, deliberate)),
        Some(_) => return Ok(campaign_of_settings(runs, seed)),
        None => {}
    }
    if of_rollouts {
        return Ok(campaign_of_rollouts(
            RolloutCampaign { has_kills, deliberate },
            runs,
            seed,
            verbose,
        ));
    }
    let groups = groups::Campaign { kind, deliberate };
    Ok(match (of_groups, twice) {
        (true, true) => repeat(runs, |each| {
            groups.run_seeds(seed, runs, |seed, it| each(seed, (it.digest, it.done)));
        }),
        (true, false) if kind != CampaignKind::Groups && deliberate.is_some() => {
            find_fault(groups, runs, seed)
        }
        (true, false) => campaign_of_groups(groups, runs, seed, verbose),
        (false, true) => {
            repeat(runs, |each| run_seeds(seed, runs, |seed, it| each(seed, (it.digest, it.done))))
        }
        (false, false) => campaign(runs, seed, verbose),
    })
}

/// The result of one seed: the digest of all messages, and the faults with their times.
type Course = (u64, Vec<(Duration, Fault)>);

/// Fails if a seed did not have the same faults twice.
fn repeat(runs: u64, campaign: impl Fn(&mut (dyn FnMut(u64, Course) + Send))) -> ExitCode {
    let [mut once, mut again] = [BTreeMap::new(), BTreeMap::new()];
    for courses in [&mut once, &mut again] {
        campaign(&mut |seed, course| drop(courses.insert(seed, course)));
    }
    let mut equal = 0;
    let mut differ = Vec::new();
    for (seed, (digest, done)) in &once {
        equal += usize::from(*digest == again[seed].0);
        if *done != again[seed].1 {
            differ.push(*seed);
        }
    }
    println!(
        "{runs} seeds, twice: {equal} with the same messages at the same times, {} with the same \
         faults at the same times",
        once.len() - differ.len()
    );
    if differ.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("other faults: {differ:?}");
    ExitCode::FAILURE
}

fn campaign(runs: u64, first: u64, verbose: bool) -> ExitCode {
    trace();
    let begun = Instant::now();
    let mut total = Outcome::default();
    let mut failed = Vec::new();
    run_seeds(first, runs, |seed, outcome| {
        if verbose || runs == 1 {
            println!("seed {seed}: {outcome:?}\n{:#?}", Plan::new(seed));
        }
        if !outcome.findings.is_empty() {
            println!("seed {seed} failed: {}\n    {}", outcome.findings[0], command(seed));
            failed.push(seed);
        }
        total.faults += outcome.faults;
        total.received += outcome.received;
        total.missed += outcome.missed;
        total.elapsed += outcome.elapsed;
        total.healed = total.healed.max(outcome.healed);
    });
    println!(
        "{runs} seeds from {first}: {} failed; {} faults, {} datums received, {} reported as \
         missing, {:?} of virtual time, at most {:?} to heal; {:?}",
        failed.len(),
        total.faults,
        total.received,
        total.missed,
        total.elapsed,
        total.healed,
        begun.elapsed()
    );
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Fails unless one of the seeds finds the deliberate fault.
fn find_fault(campaign: groups::Campaign, runs: u64, first: u64) -> ExitCode {
    for seed in (0..runs).map(|run| first.wrapping_add(run)) {
        if let Some(finding) = campaign.run_seed(seed).findings.first() {
            println!("found by seed {seed}: {finding}\n    {}", campaign.command(seed));
            return ExitCode::SUCCESS;
        }
    }
    println!("not found by {runs} seeds from {first}");
    ExitCode::FAILURE
}

fn campaign_of_groups(
    campaign: groups::Campaign,
    runs: u64,
    first: u64,
    verbose: bool,
) -> ExitCode {
    trace();
    let begun = Instant::now();
    let mut total = groups::Outcome::default();
    let mut failed = Vec::new();
    let (mut faults, mut stopped, mut reformed, mut switched) = (0, 0, 0, 0);
    campaign.run_seeds(first, runs, |seed, outcome| {
        if verbose || runs == 1 {
            println!("seed {seed}: {outcome:#?}\n{}", campaign.describe(seed));
        }
        if !outcome.findings.is_empty() {
            let command = campaign.command(seed);
            println!("seed {seed} failed: {}\n    {command}", outcome.findings[0]);
            failed.push(seed);
        }
        faults += outcome.done.len();
        total.holders += outcome.holders;
        total.disk_failures += outcome.disk_failures;
        total.damage_reports += outcome.damage_reports;
        reformed += usize::from(outcome.reformed);
        switched += usize::from(outcome.switched);
        total.longest_wait = total.longest_wait.max(outcome.longest_wait);
        total.premature += outcome.premature;
        total.answered += outcome.answered;
        total.refused += outcome.refused;
        total.unknown += outcome.unknown;
        total.read += outcome.read;
        total.lost += outcome.lost;
        stopped += usize::from(outcome.stopped);
        total.elapsed += outcome.elapsed;
        total.healed = total.healed.max(outcome.healed);
    });
    println!(
        "{runs} seeds from {first}: {} failed; {} faults, {} commands answered, {} refused, {} \
         neither, {} strong reads, {} lost with a report, {} times somebody led, {} elastic groups \
         lost most of their logs and stopped, {:?} of virtual time, at most {:?} to heal; {:?}",
        failed.len(),
        faults,
        total.answered,
        total.refused,
        total.unknown,
        total.read,
        total.lost,
        total.holders,
        stopped,
        total.elapsed,
        total.healed,
        begun.elapsed()
    );
    if campaign.kind == CampaignKind::Upgrades {
        println!(
            "{switched} groups switched, and the others were rolled back; {} calls were refused with \
             `NotYet`; {reformed} elastic groups were cut, which alone may lose commands; without \
             faults a client waited at most {:?}",
            total.premature, total.longest_wait
        );
    }
    if campaign.kind == CampaignKind::Disks {
        println!(
            "members reported {} failed or hung disks and {} damaged ones; {reformed} elastic groups \
             reformed, which alone may lose commands",
            total.disk_failures, total.damage_reports
        );
    }
    // A deliberate fault is to be found.
    if failed.is_empty() == campaign.deliberate.is_none() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn campaign_of_rollouts(
    campaign: RolloutCampaign,
    runs: u64,
    first: u64,
    verbose: bool,
) -> ExitCode {
    trace();
    let begun = Instant::now();
    let mut total = RolloutOutcome::default();
    let mut failed = 0;
    let mut ranges = 0;
    campaign.run_seeds(first, runs, |seed, outcome| {
        if verbose || runs == 1 || !outcome.findings.is_empty() {
            println!("{}", campaign.describe(seed, &outcome));
        }
        failed += usize::from(!outcome.findings.is_empty());
        ranges += outcome.recomputed.len();
        total.compared += outcome.compared;
        total.changed += outcome.changed;
        total.unknown += outcome.unknown;
        total.loads += outcome.loads;
        total.reopened += outcome.reopened;
        total.elapsed += outcome.elapsed;
    });
    let RolloutOutcome { compared, changed, unknown, loads, reopened, elapsed, .. } = total;
    println!(
        "{runs} seeds from {first}: {failed} failed; {compared} results compared, {changed} changed \
         within {ranges} reported ranges, {unknown} orders without a response, {loads} loads, \
         {reopened} closed groups opened, {elapsed:?} of virtual time; {:?}",
        begun.elapsed()
    );
    // A deliberate fault is to be found.
    if (failed == 0) == campaign.deliberate.is_none() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn campaign_of_clocks(runs: u64, first: u64, verbose: bool) -> ExitCode {
    trace();
    let begun = Instant::now();
    let mut total = ClockOutcome::default();
    let mut failed = 0;
    clocks::run_seeds(first, runs, |seed, outcome| {
        if verbose || runs == 1 || !outcome.findings.is_empty() {
            println!("seed {seed}: {outcome:?}\n    {:?}", ClockPlan::new(seed));
        }
        failed += usize::from(!outcome.findings.is_empty());
        total.payments += outcome.payments;
        total.holders += outcome.holders;
        total.healed = total.healed.max(outcome.healed);
    });
    let ClockOutcome { payments, holders, healed, .. } = total;
    println!(
        "{runs} seeds from {first}: {failed} failed; {payments} payments, {holders} holders of the lock, \
         at most {healed:?} to heal; {:?}",
        begun.elapsed()
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn campaign_of_settings(runs: u64, first: u64) -> ExitCode {
    trace();
    let begun = Instant::now();
    let mut payments = 0;
    let mut failed = 0;
    settings::run_seeds(first, runs, |seed, outcome| {
        outcome.findings.iter().for_each(|finding| println!("seed {seed}: {finding}"));
        failed += usize::from(!outcome.findings.is_empty());
        payments += outcome.payments.len();
    });
    println!(
        "{runs} seeds from {first}: {failed} failed; {payments} payments; {:?}",
        begun.elapsed()
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn campaign_of_pipelines(runs: u64, first: u64, deliberate: Option<DeliberateFault>) -> ExitCode {
    trace();
    let begun = Instant::now();
    let mut receipts = [0; 4];
    let mut failed = 0;
    pipelines::run_seeds(first, runs, deliberate, |seed, outcome| {
        outcome.findings.iter().for_each(|finding| println!("seed {seed}: {finding}"));
        failed += usize::from(!outcome.findings.is_empty());
        receipts = std::array::from_fn(|kind| receipts[kind] + outcome.receipts[kind]);
    });

    let [applied, refused, given_up, unknown] = receipts;
    println!(
        "{runs} seeds from {first}: {failed} failed; {applied} items applied, {refused} refused, \
         {given_up} failed, {unknown} unknown; {:?}",
        begun.elapsed()
    );
    // A deliberate fault is to be found.
    if (failed == 0) == deliberate.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn campaign_of_deployments(runs: u64, first: u64, has_options: bool) -> ExitCode {
    trace();
    let begun = Instant::now();
    let mut payments = 0;
    let mut failed = 0;
    let count = |seed: u64, outcome: DeploymentOutcome| {
        outcome.findings.iter().for_each(|finding| println!("seed {seed}: {finding}"));
        failed += usize::from(!outcome.findings.is_empty());
        payments += outcome.payments;
    };
    if has_options {
        deployment::run_seeds(first, runs, count);
    } else {
        defaults::run_seeds(first, runs, count);
    }

    println!(
        "{runs} seeds from {first}: {failed} failed; {payments} payments; {:?}",
        begun.elapsed()
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the events of a seed that have these numbers, or else all, and then shrinks a failing plan.
fn one_deployment(seed: u64, only: Option<Vec<u64>>) -> ExitCode {
    trace();
    let numbered = Vec::from_iter((0..).zip(DeploymentPlan::new(seed).events));
    let list = |plan: &DeploymentPlan| {
        for (number, event) in numbered.iter().filter(|(_, event)| plan.events.contains(event)) {
            println!("{number:4}  {event:?}");
        }
    };

    let is_chosen = |number: &u64| only.as_ref().is_none_or(|only| only.contains(number));
    let events = numbered.iter().filter(|(number, _)| is_chosen(number)).map(|(_, event)| *event);
    let plan = DeploymentPlan { seed, events: events.collect() };
    list(&plan);

    let outcome = deployment::run_plan(&plan);
    println!("seed {seed}: {outcome:#?}");
    let Some(promise) = outcome.broken_promises().next() else { return ExitCode::SUCCESS };
    if only.is_none() {
        println!("these events suffice to break `{promise}`:");
        list(&deployment::shrink(plan, promise));
    }
    ExitCode::FAILURE
}
