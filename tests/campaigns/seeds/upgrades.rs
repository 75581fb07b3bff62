//! A few seeds of the campaign that `--bin sim -- upgrades` runs by the thousand.

use mosaik_campaigns::campaign::groups::{Campaign, CampaignKind, DeliberateFault};

fn campaign(deliberate: Option<DeliberateFault>) -> Campaign {
    Campaign { kind: CampaignKind::Upgrades, deliberate }
}

#[test]
fn each_kind_of_change_is_rolled_out_without_loss() {
    let (mut failed, mut switched, mut premature) = (Vec::new(), 0, 0);
    campaign(None).run_seeds(1, 7, |seed, outcome| {
        switched += usize::from(outcome.switched);
        premature += outcome.premature;
        let command = campaign(None).command(seed);
        failed.extend(outcome.findings.first().map(|it| format!("{it}\n    {command}")));
    });
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    assert!((1..7).contains(&switched) && premature > 0, "{switched} {premature}");
}

/// The switch purges the entries that the leader was sending to a member that is cut off.
#[test]
fn member_that_misses_the_switch_catches_up() {
    assert_eq!(campaign(None).run_seed(619).findings, [""; 0]);
}

#[test]
fn early_switch_and_dropped_field_are_found() {
    for (fault, finding) in DeliberateFault::OF_UPGRADES.into_iter().zip(["early", "is lost"]) {
        let findings = campaign(Some(fault)).run_seed(1).findings;
        assert!(findings.iter().any(|it| it.contains(finding)), "{fault}: {findings:?}");
    }
}
