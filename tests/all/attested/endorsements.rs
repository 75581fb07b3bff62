//! The cache directory, and refreshing.

use std::{error::Error, fs};

use mosaik::tee::{EndorsementError, EndorsementRequest, EndorsementSource, Endorsements};
use simulated_tee::{
    Validity,
    snp::{self, Guest},
    tdx::{Domain, FMSPC, TcbEvaluation},
};

use super::*;

/// Serves endorsements that are valid around a day, or is unreachable.
struct Manufacturer(Option<i64>);

impl EndorsementSource for Manufacturer {
    async fn fetch(
        &self,
        request: &EndorsementRequest,
    ) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
        let validity = Validity::around(day(self.0.ok_or("unreachable")?));
        Ok(match request {
            EndorsementRequest::TdxCollateral { fmspc: FMSPC } => {
                TcbEvaluation { validity, ..TcbEvaluation::default() }.collateral()
            }
            EndorsementRequest::SnpCertificate {
                product: Some("Milan"),
                tcb: [3, 0, 8, 115],
                ..
            } => Guest::default().certificate(),
            EndorsementRequest::SnpRevocationList { product } if product == "Milan" => {
                snp::root_revocations(false, validity)
            }
            other => panic!("{other}"),
        })
    }
}

fn bare_quote() -> PeerTicket {
    Domain { collateral: None, ..Domain::default() }.peer(90 * DAY)
}

#[test]
fn missing_and_expiring_collateral_is_fetched() {
    let (store, shown) = (Endorsements::new(), bare_quote());
    let validator = Domain::validator().with_endorsements(store.clone());
    simulate(0, async |_| {
        assert_eq!(judge_now(&validator, &shown), Err("no_collateral"));
        let error = store.refresh(&Manufacturer(None)).await.unwrap_err().to_string();
        assert_eq!(error, "the TDX collateral for FMSPC 00806f050000 was not fetched: unreachable");
        for (days, fetched, until) in [(0, 1, 30), (14, 0, 30), (28, 1, 58)] {
            assert_eq!(store.refresh(&Manufacturer(Some(days))).await.unwrap(), fetched);
            assert_eq!(judge_now(&validator, &shown), until_day(until));
            tokio::time::advance(14 * DAY).await;
        }
    });
}

#[test]
fn certificates_and_lists_of_amd_are_fetched_and_cached() {
    let folder = tempfile::tempdir().unwrap();
    let shown = Guest { has_table: false, ..Guest::default() }.peer(90 * DAY);
    let validator = |store| Guest::validator().with_endorsements(store).require_revocation_lists();
    let store = Endorsements::open(&folder).unwrap();
    store.add(&snp::issuer()).unwrap();
    simulate(0, async |_| {
        for reason in ["no_collateral", "no_revocation_list"] {
            assert_eq!(judge_now(&validator(store.clone()), &shown), Err(reason));
            assert_eq!(store.refresh(&Manufacturer(Some(0))).await.unwrap(), 1);
        }
        tokio::time::advance(28 * DAY).await;
        for fetched in [1, 0] {
            assert_eq!(store.refresh(&Manufacturer(Some(28))).await.unwrap(), fetched);
        }
        assert_eq!(
            judge_now(&validator(Endorsements::open(&folder).unwrap()), &shown),
            until_day(58)
        );
    });
}

#[test]
fn older_collateral_replaces_nothing_in_memory_or_on_disk() {
    let folder = tempfile::tempdir().unwrap();
    let newer = TcbEvaluation { evaluation: 21, is_revoked: true, ..TcbEvaluation::default() };
    let store = Endorsements::open(&folder).unwrap();
    store.add(&newer.collateral()).unwrap();
    store.add(&TcbEvaluation::default().collateral()).unwrap();
    assert!(matches!(store.add(b"notes"), Err(EndorsementError::Unknown)));
    fs::write(folder.path().join("notes.txt"), "notes").unwrap();
    for store in [store, Endorsements::open(&folder).unwrap()] {
        assert_eq!(
            judge(&Domain::validator().with_endorsements(store), &bare_quote()),
            Err("revoked")
        );
    }
}

#[test]
fn files_are_read_as_windows_saves_them() {
    let json: serde_json::Value =
        serde_json::from_slice(&TcbEvaluation::default().collateral()).unwrap();
    let texts = [format!("{json:#}"), json["tcb_info_issuer_chain"].as_str().unwrap().to_owned()];
    let encodings: [fn(String) -> Vec<u8>; 3] = [
        String::into_bytes,
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        let [collateral, chain] =
            texts.each_ref().map(|it| encode(format!("\u{feff}{}", it.replace('\n', "\r\n"))));
        let store = Endorsements::new();
        store.add(&collateral).unwrap();
        let validator = mosaik::tickets::Tdx::new().require_mrtd(Domain::default().mrtd);
        let validator = validator.accept_root(chain).unwrap().with_endorsements(store);
        assert_eq!(judge(&validator, &bare_quote()), until_day(90));
    }
}
