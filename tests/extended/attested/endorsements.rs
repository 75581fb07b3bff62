//! The cache directory, and refreshing.

use std::{error::Error, fs, path::Path};

use mosaik::tee::{EndorsementError, EndorsementRequest, EndorsementSource, Endorsements};
use mosaik_tests::node_log::NodeLog;
use serde_json::Value;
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
fn damaged_vcek_gives_way_to_the_next_download() {
    let shown = Guest { has_table: false, ..Guest::default() }.peer(DAY);
    let whole = Guest::default().certificate();

    // The store's order of two such certificates follows from their hashes.
    for at in whole.len() - 4..whole.len() {
        let (store, mut damaged) = (Endorsements::new(), whole.clone());
        damaged[at] ^= 1;
        [snp::issuer(), damaged].iter().for_each(|file| store.add(file).unwrap());

        let validator = Guest::validator().with_endorsements(store.clone());
        simulate(0, async |_| {
            assert_eq!(check_ticket_now(&validator, &shown), Err("signature"));
            store.refresh(&Manufacturer(Some(0))).await.unwrap();
            assert_eq!(check_ticket_now(&validator, &shown), until_day(1));
        });
    }
}

#[test]
fn damaged_revocation_list_is_fetched_again_at_the_next_refresh() {
    struct Damaging;
    impl EndorsementSource for Damaging {
        async fn fetch(
            &self,
            _: &EndorsementRequest,
        ) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
            let mut list = snp::root_revocations(true, Validity::around(day(1)));
            *list.last_mut().unwrap() ^= 1;
            Ok(list)
        }
    }

    let (store, shown) = (Endorsements::new(), Guest::default().peer(DAY));
    store.add(&snp::root_revocations(false, Validity::around(day(0)))).unwrap();
    let validator = Guest::validator().with_endorsements(store.clone());
    simulate(0, async |_| {
        assert_eq!(store.refresh(&Damaging).await.unwrap(), 1);
        assert_eq!(check_ticket_now(&validator, &shown), until_day(1));
        assert_eq!(store.refresh(&Manufacturer(Some(1))).await.unwrap(), 1);
    });
}

#[test]
fn missing_and_newer_collateral_is_fetched() {
    let (store, shown) = (Endorsements::new(), bare_quote());
    let validator = Domain::validator().with_endorsements(store.clone());
    simulate(0, async |_| {
        assert_eq!(check_ticket_now(&validator, &shown), Err("no_collateral"));
        let error = store.refresh(&Manufacturer(None)).await.unwrap_err().to_string();
        assert_eq!(error, "the TDX collateral for FMSPC 00806f050000 was not fetched: unreachable");
        for (days, until) in [(0, 30), (14, 44), (28, 58)] {
            for fetched in [1, 0] {
                assert_eq!(store.refresh(&Manufacturer(Some(days))).await.unwrap(), fetched);
            }
            assert_eq!(check_ticket_now(&validator, &shown), until_day(until));
            tokio::time::advance(14 * DAY).await;
        }
    });
}

/// Responds to each request with the same bytes.
struct Download(Vec<u8>);

impl EndorsementSource for Download {
    async fn fetch(&self, _: &EndorsementRequest) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
        Ok(self.0.clone())
    }
}

#[test]
fn revoked_processor_is_refused_within_a_day() {
    let (store, shown) = (TcbEvaluation::default().endorsements(), bare_quote());
    let validator = Domain::validator().with_endorsements(store.clone());
    simulate(0, async |_| {
        assert_eq!(
            store.refresh(&Download(TcbEvaluation::default().collateral())).await.unwrap(),
            1
        );

        let (intel, mut downloads) = (Download(revoking_collateral()), 0);
        for _ in 0..24 * 12 {
            downloads += store.refresh(&intel).await.unwrap();
            tokio::time::advance(DAY / (24 * 12)).await;
        }
        assert_eq!((check_ticket_now(&validator, &shown), downloads), (Err("revoked"), 1));
    });
}

#[test]
fn collateral_is_fetched_at_each_refresh_in_its_last_days() {
    let store = Endorsements::new();
    let ending = TcbEvaluation { validity: Validity::around(day(-28)), ..TcbEvaluation::default() };
    store.add(&ending.collateral()).unwrap();
    simulate(0, async |_| {
        for _ in 0..2 {
            assert_eq!(store.refresh(&Download(ending.collateral())).await.unwrap(), 1);
        }
    });
}

#[test]
fn damaged_download_replaces_no_collateral_and_is_repeated() {
    let newer = TcbEvaluation { evaluation: 21, ..TcbEvaluation::default() }.collateral();
    let newer: Value = serde_json::from_slice(&newer).unwrap();
    let shown = bare_quote();

    let signed = ["tcb_info", "qe_identity"];
    let in_hex = ["tcb_info_signature", "qe_identity_signature", "root_ca_crl", "pck_crl"];
    for part in signed.into_iter().chain(in_hex) {
        let mut text = newer[part].as_str().unwrap().to_owned();
        let digit = text.rfind(|digit: char| digit.is_ascii_digit()).unwrap();
        text.replace_range(digit..=digit, if &text[digit..=digit] == "1" { "2" } else { "1" });
        let mut damaged = newer.clone();
        damaged[part] = text.into();

        let folder = tempfile::tempdir().unwrap();
        let store = Endorsements::open(&folder).unwrap();
        store.add(&TcbEvaluation::default().collateral()).unwrap();
        let validator = Domain::validator().with_endorsements(store.clone());
        simulate(0, async |_| {
            let refreshed = store.refresh(&Download(damaged.to_string().into())).await;
            std::assert_matches!(
                refreshed,
                Err(EndorsementError::Signature),
                "{part}: {refreshed:?}"
            );
            assert!(check_ticket_now(&validator, &shown).is_ok(), "{part}");
            assert_eq!(store.refresh(&Download(revoking_collateral())).await.unwrap(), 1);
        });
        assert_eq!(check_with_folder(&folder), Err("revoked"));
    }
}

#[test]
fn amd_certificates_and_revocation_lists_are_fetched_and_cached() {
    let folder = tempfile::tempdir().unwrap();
    let shown = Guest { has_table: false, ..Guest::default() }.peer(90 * DAY);
    let validator = |store| Guest::validator().with_endorsements(store).require_revocation_lists();
    let store = Endorsements::open(&folder).unwrap();
    store.add(&snp::issuer()).unwrap();
    simulate(0, async |_| {
        for reason in ["no_collateral", "no_revocation_list"] {
            assert_eq!(check_ticket_now(&validator(store.clone()), &shown), Err(reason));
            assert_eq!(store.refresh(&Manufacturer(Some(0))).await.unwrap(), 1);
        }
        tokio::time::advance(28 * DAY).await;
        for fetched in [1, 0] {
            assert_eq!(store.refresh(&Manufacturer(Some(28))).await.unwrap(), fetched);
        }
        assert_eq!(
            check_ticket_now(&validator(Endorsements::open(&folder).unwrap()), &shown),
            until_day(58)
        );
    });
}

#[test]
fn standard_collateral_after_the_early_one_fails_each_refresh() {
    let early = TcbEvaluation {
        evaluation: 21,
        validity: Validity::around(day(0)),
        ..TcbEvaluation::default()
    };
    let store = Endorsements::new();
    store.add(&early.collateral()).unwrap();

    simulate(0, async |_| {
        for days in [1, 2] {
            let refreshed = store.refresh(&Manufacturer(Some(days))).await;
            std::assert_matches!(
                refreshed,
                Err(EndorsementError::OlderEvaluation { stored: 21, .. })
            );
        }
    });
}

#[test]
fn older_collateral_replaces_nothing_in_memory_or_on_disk() {
    let folder = tempfile::tempdir().unwrap();
    let newer = TcbEvaluation { evaluation: 21, is_revoked: true, ..TcbEvaluation::default() };
    let store = Endorsements::open(&folder).unwrap();
    store.add(&newer.collateral()).unwrap();
    store.add(&TcbEvaluation::default().collateral()).unwrap();
    std::assert_matches!(store.add(b"notes"), Err(EndorsementError::Unknown));
    fs::write(folder.path().join("notes.txt"), "notes").unwrap();
    for store in [store, Endorsements::open(&folder).unwrap()] {
        assert_eq!(
            check_ticket(&Domain::validator().with_endorsements(store), &bare_quote()),
            Err("revoked")
        );
    }
}

fn revoking_collateral() -> Vec<u8> {
    TcbEvaluation { evaluation: 21, is_revoked: true, ..TcbEvaluation::default() }.collateral()
}

fn check_with_folder(folder: impl AsRef<Path>) -> Validation {
    let store = Endorsements::open(folder).unwrap();
    check_ticket(&Domain::validator().with_endorsements(store), &bare_quote())
}

#[test]
fn damaged_endorsement_fails_open_and_is_named_in_the_error() {
    let (collateral, list) = (revoking_collateral(), snp::root_revocations(true, Validity::long()));
    let chain = include_bytes!("../../../mosaik/fixtures/snp/cert_chain_milan");
    let (name_of_list, mut flipped) =
        (format!("snp-{}", mosaik::UniqueId::hash(&list)), list.clone());
    *flipped.last_mut().unwrap() ^= 1;
    for (name, content) in [
        ("tdx-00806f050000.json", &[][..]),
        ("snp-0123", &[0; 700]),
        (&name_of_list, &flipped),
        ("Milan.CRL", b"<html>Too many requests</html>"),
        ("collateral", &collateral[..collateral.len() / 2]),
        ("list", &list[..list.len() - 1]),
        ("chain", &chain[..chain.len() - 100]),
        ("large.json", &[b' '; 2 << 20]),
    ] {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("interrupted.tmp"), content).unwrap();
        Endorsements::open(&folder).unwrap();
        fs::write(folder.path().join(name), content).unwrap();
        let error = Endorsements::open(&folder).unwrap_err().to_string();
        assert!(error.contains(name) && error.contains("replace or remove"), "{error}");
    }
}

#[test]
fn failed_write_is_repeated_by_the_next_addition() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("cache/endorsements");
    let store = Endorsements::open(&folder).unwrap();
    fs::remove_dir(&folder).unwrap();
    for _ in 0..2 {
        std::assert_matches!(store.add(&revoking_collateral()), Err(EndorsementError::File { .. }));
    }
    fs::create_dir(&folder).unwrap();
    store.add(&revoking_collateral()).unwrap();
    assert_eq!(check_with_folder(&folder), Err("revoked"));
}

#[test]
fn older_collateral_of_another_process_replaces_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let [one, other] = [(); 2].map(|()| Endorsements::open(&folder).unwrap());
    one.add(&revoking_collateral()).unwrap();
    other.add(&TcbEvaluation::default().collateral()).unwrap();
    assert_eq!(check_with_folder(&folder), Err("revoked"));
}

#[test]
fn newer_tcb_info_does_not_bring_an_older_revocation_list_back() {
    let long = Validity::long();
    let validity =
        Validity { from: long.from - mosaik::jiff::SignedDuration::from_hours(24), ..long };
    let later = TcbEvaluation { evaluation: 22, validity, ..TcbEvaluation::default() };
    let folder = tempfile::tempdir().unwrap();
    let store = Endorsements::open(&folder).unwrap();
    store.add(&revoking_collateral()).unwrap();
    store.add(&later.collateral()).unwrap();
    assert_eq!(
        check_ticket(&Domain::validator().with_endorsements(store), &bare_quote()),
        Err("revoked")
    );
    assert_eq!(check_with_folder(&folder), Err("revoked"));
}

#[test]
fn newer_revocation_list_wins_between_equal_tcb_infos() {
    let json = |it: TcbEvaluation| serde_json::from_slice::<Value>(&it.collateral()).unwrap();
    let older = json(TcbEvaluation::default());
    let mut newer = older.clone();
    let validity = Validity { from: day(-1), ..Validity::long() };
    let revoking = TcbEvaluation { is_revoked: true, validity, ..TcbEvaluation::default() };
    newer["pck_crl"] = json(revoking)["pck_crl"].take();
    for order in [[&older, &newer], [&newer, &older]] {
        let store = Endorsements::new();
        order.iter().for_each(|it| store.add(it.to_string().as_bytes()).unwrap());
        let validator = Domain::validator().with_endorsements(store);
        assert_eq!(check_ticket(&validator, &bare_quote()), Err("revoked"));
    }
}

#[test]
fn revocation_list_with_a_wrong_signature_is_logged_once() {
    let log = NodeLog::listen();
    let mut list = snp::root_revocations(true, Validity::long());
    *list.last_mut().unwrap() ^= 1;
    let store = Endorsements::new();
    store.add(&list).unwrap();
    let shown = Guest::default().peer(DAY);
    for _ in 0..2 {
        assert!(check_ticket(&Guest::validator().with_endorsements(store.clone()), &shown).is_ok());
    }
    assert_eq!(log.count("has a wrong signature"), 1, "{}", log.lines());
}

#[test]
fn files_in_windows_encodings_are_read() {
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
        assert_eq!(check_ticket(&validator, &bare_quote()), until_day(90));
    }
}
