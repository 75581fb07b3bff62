//! A few seeds of `--bin sim -- deployment`, and the shortest plans of the faults that it has found.

use mosaik_campaigns::campaign::deployment::{
    DeploymentEvent, DeploymentPlan, MachineFault, Place, Procedure, run_plan, run_seeds,
};

const RESTORE: DeploymentEvent = DeploymentEvent::Procedure(Procedure::Restore);

fn assert_passes(events: &[DeploymentEvent]) {
    let outcome = run_plan(&DeploymentPlan { seed: 1, events: events.into() });
    assert!(outcome.findings.is_empty() && outcome.payments > 0, "{events:?}: {outcome:#?}");
}

const fn for_a_minute(fault: MachineFault, place: Place) -> DeploymentEvent {
    DeploymentEvent::Fault { at: 1, lasts: 60, place, fault }
}

#[test]
fn deployment_keeps_its_promises() {
    run_seeds(1, 8, |seed, outcome| {
        assert!(outcome.findings.is_empty() && outcome.payments > 0, "seed {seed}: {outcome:#?}");
    });
}

#[test]
fn connected_reader_and_feeder_follow_a_restore() {
    assert_passes(&[RESTORE]);
}

#[test]
fn reader_that_was_away_follows_a_restore() {
    for fault in [MachineFault::CutOff, MachineFault::Away] {
        assert_passes(&[RESTORE, for_a_minute(fault, Place::Reader)]);
    }
}

#[test]
fn health_of_a_copy_on_a_slow_link_is_true() {
    for place in [Place::Reader, Place::Member(0), Place::Member(1)] {
        assert_passes(&[for_a_minute(MachineFault::SlowLink, place)]);
    }
}

#[test]
fn outsiders_do_not_block_the_founding() {
    assert_passes(&[DeploymentEvent::Outsiders(3)]);
}

#[test]
fn confidential_bank_gets_a_new_image_and_is_restored_and_recovered() {
    let procedures = [Procedure::RollOutImage, Procedure::Restore, Procedure::Recover(0)];
    let procedures = procedures.map(DeploymentEvent::Procedure);
    assert_passes(
        &[&[DeploymentEvent::Confidential, DeploymentEvent::Outsiders(3)][..], &procedures]
            .concat(),
    );
}

#[test]
fn wallet_on_confidential_machines_is_rolled_out_gets_a_new_host_and_is_restored() {
    let procedures = [Procedure::RollOutFix, Procedure::ReplaceHost(1), Procedure::RestoreWallet];
    let procedures = procedures.map(DeploymentEvent::Procedure);
    assert_passes(
        &[&[DeploymentEvent::Confidential, DeploymentEvent::Wallet][..], &procedures].concat(),
    );
}

/// Runs the events of a seed that have these numbers.
fn assert_seed_passes(seed: u64, numbers: &[usize]) {
    let all = DeploymentPlan::new(seed).events;
    let events = Vec::from_iter(numbers.iter().map(|number| all[*number]));
    let outcome = run_plan(&DeploymentPlan { seed, events });
    assert!(outcome.findings.is_empty() && outcome.payments > 0, "seed {seed}: {outcome:#?}");
}

#[test]
fn recovery_on_a_slow_disk_succeeds_only_if_it_has_happened() {
    assert_seed_passes(1040, &[0, 1, 4, 7]);
    assert_seed_passes(1388, &[0, 1, 2, 3, 8]);
}

#[test]
fn staleness_counts_the_time_for_which_a_heartbeat_was_under_way() {
    assert_seed_passes(1060, &[4, 5, 6, 7, 8]);
}

#[test]
fn lock_has_one_holder_after_its_leader_was_cut_off_beside_a_wrong_clock() {
    assert_seed_passes(1288, &[1, 4, 7]);
}
