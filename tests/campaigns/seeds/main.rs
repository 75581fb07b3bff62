//! A few seeds of each campaign. `tests/long.sh` runs them.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod attacks;
mod deployment;
mod groups;
mod mutated;
mod rollouts;
mod streams;
mod upgrades;

use std::process::Command;

#[test]
fn services_survive_wrong_clocks_slow_disks_and_cuts() {
    mosaik_campaigns::campaign::clocks::run_seeds(1, 3, |seed, outcome| {
        assert!(outcome.findings.is_empty() && outcome.payments > 0, "seed {seed}: {outcome:?}");
    });
}

#[test]
fn deployment_without_options_keeps_every_result() {
    mosaik_campaigns::campaign::defaults::run_seeds(1, 4, |seed, outcome| {
        assert!(outcome.findings.is_empty() && outcome.payments > 0, "seed {seed}: {outcome:?}");
    });
}

#[test]
fn settings_change_among_power_cuts_and_partitions() {
    mosaik_campaigns::campaign::settings::run_seeds(1, 5, |seed, outcome| {
        assert!(outcome.findings.is_empty(), "seed {seed}: {:?}", outcome.findings);
    });
}

#[test]
fn twenty_crashes_on_one_directory_lose_nothing() {
    let output = Command::new(env!("CARGO_BIN_EXE_crash")).args(["--runs", "20"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains("verdict: 20 crashes"), "{text}");
}

#[test]
fn receipts_of_pipelines_agree_with_the_state() {
    mosaik_campaigns::campaign::pipelines::run_seeds(1, 6, None, |seed, outcome| {
        assert!(outcome.findings.is_empty() && outcome.receipts[0] > 0, "seed {seed}: {outcome:?}");
    });
}

#[test]
fn injected_bugs_of_pipelines_are_found() {
    for fault in mosaik::private::DeliberateFault::OF_PIPELINES {
        let is_found = (1..50).any(|seed| {
            let mut findings = Vec::new();
            mosaik_campaigns::campaign::pipelines::run_seeds(seed, 1, Some(fault), |_, outcome| {
                findings = outcome.findings
            });
            findings.iter().any(|finding| finding.contains("out of order"))
        });
        assert!(is_found, "{fault}");
    }
}
