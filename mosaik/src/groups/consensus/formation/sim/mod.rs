//! Formations, autopilots, replicas and a Raft in miniature on a network that loses, delays, reorders
//! and splits: seeded, without sockets or clocks.
//!
//! `MOSAIK_RUNS` and `MOSAIK_SEED` choose how many seeds are run, and the first.

mod check;
mod clients;
mod faults;
mod handover;
mod hosts;
mod links;
mod members;
mod oracle;
mod plan;
mod raft;
mod succession;
mod world;

use std::collections::BTreeMap;

use self::{plan::Plan, world::World};
use crate::test_hooks::faults::Fault;

/// Runs so many seeds from the given one, or what the environment says.
fn seeds(runs: u64) -> impl Iterator<Item = u64> {
    let number = |name| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let first = number("MOSAIK_SEED").unwrap_or(1);
    first..first + number("MOSAIK_RUNS").unwrap_or(runs)
}

fn campaign(name: &str, runs: u64, plan: impl Fn(u64) -> Plan) -> BTreeMap<&'static str, u64> {
    let mut counts = BTreeMap::new();
    let mut slowest = (std::time::Duration::ZERO, 0);
    let mut failed = Vec::new();
    for seed in seeds(runs) {
        let mut world = World::new(plan(seed), seed);
        world.run();
        let oracle = &world.oracle;
        for (what, count) in [
            ("acknowledged", oracle.acknowledged.len() as u64),
            ("reformings", oracle.reformings),
            ("reformings beside a live majority", oracle.live_parents),
            ("vanished winners", oracle.vanished_winners),
            ("restarts from disk", oracle.resumptions),
            ("replayed", oracle.reports.values().map(|(replayed, _)| *replayed).sum()),
            ("reported as dropped", oracle.reports.values().map(|(_, dropped)| *dropped).sum()),
            ("last copy crashed", oracle.destroyed.len() as u64),
            ("runs with three halves", u64::from(oracle.halves == 3)),
            ("runs with four or more halves", u64::from(oracle.halves > 3)),
        ] {
            *counts.entry(what).or_default() += count;
        }
        match check::verdict(&world) {
            Ok(healed) => slowest = slowest.max((healed, seed)),
            Err(what) => failed.push(format!("seed {seed}: {what}")),
        }
        if std::env::var_os("MOSAIK_TRACE").is_some() {
            eprintln!("{}", world.trace.join("\n"));
        }
    }
    println!("{name}: slowest healing {:?} (seed {}); {counts:?}", slowest.0, slowest.1);
    assert!(failed.is_empty(), "{name}: {} failed\n{}", failed.len(), failed.join("\n"));
    counts
}

#[test]
#[ignore = "long"]
fn strict_groups_never_live_twice() {
    campaign("strict", 20, Plan::strict);
}

#[test]
#[ignore = "long"]
fn strict_groups_survive_restarts_of_a_minority() {
    campaign("strict, restarts", 20, Plan::strict_with_restarts);
}

#[test]
#[ignore = "long"]
fn strict_groups_are_founded_anew_only_where_none_can_live() {
    campaign("strict, succession", 20, Plan::succession);
}

#[test]
#[ignore = "long"]
fn a_majority_of_the_expected_founders_founds_one_group() {
    campaign("strict, expected founders", 10, Plan::expected_founders);
}

#[test]
#[ignore = "long"]
fn elastic_groups_become_one() {
    campaign("elastic", 20, Plan::elastic);
}

#[test]
#[ignore = "long"]
fn halves_are_replayed_into_one_group() {
    let counts = campaign("replay", 20, Plan::replay);
    let is_default = std::env::var_os("MOSAIK_RUNS").is_none();
    assert!(
        !is_default || counts.values().all(|count| *count > 0),
        "a case is not reached: {counts:?}"
    );
}

#[test]
#[ignore = "long"]
fn minorities_wait_for_their_majority() {
    let counts = campaign("majority", 20, Plan::majority);
    assert_eq!((counts["reformings"], counts["reported as dropped"]), (0, 0));
}

/// Founders that forget what they have stored found a second time.
#[test]
fn a_forgotten_grant_is_found() {
    const SEEDS: u64 = 20;
    let _wrong = Fault::ForgetsGrants.begin();
    let is_found = |seed: &u64| {
        let mut world = World::new(Plan::strict(*seed), *seed);
        world.run();
        check::verdict(&world).is_err_and(|what| what.contains("strict incarnations opened"))
    };
    let found = (1..=SEEDS).find(is_found);
    println!("found by seed {found:?}");
    assert!(found.is_some(), "two strict incarnations are never alive in {SEEDS} seeds");
}

#[test]
fn same_seed_gives_the_same_run() {
    let run = |seed| {
        let mut world = World::new(Plan::replay(seed), seed);
        world.run();
        world.trace
    };
    assert_eq!(run(3), run(3));
}
