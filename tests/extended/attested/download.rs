//! The downloader, against a server on loopback. It serves the recorded statements and certificates of
//! `mosaik/fixtures`, at the paths and in the framing that Intel and AMD document.

use std::sync::{Arc, Mutex};

use axum::{
    extract::State,
    http::{StatusCode, Uri},
    response::{IntoResponse, Response},
};
use mosaik::tee::{
    Downloader, EndorsementError, EndorsementRequest, EndorsementSource, Endorsements,
};
use serde_json::Value;
use tokio::{net::TcpListener, time::Instant};

const COLLATERAL: &str = include_str!("../../../mosaik/fixtures/tdx/tdx_quote_collateral.json");
const VCEK: &[u8] = include_bytes!("../../../mosaik/fixtures/snp/vcek_milan.der");
const FMSPC: [u8; 6] = [0xb0, 0xc0, 0x6f, 0, 0, 0];

#[derive(Default)]
struct Vendor {
    requests: Vec<String>,
    /// The `Retry-After` with which it refuses the next request.
    pause: Option<&'static str>,
    is_damaged: bool,
}

type SharedVendor = Arc<Mutex<Vendor>>;

async fn respond(State(vendor): State<SharedVendor>, uri: Uri) -> Response {
    let mut vendor = vendor.lock().unwrap();
    vendor.requests.push(uri.to_string());
    if let Some(seconds) = vendor.pause.take() {
        return (StatusCode::TOO_MANY_REQUESTS, [("Retry-After", seconds)]).into_response();
    }

    let recorded: Value = serde_json::from_str(COLLATERAL).unwrap();
    let field = |name: &str| recorded[name].as_str().unwrap().to_owned();
    let chain =
        |name: &str| field(name).bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
    let signed = |name: &str, of: &str| {
        let statement =
            field(of).replace("2025-06", if vendor.is_damaged { "2025-07" } else { "2025-06" });
        format!(r#"{{"{name}":{statement},"signature":"{}"}}"#, field(&format!("{of}_signature")))
    };

    match uri.path() {
        "/tdx/certification/v4/tcb" => (
            [("TCB-Info-Issuer-Chain", chain("tcb_info_issuer_chain"))],
            signed("tcbInfo", "tcb_info"),
        )
            .into_response(),
        "/tdx/certification/v4/qe/identity" => {
            let headers =
                [("SGX-Enclave-Identity-Issuer-Chain", chain("qe_identity_issuer_chain"))];
            (headers, signed("enclaveIdentity", "qe_identity")).into_response()
        }
        "/sgx/certification/v4/pckcrl" => {
            let list = mosaik::private::from_hex(&field("pck_crl")).unwrap();
            ([("SGX-PCK-CRL-Issuer-Chain", chain("pck_crl_issuer_chain"))], list).into_response()
        }
        "/sgx/certification/v4/rootcacrl" => field("root_ca_crl").into_response(),
        "/vcek/v1/Genoa/0707" => VCEK.into_response(),
        "/vcek/v1/Endless/crl" => vec![0; 2 << 20].into_response(),
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn serve() -> (SharedVendor, Downloader) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let vendor = SharedVendor::default();
    let routes = axum::Router::new().fallback(respond).with_state(vendor.clone());
    tokio::spawn(axum::serve(listener, routes).into_future());
    (vendor, Downloader::new().with_pccs(&format!("{url}sgx/certification/v4/")).with_kds(&url))
}

fn vcek() -> EndorsementRequest {
    EndorsementRequest::SnpCertificate {
        product: None,
        chip_id: vec![7; 2],
        tcb: [3, 0, 8, 115],
        fmc: None,
    }
}

#[tokio::test]
async fn collateral_is_assembled_as_it_was_recorded() {
    let (vendor, downloader) = serve().await;
    let request = EndorsementRequest::TdxCollateral { fmspc: FMSPC };
    let downloaded = downloader.with_early_updates().fetch(&request).await.unwrap();

    let [downloaded, recorded] = [&downloaded[..], COLLATERAL.as_bytes()]
        .map(|json| serde_json::from_slice::<Value>(json).unwrap());
    assert_eq!(downloaded, recorded);
    assert_eq!(
        vendor.lock().unwrap().requests[0],
        "/tdx/certification/v4/tcb?fmspc=B0C06F000000&update=early"
    );
}

#[tokio::test]
async fn damaged_download_is_refused_and_the_next_refresh_succeeds() {
    let ((vendor, downloader), store) = (serve().await, Endorsements::new());
    store.add(COLLATERAL.as_bytes()).unwrap();

    vendor.lock().unwrap().is_damaged = true;
    std::assert_matches!(store.refresh(&downloader).await, Err(EndorsementError::Signature));
    vendor.lock().unwrap().is_damaged = false;
    assert_eq!(store.refresh(&downloader).await.unwrap(), 1);
}

#[tokio::test]
async fn vcek_of_an_unnamed_product_is_found_and_a_large_response_refused() {
    let (vendor, downloader) = serve().await;
    assert_eq!(downloader.fetch(&vcek()).await.unwrap(), VCEK);
    let last = vendor.lock().unwrap().requests.pop().unwrap();
    assert_eq!(last, "/vcek/v1/Genoa/0707?blSPL=3&teeSPL=0&snpSPL=8&ucodeSPL=115");

    let endless = EndorsementRequest::SnpRevocationList { product: "Endless".into() };
    assert!(downloader.fetch(&endless).await.unwrap_err().to_string().contains("over 1 MiB"));
}

#[tokio::test]
async fn no_request_is_sent_during_the_pause_that_a_server_demands() {
    let (vendor, downloader) = serve().await;
    let started = Instant::now();
    vendor.lock().unwrap().pause = Some("1");
    downloader.fetch(&vcek()).await.unwrap();
    assert!(started.elapsed().as_secs() >= 1);

    *vendor.lock().unwrap() = Vendor { pause: Some("600"), ..Vendor::default() };
    for _ in 0..2 {
        assert!(
            downloader.fetch(&vcek()).await.unwrap_err().to_string().contains("limits the rate")
        );
    }
    assert_eq!(vendor.lock().unwrap().requests.len(), 1);
}
