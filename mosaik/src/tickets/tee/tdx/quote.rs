//! Quotes: the reports of trust domains, and the form in which they travel.

use std::fmt;

use bytes::Bytes;
use dcap_qvl::{
    intel::extract_cert_chain,
    quote::{AuthData, Quote as DcapQuote, TDReport10},
};
use serde::{Deserialize, Serialize};

use super::Measurements;
use crate::tickets::tee::{Evidence, EvidenceError, Platform, der};

/// The longest quote that is read, in bytes; that of a real machine takes 5,000.
/// A longer one is refused as `malformed`.
const MAX_QUOTE: usize = 16 * 1024;
/// The header's `tee_type` of a trust domain.
const TEE_TYPE: u32 = 0x81;
/// Certification data that hold the report of the quoting enclave, and a chain of certificates.
const QE_REPORT: u16 = 6;
const PCK_CHAIN: u16 = 5;

/// The report of a trust domain, signed by its processor's quoting enclave.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Quote {
    bytes: Bytes,
    parsed: DcapQuote,
    report: TDReport10,
}

impl Quote {
    /// Parses a quote without verifying it. Returns `None` if it is no quote of a trust domain.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        if bytes.len() > MAX_QUOTE {
            return None;
        }

        let parsed = DcapQuote::parse(bytes).ok()?;
        if parsed.header.tee_type != TEE_TYPE {
            return None;
        }

        let report = *parsed.report.as_td10()?;
        Some(Self { bytes: Bytes::copy_from_slice(bytes), parsed, report })
    }

    /// Reads the quote in evidence.
    pub(crate) fn of_evidence(evidence: &Evidence) -> Result<Self, EvidenceError> {
        let unusable = |reason: &str| EvidenceError::Unusable(reason.to_owned());
        if evidence.platform != Platform::Tdx {
            return Err(unusable("it is no quote of Intel TDX"));
        }
        Self::parse(&evidence.report)
            .ok_or_else(|| unusable("it is no DCAP quote of a trust domain, version 4 or 5"))
    }

    /// The quote as it was read.
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the measurements of the trust domain.
    pub(crate) const fn measurements(&self) -> Measurements {
        let report = &self.report;
        Measurements::new(
            report.mr_td,
            [report.rt_mr0, report.rt_mr1, report.rt_mr2, report.rt_mr3],
        )
    }

    /// Returns the 64 bytes that the program put into the quote.
    pub(crate) const fn report_data(&self) -> [u8; 64] {
        self.report.report_data
    }

    pub(super) const fn report(&self) -> &TDReport10 {
        &self.report
    }

    /// Names the kind of processor: collateral is about one of them.
    pub(super) fn fmspc(&self) -> Option<[u8; 6]> {
        dcap_qvl::intel::quote_fmspc(&self.parsed).ok()
    }
}

impl fmt::Debug for Quote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quote")
            .field("bytes", &self.bytes.len())
            .field("measurements", &self.measurements())
            .finish_non_exhaustive()
    }
}

/// The signed parts of a quote. Hosts pad quotes, and certificates are text in them that
/// can be written in many ways: of this form there is only one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PackedQuote {
    /// Header and report.
    signed: Vec<u8>,
    signature: Vec<u8>,
    key: Vec<u8>,
    /// The report of the quoting enclave, which vouches for the key.
    enclave: Vec<u8>,
    enclave_signature: Vec<u8>,
    enclave_data: Vec<u8>,
    /// The certificate of the processor's key, and that of its issuer.
    certificates: [Vec<u8>; 2],
}

impl PackedQuote {
    /// Fails if the quote does not bring the certificate of its processor's key.
    pub(super) fn of(quote: &Quote) -> Result<Self, EvidenceError> {
        let unusable = |reason: &str| EvidenceError::Unusable(reason.to_owned());
        let AuthData::V4(data) = &quote.parsed.auth_data else {
            return Err(unusable("its quote has an old format"));
        };
        let chain = extract_cert_chain(&quote.parsed).unwrap_or_default();
        // The root follows; the verifier has its own copy.
        let Some((certificates, _)) = chain.split_first_chunk::<2>() else {
            return Err(unusable("its quote does not bring the processor's certificate"));
        };

        let signed = quote.bytes.get(..quote.parsed.signed_length());
        let enclave = &data.qe_report_data;
        Ok(Self {
            signed: signed.unwrap_or_default().to_vec(),
            signature: data.ecdsa_signature.to_vec(),
            key: data.ecdsa_attestation_key.to_vec(),
            enclave: enclave.qe_report.to_vec(),
            enclave_signature: enclave.qe_report_signature.to_vec(),
            enclave_data: enclave.qe_auth_data.data.clone(),
            certificates: certificates.clone(),
        })
    }

    /// Returns true if the header identifies a trust domain.
    pub(super) fn is_of_domain(&self) -> bool {
        self.signed.get(4..8) == Some(&TEE_TYPE.to_le_bytes()[..])
    }

    /// Returns true if the parser will find each length field where it is written. It allocates up to 1 MiB for
    /// one that it reads from other bytes.
    fn has_right_lengths(&self) -> bool {
        // The version, and from version 5 on the kind of report.
        let signed = match (self.signed.get(..2), self.signed.get(48..50)) {
            (Some([4, 0]), _) => 48 + 584,
            (Some([5, 0]), Some([2, 0])) => 54 + 584,
            (Some([5, 0]), Some([3, 0])) => 54 + 648,
            (Some([5, 0]), Some([4, 0])) => 54 + 885,
            _ => return false,
        };

        let parts =
            [&self.signed, &self.signature, &self.key, &self.enclave, &self.enclave_signature];
        parts.map(Vec::len) == [signed, 64, 64, 384, 64]
            && self.certificates.iter().all(|certificate| der::is_bounded(certificate))
    }

    /// Returns the quote in the form that verifiers expect.
    pub(super) fn unpack(&self) -> Option<Quote> {
        if !self.has_right_lengths() {
            return None;
        }

        let chain: String = self.certificates.iter().map(|der| super::pem(der)).collect();
        let enclave = [
            &self.enclave[..],
            &self.enclave_signature,
            &u16::try_from(self.enclave_data.len()).ok()?.to_le_bytes(),
            &self.enclave_data,
            &PCK_CHAIN.to_le_bytes(),
            &length(chain.as_bytes())?,
            chain.as_bytes(),
        ]
        .concat();
        let kind = QE_REPORT.to_le_bytes();
        let size = length(&enclave)?;
        let data = [&self.signature[..], &self.key, &kind, &size, &enclave].concat();
        let quote = [&self.signed[..], &length(&data)?, &data].concat();

        let quote = Quote::parse(&quote)?;
        // Parts of other lengths could make the same quote.
        (Self::of(&quote).ok()? == *self).then_some(quote)
    }
}

fn length(bytes: &[u8]) -> Option<[u8; 4]> {
    Some(u32::try_from(bytes.len()).ok()?.to_le_bytes())
}
