//! Quotes of real processors, verified up to Intel's root.

use bytes::Bytes;
use jiff::Timestamp;

use super::*;
use crate::tickets::tee::{Evidence, fixture};

/// Dates at which the collateral of `tdx_quote` and of `tdx_quote_td15ex` was valid.
const JULY_2025: i64 = 1_751_500_000;
const OCTOBER_2026: i64 = 1_792_714_008;

fn evidence(name: &str) -> Evidence {
    Evidence {
        platform: Platform::Tdx,
        report: fixture(&format!("tdx/{name}")).into(),
        certificates: Bytes::new(),
    }
}

/// Returns a quote packed with the collateral of the same or another one, and its report data.
fn packed(quote: &str, collateral: &str) -> (Vec<u8>, [u8; 64]) {
    let evidence = evidence(quote);
    let endorsements = Endorsements::new();
    endorsements.add(&fixture(&format!("tdx/{collateral}_collateral.json"))).unwrap();
    let data = Quote::of_evidence(&evidence).unwrap().report_data();
    (pack(&evidence, &endorsements, Timestamp::UNIX_EPOCH).unwrap(), data)
}

fn verify_at(
    (packed, data): &(Vec<u8>, [u8; 64]),
    now: i64,
) -> Result<(VerifiedQuote, i64), TeeRefusal> {
    let now = Timestamp::from_second(now).unwrap();
    verify::verify(packed, data, (&[], None), now).map(|(quote, until)| (quote, until.as_second()))
}

#[test]
fn quote_of_version_4_verifies_while_its_collateral_is_valid() {
    let packed = packed("tdx_quote", "tdx_quote");
    let (quote, until) = verify_at(&packed, JULY_2025).unwrap();
    assert_eq!((quote.status, until), (TcbStatus::UpToDate, 1_752_919_235));
    assert!(quote.measurements.mrtd().to_string().starts_with("91eb2b44d141d4ece09f0c75c2c53d24"));
    assert_eq!(TcbPolicy::UP_TO_DATE.check(&quote, Timestamp::UNIX_EPOCH), Ok(Expiration::Never));
    assert_eq!(verify_at(&packed, until).err(), Some(TeeRefusal::CollateralExpired));
    assert_eq!(verify_at(&packed, 1_750_329_146).err(), Some(TeeRefusal::CollateralNotYetValid));
}

#[test]
fn quote_of_version_5_verifies() {
    let packed = packed("tdx_quote_td15ex", "tdx_quote_td15ex");
    let (quote, until) = verify_at(&packed, OCTOBER_2026).unwrap();
    let (collateral, _) =
        Collateral::from_json(&fixture("tdx/tdx_quote_td15ex_collateral.json")).unwrap();
    assert_eq!(
        (quote.status, until),
        (TcbStatus::UpToDate, collateral.version().unwrap().expires_at.as_second())
    );
    assert!(packed.0.len() < 16 * 1024, "{} bytes", packed.0.len());
}

#[test]
fn firmware_that_was_up_to_date_is_refused_by_later_collateral() {
    let (quote, _) = verify_at(&packed("tdx_quote", "tdx_quote_td15ex"), OCTOBER_2026).unwrap();
    assert_eq!(quote.status, TcbStatus::OutOfDate);
    assert_eq!(
        TcbPolicy::UP_TO_DATE.check(&quote, Timestamp::UNIX_EPOCH),
        Err(TeeRefusal::TcbStatus)
    );
}

#[test]
fn firmware_below_all_levels_is_refused() {
    let packed = packed("tdx_quote_outdated", "tdx_quote_outdated");
    assert_eq!(verify_at(&packed, 1_771_500_000).err(), Some(TeeRefusal::Tcb));
}

#[test]
fn quote_and_collateral_of_sgx_are_refused() {
    assert_eq!(Quote::parse(&fixture("tdx/sgx_quote")), None);
    let dice = [0xd8, 0x3d, 0xd2, 0x84, 0x44, 0xa1];
    assert_eq!(Quote::parse(&dice.repeat(2000)), None);
    assert!(Endorsements::new().add(&fixture("tdx/sgx_quote_collateral.json")).is_err());
}

#[test]
fn padding_by_the_host_does_not_leave_the_machine() {
    let plain = evidence("tdx_quote");
    let padded =
        Evidence { report: [&plain.report[..], b"guest memory"].concat().into(), ..plain.clone() };
    let [plain, padded] = [plain, padded]
        .map(|quote| pack(&quote, &Endorsements::new(), Timestamp::UNIX_EPOCH).unwrap());
    assert_eq!(plain, padded);
}
