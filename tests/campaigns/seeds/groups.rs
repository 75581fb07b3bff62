//! A few seeds of the campaign that `--bin sim -- groups` runs by the thousand; `MOSAIK_RUNS` and
//! `MOSAIK_SEED` choose others.

use std::sync::Mutex;

use mosaik_campaigns::campaign::groups::{Campaign, DeliberateFault};

#[test]
fn seeded_faults_lose_and_duplicate_nothing_and_heal() {
    let number = |name| std::env::var(name).ok().and_then(|value| value.parse().ok());
    let (first, runs) = (number("MOSAIK_SEED").unwrap_or(1), number("MOSAIK_RUNS").unwrap_or(2));
    let failed = Mutex::new(Vec::new());
    let campaign = Campaign::default();
    campaign.run_seeds(first, runs, |seed, outcome| {
        if !outcome.findings.is_empty() {
            let text =
                format!("seed {seed}: {:?}\n    {}", outcome.findings, campaign.command(seed));
            failed.lock().unwrap().push(text);
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// Asserts that the oracle detects a deliberate fault within `seeds` seeds.
fn is_found(deliberate: DeliberateFault, seeds: u64, words: &[&str]) {
    let of_the_oracle = |finding: &String| words.iter().any(|word| finding.contains(word));
    for seed in 1..=seeds {
        let outcome =
            Campaign { deliberate: Some(deliberate), ..Campaign::default() }.run_seed(seed);
        if let Some(finding) = outcome.findings.iter().find(|finding| of_the_oracle(finding)) {
            println!("{deliberate} was found by seed {seed}: {finding}");
            return;
        }
    }
    panic!("{deliberate} was not found by {seeds} seeds");
}

#[test]
fn oracle_detects_ack_before_quorum() {
    is_found(DeliberateFault::AcknowledgesEarly, 10, &["not linearizable", "is lost", "never was"]);
}

#[test]
fn oracle_detects_reads_without_leadership() {
    is_found(DeliberateFault::ReadsUnchecked, 10, &["not linearizable: a read"]);
}

#[test]
fn oracle_detects_snapshots_without_sessions() {
    is_found(DeliberateFault::ForgetsSessions, 20, &["not linearizable", "differs", "twice"]);
}
