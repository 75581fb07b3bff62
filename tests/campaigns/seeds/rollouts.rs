//! A few seeds of the campaign that `--bin sim -- rollouts` runs by the hundred.

use mosaik::private::DeliberateFault;
use mosaik_campaigns::campaign::rollouts::RolloutCampaign;

/// Runs each combination of members, storage and course once.
fn assert_passes(has_kills: bool) {
    let campaign = RolloutCampaign { has_kills, deliberate: None };
    let mut failed = Vec::new();
    let mut loads = 0;
    campaign.run_seeds(1, 15, |seed, outcome| {
        loads += outcome.loads;
        if !outcome.findings.is_empty() {
            failed.push(campaign.describe(seed, &outcome));
        }
    });
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    assert!(loads > 0, "the builds have never differed");
}

#[test]
fn orderly_rollouts_change_no_result() {
    assert_passes(false);
}

#[test]
fn rollouts_with_kills_report_each_changed_result() {
    assert_passes(true);
}

#[test]
fn injected_faults_are_found() {
    for fault in DeliberateFault::OF_RESULTS {
        let campaign = RolloutCampaign { has_kills: false, deliberate: Some(fault) };
        let mut findings = (1..=5).flat_map(|seed| campaign.run_seed(seed).findings);
        assert!(
            findings.any(|it| it.contains("has changed") || it.contains("has recomputed")),
            "{fault}"
        );
    }
}

#[test]
fn subscription_survives_a_member_that_stops_just_after_its_greeting() {
    let outcome = RolloutCampaign { has_kills: true, deliberate: None }.run_seed(149);
    assert!(outcome.findings.is_empty(), "{:?}", outcome.findings);
}
