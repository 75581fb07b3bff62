//! Runs each attack beside an honest pair's traffic, in separate processes, and measures the pair's
//! throughput and the attacked node's resource use.

use std::{
    fmt,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::Context;

use super::{attacks::Attack, node::Carrier, pair::Pair};
use crate::{scaled, secs};

/// The memory limit of the attacked node in MiB (256 MB).
const MEMORY_MAX_MIB: u64 = 256_000_000 / (1024 * 1024);
/// The part of the undisturbed rate that must be left.
const GOAL: f64 = 0.5;
/// The time that an attack runs before the rate is measured.
const WARM_UP: Duration = Duration::from_millis(300);
/// The maximum delay after an attack until its refusals are counted and published.
const COUNTED_AFTER: Duration = Duration::from_secs(8);
/// The shortest attack of [`withstand`], and the last try on a machine that is very busy.
const SHORTEST: Duration = Duration::from_millis(800);
const LONGEST: Duration = secs(30);

/// The duration of each phase.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    /// The time for which the undisturbed rate is measured before each attack.
    pub quiet: Duration,
    /// The duration of each attack.
    pub attack: Duration,
}

/// The result of one attack.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The attack that was run.
    pub attack: Attack,
    /// The number of attempts.
    pub tries: u64,
    /// The number of times that an attacker was admitted.
    pub entered: u64,
    /// Datums a second of the honest pair, before and during the attack.
    pub rates: [f64; 2],
    /// Cores that the attacked node and the attackers used.
    pub cores: [f64; 2],
    /// The attacked node's resident memory after it, in MiB.
    pub resident_mib: u64,
    /// The most that it had, in MiB.
    pub most_mib: u64,
    /// The refusals that the node has reported since it started.
    pub refused: String,
    /// True if those include the expected refusals.
    pub counted: bool,
}

impl Outcome {
    /// Returns true if the node kept enough of its undisturbed rate.
    #[must_use]
    pub fn is_met(&self) -> bool {
        self.ratio() >= GOAL
    }

    /// Returns true if the node stayed within its memory limit.
    #[must_use]
    pub fn is_small(&self) -> bool {
        self.most_mib < MEMORY_MAX_MIB
    }

    /// Returns true if the attack took place and the node counted the expected refusals.
    #[must_use]
    pub fn was_exercised(&self) -> bool {
        let inside = self.entered > 0 || !self.attack.is_from_within();
        inside && self.tries > 0 && self.counted
    }

    /// The part of the undisturbed rate that was left.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        self.rates[1] / self.rates[0]
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { attack, tries, rates: [quiet, attacked], cores: [node, attackers], .. } = self;
        let ratio = self.ratio();
        let verdict = if self.is_met() { "met" } else { "short" };
        write!(
            f,
            "figure: hostile/{attack} | quiet {quiet:.0}/s | attacked {attacked:.0}/s | ratio \
             {ratio:.2} | goal {GOAL} | {verdict} | tries {tries}, let in {} | cores: node {node:.2}, \
             attackers {attackers:.2} | resident {} MiB, at most {} MiB of {MEMORY_MAX_MIB}",
            self.entered, self.resident_mib, self.most_mib
        )
    }
}

/// One attack on a node that was not attacked before, and what it costs the honest pair.
/// The pair uses `carrier`, unless the attack needs another.
///
/// # Errors
/// When the node or its honest peer ends, stands still or panics, or something that was sent does
/// not come.
pub fn measure(
    program: &Path,
    attack: Attack,
    carrier: Carrier,
    scale: Scale,
) -> anyhow::Result<Outcome> {
    let mut pair = Pair::start(program, attack.carrier().unwrap_or(carrier))?;
    let outcome = run(&mut pair, attack, scale)?;
    pair.end()?;
    Ok(outcome)
}

/// The same, as short as can be: for as long as it takes until the node has refused what it must,
/// however busy the machine is.
///
/// # Errors
/// As those of [`measure`].
pub fn withstand(program: &Path, attack: Attack, carrier: Carrier) -> anyhow::Result<Outcome> {
    let mut pair = Pair::start(program, attack.carrier().unwrap_or(carrier))?;
    let mut lasts = SHORTEST;
    let outcome = loop {
        let scale = Scale { quiet: Duration::from_millis(100), attack: lasts };
        let outcome = run(&mut pair, attack, scale)?;
        lasts *= 3;
        if outcome.was_exercised() || lasts > LONGEST {
            break outcome;
        }
    };
    pair.end()?;
    Ok(outcome)
}

fn run(pair: &mut Pair, attack: Attack, scale: Scale) -> anyhow::Result<Outcome> {
    let span = scale.attack.max(attack.least());
    let quiet = pair.rate(scale.quiet)?;
    let mut attackers = pair.attackers(attack, span)?;
    thread::sleep(WARM_UP.min(span / 4));
    let (before, begun) = ([pair.cpu(), attackers.cpu()], Instant::now());
    let attacked = pair.rate(span.mul_f64(0.6))?;
    let (after, elapsed) = ([pair.cpu(), attackers.cpu()], begun.elapsed().as_secs_f64());
    let said = attackers.line(span + secs(60)).context("the attackers")?;
    let (tries, entered) = said.split_once(' ').context("two numbers")?;
    drop(attackers);
    let ended = Instant::now();
    let mut report = pair.await_progress()?;
    while !report.counts(attack) && ended.elapsed() < scaled(COUNTED_AFTER) {
        thread::sleep(Duration::from_millis(50));
        report = pair.report()?;
    }
    let [resident_mib, most_mib] = pair.memory()?;
    Ok(Outcome {
        attack,
        tries: tries.parse()?,
        entered: entered.parse()?,
        rates: [quiet, attacked],
        cores: [0, 1].map(|at| (after[at] - before[at]).max(0.0) / elapsed),
        resident_mib,
        most_mib,
        counted: report.counts(attack),
        refused: report.refused,
    })
}
