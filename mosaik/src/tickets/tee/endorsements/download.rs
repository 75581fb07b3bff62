//! Downloads endorsements from Intel's PCS or a PCCS, and from AMD's KDS.
//!
//! The client of `dcap-qvl` is not used: it would add a second library of cryptography to the program's TLS.

use std::{error::Error, io, time::Duration};

use percent_encoding::percent_decode;
use reqwest::{Client, StatusCode, header::HeaderMap};
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

use super::{EndorsementRequest, EndorsementSource, MAX_BYTES};
use crate::{system::tls::TlsRoots, util::hex::hex};

const INTEL_PCS: &str = "https://api.trustedservices.intel.com";
/// The revocation list of Intel's root, which only a PCCS serves among the others.
const INTEL_ROOT_LIST: &str = "https://certificates.trustedservices.intel.com/IntelSGXRootCA.der";
const AMD_KDS: &str = "https://kdsintf.amd.com";

/// The longest time for one response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a server has refused a request as too early, unless it names another. It is AMD's limit.
const DEFAULT_PAUSE: Duration = Duration::from_secs(10);
/// The longest pause that a request waits for. During a longer one it fails, and is not sent.
const LONGEST_WAIT: Duration = Duration::from_secs(30);
/// The longest pause that a server can demand, so that a revocation is still fetched within a day.
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);

type DownloadError = Box<dyn Error + Send + Sync>;

/// Fetches endorsements from the manufacturers, for [`Endorsements::refresh`](super::Endorsements::refresh).
///
/// It sends each server one request at a time, and none during the pause that a server demands.
///
/// ```no_run
/// # async fn example(endorsements: mosaik::tee::Endorsements) -> anyhow::Result<()> {
/// let downloader = mosaik::tee::Downloader::new().with_early_updates();
/// endorsements.refresh(&downloader).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use]
pub struct Downloader {
    intel: VendorServer,
    amd: VendorServer,
    /// The value of Intel's parameter `update`.
    update: &'static str,
    roots: TlsRoots,
}

#[derive(Debug)]
struct VendorServer {
    url: String,
    /// The time before which it takes no request. It is locked during each.
    not_before: Mutex<Option<Instant>>,
}

struct Download {
    headers: HeaderMap,
    body: Vec<u8>,
}

impl Default for Downloader {
    fn default() -> Self {
        Self::new()
    }
}

impl Downloader {
    /// Downloads from Intel's provisioning certification service (PCS) and AMD's key distribution service (KDS).
    pub fn new() -> Self {
        Self {
            intel: VendorServer::at(INTEL_PCS),
            amd: VendorServer::at(AMD_KDS),
            update: "standard",
            roots: TlsRoots::default(),
        }
    }

    /// Downloads Intel's collateral from a caching service (PCCS), such as `https://pccs.internal:8081`.
    pub fn with_pccs(self, url: &str) -> Self {
        // Intel's own settings name a PCCS with this path.
        let url = url.trim().trim_end_matches('/').trim_end_matches("/sgx/certification/v4");
        Self { intel: VendorServer::at(url), ..self }
    }

    /// Downloads AMD's certificates and revocation lists from a cache with the paths of its KDS.
    pub fn with_kds(self, url: &str) -> Self {
        Self { amd: VendorServer::at(url.trim().trim_end_matches('/')), ..self }
    }

    /// Requests the collateral that calls firmware out of date when a flaw is disclosed (`update=early`).
    /// Intel's standard collateral does so about a year later.
    pub fn with_early_updates(self) -> Self {
        Self { update: "early", ..self }
    }

    /// Trusts these [certificates](TlsRoots) too, such as the self-signed one of a PCCS.
    ///
    /// # Errors
    /// If it is no certificate in PEM.
    pub fn with_tls_root(mut self, certificate: impl AsRef<[u8]>) -> io::Result<Self> {
        self.roots.extend(TlsRoots::from_pem(certificate)?);
        Ok(self)
    }

    fn client(&self) -> Result<Client, DownloadError> {
        let tls = self.roots.config().client_config(iroh::tls::default_provider())?;
        Ok(Client::builder().tls_backend_preconfigured(tls).timeout(TIMEOUT).build()?)
    }

    /// Returns the JSON form of `dcap_qvl::QuoteCollateralV3`.
    async fn collateral(&self, client: &Client, fmspc: &[u8]) -> Result<Vec<u8>, DownloadError> {
        let Self { intel, update, .. } = self;
        let get = async |tee, path: &str| {
            intel.get(client, &format!("{}/{tee}/certification/v4/{path}", intel.url)).await
        };

        let fmspc = hex(fmspc).to_uppercase();
        let info = get("tdx", &format!("tcb?fmspc={fmspc}&update={update}")).await?;
        let identity = get("tdx", &format!("qe/identity?update={update}")).await?;
        // All processors with TDX have their certificates from the authority for platforms.
        let list = get("sgx", "pckcrl?ca=platform&encoding=der").await?;
        let root_list = match intel.url.as_str() {
            INTEL_PCS => intel.get(client, INTEL_ROOT_LIST).await?,
            _ => get("sgx", "rootcacrl").await?,
        };

        let (tcb_info, tcb_signature) = info.statement("tcbInfo")?;
        let (qe_identity, qe_signature) = identity.statement("enclaveIdentity")?;
        let tcb_chain = info
            .chain("TCB-Info-Issuer-Chain")
            .or_else(|_| info.chain("SGX-TCB-Info-Issuer-Chain"));
        let collateral = json!({
            "pck_crl_issuer_chain": list.chain("SGX-PCK-CRL-Issuer-Chain")?,
            "root_ca_crl": root_list.digits(),
            "pck_crl": list.digits(),
            "tcb_info_issuer_chain": tcb_chain?,
            "tcb_info": tcb_info,
            "tcb_info_signature": tcb_signature,
            "qe_identity_issuer_chain": identity.chain("SGX-Enclave-Identity-Issuer-Chain")?,
            "qe_identity": qe_identity,
            "qe_identity_signature": qe_signature,
        });
        Ok(collateral.to_string().into())
    }
}

impl EndorsementSource for Downloader {
    async fn fetch(&self, request: &EndorsementRequest) -> Result<Vec<u8>, DownloadError> {
        let client = self.client()?;
        let of_amd = async |product: &str, path: &str| {
            let url = format!("{}/vcek/v1/{product}/{path}", self.amd.url);
            self.amd.get(&client, &url).await.map(|download| download.body)
        };

        match request {
            EndorsementRequest::TdxCollateral { fmspc } => self.collateral(&client, fmspc).await,
            EndorsementRequest::SnpRevocationList { product } => of_amd(product, "crl").await,
            EndorsementRequest::SnpCertificate { product, chip_id, tcb, fmc } => {
                let [bootloader, tee, snp, microcode] = tcb;
                let fmc = fmc.map(|fmc| format!("fmcSPL={fmc}&")).unwrap_or_default();
                let chip = hex(chip_id);
                let path = format!(
                    "{chip}?{fmc}blSPL={bootloader}&teeSPL={tee}&snpSPL={snp}&ucodeSPL={microcode}"
                );

                // Only the reports of these two can be too old to name their product.
                match of_amd(product.unwrap_or("Milan"), &path).await {
                    Err(_) if product.is_none() => of_amd("Genoa", &path).await,
                    certificate => certificate,
                }
            }
        }
    }
}

impl VendorServer {
    fn at(url: &str) -> Self {
        Self { url: url.to_owned(), not_before: Mutex::default() }
    }

    /// Sends a request, and once more if the server refuses it as too early.
    async fn get(&self, client: &Client, url: &str) -> Result<Download, DownloadError> {
        let mut not_before = self.not_before.lock().await;
        for _ in 0..2 {
            match *not_before {
                Some(end) if end > Instant::now() + LONGEST_WAIT => break,
                Some(end) => sleep_until(end).await,
                None => {}
            }

            // The error's own text names only the URL.
            let failed = |error: reqwest::Error| format!("{:#}", anyhow::Error::new(error));
            let response = client.get(url).send().await.map_err(failed)?;
            if response.status() != StatusCode::TOO_MANY_REQUESTS {
                return Download::read(response.error_for_status()?).await;
            }

            let seconds = response.headers().get("Retry-After");
            let seconds = seconds.and_then(|value| value.to_str().ok()?.parse().ok());
            let pause = seconds.map_or(DEFAULT_PAUSE, Duration::from_secs).min(LONGEST_PAUSE);
            *not_before = Some(Instant::now() + pause);
        }
        Err(format!("{} limits the rate of requests; the next refresh tries again", self.url)
            .into())
    }
}

impl Download {
    async fn read(mut response: reqwest::Response) -> Result<Self, DownloadError> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            body.extend(chunk);
            if body.len() as u64 > MAX_BYTES {
                return Err(format!("{} has sent over 1 MiB", response.url()).into());
            }
        }
        Ok(Self { headers: response.headers().clone(), body })
    }

    /// Returns the certificates in a header.
    fn chain(&self, header: &str) -> Result<String, DownloadError> {
        let value =
            self.headers.get(header).ok_or(format!("the response lacks the header {header}"))?;
        Ok(percent_decode(value.as_bytes()).decode_utf8()?.into_owned())
    }

    /// Returns a revocation list as hexadecimal digits, which is how a PCCS may send it.
    fn digits(&self) -> String {
        match self.body.trim_ascii() {
            digits if digits.iter().all(u8::is_ascii_hexdigit) => {
                String::from_utf8_lossy(digits).into()
            }
            _ => hex(&self.body),
        }
    }

    /// Returns the text of a signed field as it was sent, since the signature covers that, and the signature.
    fn statement(&self, field: &str) -> Result<(&str, serde_json::Value), DownloadError> {
        let signature =
            serde_json::from_slice::<serde_json::Value>(&self.body)?.get("signature").cloned();
        let after_name = str::from_utf8(&self.body)?.split_once(&format!("\"{field}\""));
        let rest = after_name.and_then(|(_, rest)| rest.trim_start().strip_prefix(':'));
        let (rest, signature) =
            rest.zip(signature).ok_or(format!("the response lacks a signed {field}"))?;

        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next().transpose()?;
        Ok((rest[..values.byte_offset()].trim_start(), signature))
    }
}
