//! The attacks on AMD SEV-SNP.

use mosaik::{
    tee::{Endorsements, snp::SnpTcb},
    tickets::Snp,
};
use simulated_tee::{
    Validity,
    snp::{self, Guest},
};

use super::*;

fn knowing(files: &[Vec<u8>]) -> Snp {
    let endorsements = Endorsements::new();
    files.iter().for_each(|file| endorsements.add(file).unwrap());
    Guest::validator().with_endorsements(endorsements)
}

fn unstated() -> Snp {
    Snp::new().require_measurement(Guest::default().measurement).accept_root(snp::root()).unwrap()
}

#[test]
fn validator_admits_nobody_until_each_question_is_settled() {
    let shown = Guest::default().peer(DAY);
    let image = || unstated().allow_unmeasured_image();
    for (validator, reason, advice) in [
        (
            unstated().allow_any_tcb().allow_missing_revocation_lists(),
            "coverage_unstated",
            "`measurement_covers_image`",
        ),
        (image().allow_missing_revocation_lists(), "tcb_unstated", "`min_tcb`"),
        (image().allow_any_tcb(), "revocations_unstated", "`require_revocation_lists`"),
    ] {
        assert_eq!(check_ticket(&validator, &shown), Err(reason));
        assert!(validator.fault().unwrap().contains(advice));
    }

    let endorsements = Endorsements::new();
    endorsements.add(&snp::root_revocations(false, Validity::long())).unwrap();
    let stated = unstated().measurement_covers_image().min_tcb(Guest::default().tcb);
    let stated = stated.require_revocation_lists().with_endorsements(endorsements);
    for validator in [stated, image().allow_any_tcb().allow_missing_revocation_lists()] {
        assert_eq!((check_ticket(&validator, &shown), validator.fault()), (until_day(1), None));
    }
}

#[test]
fn waivers_keep_the_released_signature() {
    let snp = || Snp::new().require_measurement([3; 48]).allow_any_tcb();
    for snp in [snp().allow_unmeasured_image(), snp().measurement_covers_image()] {
        let signature = snp.allow_missing_revocation_lists().signature();
        assert_eq!(
            signature.to_string(),
            "c1e16445e6a36283b0905cdea90977f911a461447bb240fc05aabdf31fbd86e2"
        );
    }
}

#[test]
fn guest_exposed_to_its_host_is_refused() {
    for (bit, reason) in [(19, "debug"), (18, "migratable")] {
        let policy = Guest::default().policy | (1 << bit);
        assert_eq!(check_machine(Guest { policy, ..Guest::default() }), Err(reason));
    }
    assert_eq!(check_machine(Guest { vmpl: 1, ..Guest::default() }), Err("privilege_level"));
}

#[test]
fn each_firmware_version_has_a_minimum() {
    let (shown, own) = (Guest::default().peer(DAY), Guest::default().tcb);
    assert_eq!(check_ticket(&Guest::validator().min_tcb(own), &shown), until_day(1));
    let new = SnpTcb::new;
    for min in
        [new(4, 0, 0, 0), new(0, 1, 0, 0), new(0, 0, 9, 0), new(0, 0, 0, 116), own.with_fmc(1)]
    {
        assert_eq!(check_ticket(&Guest::validator().min_tcb(min), &shown), Err("tcb"));
    }
}

#[test]
fn forged_amd_root_is_refused() {
    let amd = Snp::new().require_measurement(Guest::default().measurement);
    let amd = amd.measurement_covers_image().allow_any_tcb().allow_missing_revocation_lists();
    assert_eq!(check_ticket(&amd, &Guest::default().peer(DAY)), Err("untrusted_root"));
}

#[test]
fn revoked_keys_are_refused_also_by_an_expired_list() {
    let (shown, past) = (Guest::default().peer(DAY), Validity::around(day(-40)));
    for list in [snp::issuer_revocations(past), snp::root_revocations(true, past)] {
        let older = snp::root_revocations(false, Validity::long());
        assert_eq!(check_ticket(&knowing(&[list, older]), &shown), Err("revoked"));
    }
}

#[test]
fn waiver_of_revocation_lists_still_respects_those_that_are_there() {
    let shown = Guest::default().peer(DAY);
    let list = snp::root_revocations(true, Validity::long());
    assert_eq!(check_ticket(&Guest::validator(), &shown), until_day(1));
    assert_eq!(check_ticket(&knowing(&[list]), &shown), Err("revoked"));
}

#[test]
fn root_revocation_list_can_be_required() {
    let shown = Guest::default().peer(90 * DAY);
    assert_eq!(
        check_ticket(&knowing(&[]).require_revocation_lists(), &shown),
        Err("no_revocation_list")
    );
    let list = snp::root_revocations(false, Validity::around(day(0)));
    let validator = knowing(&[list]).require_revocation_lists();
    assert_eq!(check_ticket(&validator, &shown), until_day(30));
    assert_eq!(check_ticket_after(30 * DAY, &validator, &shown), Err("no_revocation_list"));
}

#[test]
fn certificate_must_match_the_report() {
    let guest = Guest::default;
    for (guest, reason) in [
        (
            Guest { certified_tcb: SnpTcb::new(2, 0, 8, 115), ..guest() },
            "certificate_of_another_tcb",
        ),
        (Guest { certified_chip: 8, ..guest() }, "certificate_of_another_chip"),
        (Guest { cpu: [0x19, 0x11], ..guest() }, "certificate_of_another_product"),
        (Guest { validity: Validity::around(day(-90)), ..guest() }, "certificate_expired"),
    ] {
        assert_eq!(check_machine(guest), Err(reason));
    }
    assert_eq!(check_machine(Guest { chip: 0, ..guest() }), until_day(1), "a masked id");
}

#[test]
fn venice_report_is_refused_without_a_panic() {
    let tcb = SnpTcb::default();
    let venice = Guest { cpu: [0x1a, 0x50], tcb, certified_tcb: tcb, ..Guest::default() };
    assert_eq!(check_machine(venice), Err("certificate_of_another_product"));
}

#[test]
fn cloud_key_passes_unless_the_chip_key_is_required() {
    let shown = Guest { has_cloud_key: true, chip: 0, ..Guest::default() }.peer(DAY);
    assert_eq!(check_ticket(&Guest::validator(), &shown), until_day(1));
    assert_eq!(check_ticket(&Guest::validator().require_chip_key(), &shown), Err("configuration"));
}

#[test]
fn validator_supplies_certificates_that_the_host_does_not() {
    for has_cloud_key in [false, true] {
        let guest = Guest { has_table: false, has_cloud_key, ..Guest::default() };
        let (files, shown) = ([guest.certificate(), snp::issuer()], guest.peer(DAY));
        assert_eq!(check_ticket(&knowing(&[]), &shown), Err("no_collateral"));
        assert_eq!(check_ticket(&knowing(&files), &shown), until_day(1));
    }
}

#[test]
fn measurement_and_host_data_must_be_listed() {
    let shown = Guest { measurement: [9; 48], host_data: [5; 32], ..Guest::default() }.peer(DAY);
    assert_eq!(check_ticket(&Guest::validator(), &shown), Err("measurement"));
    let forged = edit(&shown, &[9; 48], &Guest::default().measurement);
    assert_eq!(check_ticket(&Guest::validator(), &forged), Err("signature"));
    let validator = Guest::validator().require_measurement([9; 48]).require_host_data([4; 32]);
    assert_eq!(check_ticket(&validator, &shown), Err("host_data"));
    assert_eq!(check_ticket(&validator.require_host_data([5; 32]), &shown), until_day(1));
}
