//! The attacks on Intel TDX.

use mosaik::{
    tee::{
        Endorsements, Measurement,
        tdx::{MeasurementsCriteria, PlatformSetting, TcbStatus},
    },
    tickets::Tdx,
};
use simulated_tee::{
    Validity,
    tdx::{self, Domain, TcbEvaluation},
};

use super::*;

/// A quote's version, key type and TEE type.
const HEADER: [u8; 6] = [4, 0, 2, 0, 0x81, 0];

fn carrying(collateral: TcbEvaluation) -> Domain {
    Domain { collateral: Some(collateral), ..Domain::default() }
}

fn around(days: i64) -> TcbEvaluation {
    TcbEvaluation { validity: Validity::around(day(days)), ..TcbEvaluation::default() }
}

fn knowing(collateral: &TcbEvaluation) -> Tdx {
    Domain::validator().with_endorsements(collateral.endorsements())
}

#[test]
fn domain_exposed_to_its_host_is_refused() {
    for (bit, reason) in [(0, "debug"), (4, "debug"), (29, "migratable"), (28, "configuration")] {
        let attributes = Domain::default().attributes ^ (1 << bit);
        assert_eq!(check_machine(Domain { attributes, ..Domain::default() }), Err(reason));
    }
}

#[test]
fn old_firmware_passes_only_by_option_and_until_its_grace_ends() {
    // The firmware's date is day -30.
    let shown = carrying(TcbEvaluation { status: "OutOfDate", ..around(0) }).peer(9 * DAY);
    assert_eq!(check_ticket(&Domain::validator(), &shown), Err("tcb_status"));
    assert_eq!(
        check_ticket(&Domain::validator().allow_status(TcbStatus::OutOfDate), &shown),
        until_day(9)
    );
    let graceful = Domain::validator().allow_out_of_date_for(32 * DAY);
    assert_eq!(check_ticket(&graceful, &shown), until_day(2));
    assert_eq!(check_ticket_after(2 * DAY, &graceful, &shown), Err("tcb_status"));
}

#[test]
fn grace_of_old_firmware_counts_from_the_first_update_that_it_lacks() {
    let validity = Validity { from: day(-450), until: day(30) };
    let collateral = TcbEvaluation { validity, updates: vec![day(-85), day(-5)], ..around(0) };
    let graceful = Domain::validator().allow_out_of_date_for(90 * DAY);

    let check = |firmware| {
        let machine = Domain { firmware, ..carrying(collateral.clone()) };
        let shown = machine.peer(20 * DAY);
        (check_ticket(&Domain::validator(), &shown), check_ticket(&graceful, &shown))
    };
    assert_eq!(check(0), (Err("tcb_status"), until_day(5)));
    assert_eq!(check(1), (Err("tcb_status"), until_day(20)));
    assert_eq!(check(2), (until_day(20), until_day(20)));
}

#[test]
fn advisories_are_allowed_or_rejected_by_id() {
    let shown = carrying(TcbEvaluation { advisories: vec!["SA-1", "SA-2"], ..around(0) }).peer(DAY);
    assert_eq!(check_ticket(&Domain::validator().reject_advisory("sa-2"), &shown), Err("advisory"));
    let one = Domain::validator().allow_advisory("SA-1");
    assert_eq!(check_ticket(&one, &shown), Err("advisory"));
    assert_eq!(check_ticket(&one.allow_advisory("sa-2"), &shown), until_day(1));
}

#[test]
fn versions_and_settings_of_the_processor_can_be_required() {
    let shown = Domain { settings: [true, false, false], ..Domain::default() }.peer(DAY);
    let min = |svn: u128| Domain::validator().min_tcb(svn.to_le_bytes());
    assert_eq!([3, 4].map(|svn| check_ticket(&min(svn), &shown)), [until_day(1), Err("tcb")]);
    let without = |setting| check_ticket(&Domain::validator().reject_setting(setting), &shown);
    assert_eq!(without(PlatformSetting::CachedKeys), until_day(1));
    assert_eq!(without(PlatformSetting::Smt), Err("configuration"));
}

#[test]
fn revoked_firmware_and_keys_never_pass() {
    let validator = Domain::validator().allow_status(TcbStatus::Revoked);
    let firmware = TcbEvaluation { status: "Revoked", ..around(0) };
    for collateral in [firmware, TcbEvaluation { is_revoked: true, ..around(0) }] {
        assert_eq!(check_ticket(&validator, &carrying(collateral).peer(DAY)), Err("revoked"));
    }
}

#[test]
fn missing_revocation_list_is_refused() {
    for list in ["pck_crl", "root_ca_crl"] {
        let mut json: serde_json::Value = serde_json::from_slice(&around(0).collateral()).unwrap();
        json[list] = "".into();
        let endorsements = Endorsements::new();
        endorsements.add(json.to_string().as_bytes()).unwrap();
        let validator = Domain::validator().with_endorsements(endorsements);
        assert_eq!(
            check_ticket(&validator, &Domain::default().peer(DAY)),
            Err("no_revocation_list")
        );
    }
}

#[test]
fn chain_needs_an_accepted_root() {
    let (intel, shown) =
        (Tdx::new().require_mrtd(Domain::default().mrtd), Domain::default().peer(DAY));
    assert_eq!(check_ticket(&intel, &shown), Err("untrusted_root"));
    let other = intel.accept_root(simulated_tee::snp::root()).unwrap();
    assert_eq!(check_ticket(&other, &shown), Err("untrusted_root"));
    assert_eq!(check_ticket(&other.accept_root(tdx::root()).unwrap(), &shown), until_day(1));
}

#[test]
fn other_kinds_of_quotes_are_refused() {
    let shown = Domain::default().peer(DAY);
    let with_header =
        |header: [u8; 6]| check_ticket(&Domain::validator(), &edit(&shown, &HEADER, &header));
    assert_eq!(with_header([3, 0, 2, 0, 0, 0]), Err("other_platform"), "SGX");
    assert_eq!(
        with_header([5, 0, 2, 0, 0x81, 0]),
        Err("malformed"),
        "version 5 with the body of 4"
    );
    let dice = [0xd8, 0x3d, 0xd2, 0x84, 0x44, 0xa1];
    assert_eq!(with_header(dice), Err("other_platform"));
}

#[test]
fn ticket_expires_with_its_collateral() {
    let shown = carrying(around(0)).peer(90 * DAY);
    assert_eq!(check_ticket(&Domain::validator(), &shown), until_day(30));
    assert_eq!(
        check_ticket_after(31 * DAY, &Domain::validator(), &shown),
        Err("collateral_expired")
    );
    assert_eq!(check_ticket_after(31 * DAY, &knowing(&around(20)), &shown), until_day(50));
    assert_eq!(check_machine(carrying(around(60))), Err("collateral_not_yet_valid"));
}

#[test]
fn edited_collateral_is_refused() {
    let shown = carrying(TcbEvaluation { status: "OutOfDate", ..around(0) }).peer(DAY);
    let edited = edit(&shown, br#""OutOfDate""#, br#" "UpToDate""#);
    assert_eq!(check_ticket(&Domain::validator(), &edited), Err("collateral"));
    let foreign = edit(&shown, b"00806F050000", b"00806F060000");
    assert_eq!(check_ticket(&Domain::validator(), &foreign), Err("collateral_of_another_fmspc"));
}

#[test]
fn peer_cannot_roll_collateral_back() {
    let shown = carrying(around(0)).peer(DAY);
    let later = TcbEvaluation { evaluation: 21, status: "OutOfDate", ..around(0) };
    assert_eq!(check_ticket(&knowing(&later), &shown), Err("tcb_status"));
    let expired = TcbEvaluation { evaluation: 21, ..around(-40) };
    assert_eq!(check_ticket(&knowing(&expired), &shown), Err("collateral_rolled_back"));
    assert_eq!(
        check_ticket(&Domain::validator().min_evaluation(21), &shown),
        Err("collateral_rolled_back")
    );
    assert_eq!(check_ticket(&knowing(&around(-40)), &shown), until_day(1));
}

#[test]
fn newer_collateral_of_a_peer_does_not_undo_a_revocation() {
    for still_valid_or_expired in [around(-5), around(-40)] {
        let revoked = TcbEvaluation { is_revoked: true, ..still_valid_or_expired };
        assert_eq!(
            check_ticket(&knowing(&revoked), &carrying(around(0)).peer(DAY)),
            Err("revoked")
        );
    }
}

#[test]
fn wrong_measurement_is_refused_and_cannot_be_forged() {
    let other = Domain { mrtd: [7; 48], ..Domain::default() }.peer(DAY);
    assert_eq!(check_ticket(&Domain::validator(), &other), Err("measurement"));
    let forged = edit(&other, &[7; 48], &Domain::default().mrtd);
    assert_eq!(check_ticket(&Domain::validator(), &forged), Err("signature"));
}

#[test]
fn registers_can_be_required_globally_or_per_variant() {
    let without_mrtd = const { Tdx::new().max_age(DAY) };
    let shown = Domain { rtmr: [0, 1, 2, 3].map(|it| [it; 48]), ..Domain::default() }.peer(DAY);
    let requires = [Tdx::require_rtmr0, Tdx::require_rtmr1, Tdx::require_rtmr2, Tdx::require_rtmr3];
    for (right, require) in (0_u8..).zip(requires) {
        let judged =
            [right, 9].map(|byte| check_ticket(&require(Domain::validator(), [byte; 48]), &shown));
        assert_eq!(judged, [until_day(1), Err("measurement")]);
    }
    let variant =
        |byte: u8| MeasurementsCriteria::new().require_rtmr3(Measurement::new([byte; 48]));
    let one = Domain::validator().allow_variant(variant(9));
    assert_eq!(check_ticket(&one, &shown), Err("measurement"));
    assert_eq!(check_ticket(&one.allow_variant(variant(3)), &shown), until_day(1));
    assert_eq!(
        check_ticket(&without_mrtd.allow_variant(variant(3)), &shown),
        Err("no_measurement_required")
    );
}
