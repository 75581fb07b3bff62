//! A report and certificates of real processors, verified up to AMD's roots.

use bytes::Bytes;
use jiff::Timestamp;

use super::*;
use crate::tickets::tee::fixture;

fn year(year: i16) -> Timestamp {
    format!("{year}-01-01T00:00Z").parse().unwrap()
}

fn verify_milan(
    roots: &[Certificate],
    now: Timestamp,
) -> Result<(VerifiedReport, Timestamp), TeeRefusal> {
    let report = fixture("snp/report_milan");
    let own = Endorsements::new();
    own.add(&fixture("snp/vcek_milan.der")).unwrap();
    let data = SnpReport::parse(&report).unwrap().0.report_data;
    let evidence =
        Evidence { platform: Platform::Snp, report: report.into(), certificates: Bytes::new() };
    let policy =
        ChainPolicy { roots, endorsements: &Endorsements::new(), are_revocations_required: false };
    verify(&pack(&evidence, &own).unwrap(), &data, &policy, now)
}

#[test]
fn report_of_milan_verifies_while_its_certificate_is_valid() {
    let (report, until) = verify_milan(&[], year(2026)).unwrap();
    assert_eq!(report.tcb, SnpTcb::new(3, 0, 8, 115));
    assert!((year(2030)..year(2031)).contains(&until));
    for now in [year(2023), year(2031)] {
        assert_eq!(verify_milan(&[], now).err(), Some(TeeRefusal::CertificateExpired));
    }
}

#[test]
fn root_is_found_in_a_chain_and_replaces_the_others() {
    let milan = Snp::new().accept_root(fixture("snp/cert_chain_milan")).unwrap();
    assert!(verify_milan(&milan.roots, year(2026)).is_ok());
    let genoa = Snp::new().accept_root(sev::certs::snp::builtin::genoa::ARK).unwrap();
    assert_eq!(verify_milan(&genoa.roots, year(2026)).err(), Some(TeeRefusal::UntrustedRoot));
    assert!(Snp::new().accept_root(fixture("snp/vcek_milan.der")).is_err());
}

#[test]
fn certificate_of_turin_verifies_and_has_a_short_chip_id() {
    let vcek = Certificate::parse(&fixture("snp/vcek_turin.der")).unwrap();
    let policy = ChainPolicy {
        roots: &[],
        endorsements: &Endorsements::new(),
        are_revocations_required: false,
    };
    let until = policy.verify_chain(&vcek, None, year(2026)).unwrap();
    assert!((year(2031)..year(2032)).contains(&until));
    assert_eq!((vcek.product().as_str(), vcek.tcb().is_some()), ("Turin", true));
    let id = vcek.chip_id().unwrap();
    assert!(id[..8] != [0; 8] && id[8..] == [0; 56]);
}

#[test]
fn report_of_each_turin_model_is_read() {
    let mut report = fixture("snp/report_milan");
    // Version 3 names the processor. Milan's four versions of firmware are cleared, since Turin lays them out otherwise.
    report[0] = 3;
    for tcb in [0x38, 0x180, 0x1e0, 0x1f0] {
        report[tcb..tcb + 8].fill(0);
    }
    report[0x180..0x188].copy_from_slice(&[1, 2, 3, 4, 0, 0, 0, 5]);

    for model in 0..=0x1f {
        report[0x188..0x18a].copy_from_slice(&[0x1a, model]);
        let tcb = SnpReport::parse(&report).map(|report| report.tcb());
        assert_eq!(tcb, Ok(SnpTcb::new(2, 3, 4, 5).with_fmc(1)), "model {model:#x}");
    }
}
