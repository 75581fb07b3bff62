//! Collateral: what Intel publishes about its processors, and signs.

use std::fmt;

use dcap_qvl::{QuoteCollateralV3, TcbInfo};
use jiff::Timestamp;
use ring::signature::{ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use x509_cert::{
    Certificate,
    crl::CertificateList,
    der::{Decode, Encode},
    time::Time,
};

use crate::{
    system::clock,
    tickets::tee::{der, files},
};

/// Intel's statements about one kind of processor: revocation lists, and which firmware is up to date.
///
/// Unsigned parts and the root certificate are left out.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::tickets::tee) struct Collateral {
    root_revocations: Vec<u8>,
    processor_revocations: Vec<u8>,
    /// The certificate of the key that signs the following, without its issuer, which is the root.
    tcb_signer: Vec<u8>,
    tcb_info: String,
    tcb_signature: Vec<u8>,
    /// `None` if it is the same signer.
    enclave_signer: Option<Vec<u8>>,
    enclave_identity: String,
    enclave_signature: Vec<u8>,
}

/// The certificates that a file of collateral has beside it, and that a ticket leaves out.
pub(in crate::tickets::tee) struct CollateralIssuers {
    root: Option<Vec<u8>>,
    /// The authority for the keys of processors.
    processors: Option<Vec<u8>>,
}

/// The subject and the dates of collateral, not yet verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tickets::tee) struct CollateralVersion {
    /// The kind of processor.
    pub(in crate::tickets::tee) fmspc: [u8; 6],
    /// Grows each time that Intel evaluates firmware anew.
    pub(in crate::tickets::tee) evaluation: u32,
    pub(in crate::tickets::tee) issued_at: Timestamp,
    /// The dates of the processors' and the root's revocation lists, which Intel issues separately.
    lists_issued_at: [Option<Timestamp>; 2],
    pub(in crate::tickets::tee) expires_at: Timestamp,
}

impl Collateral {
    /// Reads the JSON that `dcap-qvl` writes.
    pub(in crate::tickets::tee) fn from_json(json: &[u8]) -> Option<(Self, CollateralIssuers)> {
        let read: QuoteCollateralV3 = serde_json::from_str(&files::text(json)).ok()?;
        let tcb_signer = first_certificate(&read.tcb_info_issuer_chain)?;
        let enclave_signer = first_certificate(&read.qe_identity_issuer_chain)?;
        let issuers = CollateralIssuers {
            root: files::objects(read.tcb_info_issuer_chain.as_bytes()).into_iter().nth(1),
            processors: first_certificate(&read.pck_crl_issuer_chain),
        };

        let collateral = Self {
            root_revocations: read.root_ca_crl,
            processor_revocations: read.pck_crl,
            tcb_info: read.tcb_info,
            tcb_signature: read.tcb_info_signature,
            enclave_signer: (enclave_signer != tcb_signer).then_some(enclave_signer),
            tcb_signer,
            enclave_identity: read.qe_identity,
            enclave_signature: read.qe_identity_signature,
        };
        Some((collateral, issuers))
    }

    /// Returns true if each part has the signature of the certificate that came with it. That rules out
    /// damage; only a validator knows whether the root is Intel's.
    pub(in crate::tickets::tee) fn is_intact(&self, issuers: &CollateralIssuers) -> bool {
        let enclave_signer = self.enclave_signer.as_ref().unwrap_or(&self.tcb_signer);
        let statements = [
            (&self.tcb_signer, &self.tcb_info, &self.tcb_signature),
            (enclave_signer, &self.enclave_identity, &self.enclave_signature),
        ];
        let are_statements_signed = statements.into_iter().all(|(signer, text, signature)| {
            let key = public_key(signer).unwrap_or_default();
            let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key);
            key.verify(text.as_bytes(), signature).is_ok()
        });

        // A file may leave an issuer out, and a missing list has a refusal of its own.
        let objects = [
            (&issuers.root, &self.tcb_signer),
            (&issuers.root, enclave_signer),
            (&issuers.root, &self.root_revocations),
            (&issuers.processors, &self.processor_revocations),
        ];
        let are_objects_signed = objects.into_iter().all(|(issuer, object)| match issuer {
            Some(issuer) if !object.is_empty() => verify_object(issuer, object).is_some(),
            _ => true,
        });
        are_statements_signed && are_objects_signed
    }

    pub(in crate::tickets::tee) fn version(&self) -> Option<CollateralVersion> {
        let info: TcbInfo = serde_json::from_str(&self.tcb_info).ok()?;
        let date = |text: &str| text.parse::<Timestamp>().ok();
        let identity: serde_json::Value = serde_json::from_str(&self.enclave_identity).ok()?;
        let end = date(&info.next_update)?.min(date(identity["nextUpdate"].as_str()?)?);

        let lists = [&self.processor_revocations, &self.root_revocations]
            .map(|der| <CertificateList>::from_der(der).ok().map(|list| list.tbs_cert_list));
        let utc = |time: Time| clock::after(Timestamp::UNIX_EPOCH, time.to_unix_duration());
        let list_ends = lists.iter().filter_map(|list| list.as_ref()?.next_update.map(utc));

        // Collateral for SGX has the same form and the same FMSPC.
        (info.id == "TDX").then_some(CollateralVersion {
            fmspc: fmspc(&info.fmspc)?,
            evaluation: info.tcb_evaluation_data_number,
            issued_at: date(&info.issue_date)?,
            lists_issued_at: lists.each_ref().map(|list| Some(utc(list.as_ref()?.this_update))),
            expires_at: list_ends.fold(end, Ord::min),
        })
    }

    /// Returns the dates of the firmware levels of platforms, and of those of the quoting enclave.
    pub(super) fn level_dates(&self) -> [Vec<Timestamp>; 2] {
        [&self.tcb_info, &self.enclave_identity].map(|statement| {
            let statement: serde_json::Value = serde_json::from_str(statement).unwrap_or_default();
            let levels = statement["tcbLevels"].as_array().into_iter().flatten();
            levels.filter_map(|level| level["tcbDate"].as_str()?.parse().ok()).collect()
        })
    }

    /// Combines two versions: the newer statements on firmware, and the newer of each revocation list.
    pub(in crate::tickets::tee) fn newest(mut both: [(&Self, &CollateralVersion); 2]) -> Self {
        both.sort_by_key(|(_, version)| (version.evaluation, version.issued_at));
        let [(older, of_older), (newer, of_newer)] = both;

        let newest_list = |list: usize| {
            if of_older.lists_issued_at[list] > of_newer.lists_issued_at[list] {
                older
            } else {
                newer
            }
        };
        Self {
            processor_revocations: newest_list(0).processor_revocations.clone(),
            root_revocations: newest_list(1).root_revocations.clone(),
            ..newer.clone()
        }
    }

    /// The same for the verifying library.
    pub(super) fn to_verify(&self) -> QuoteCollateralV3 {
        let tcb_signer = super::pem(&self.tcb_signer);
        QuoteCollateralV3 {
            // It is not read.
            pck_crl_issuer_chain: String::new(),
            root_ca_crl: self.root_revocations.clone(),
            pck_crl: self.processor_revocations.clone(),
            qe_identity_issuer_chain: self
                .enclave_signer
                .as_deref()
                .map_or_else(|| tcb_signer.clone(), super::pem),
            tcb_info_issuer_chain: tcb_signer,
            tcb_info: self.tcb_info.clone(),
            tcb_info_signature: self.tcb_signature.clone(),
            qe_identity: self.enclave_identity.clone(),
            qe_identity_signature: self.enclave_signature.clone(),
            pck_certificate_chain: None,
        }
    }

    /// Returns true if it is in the only form that tickets may carry.
    pub(super) fn is_canonical(&self) -> bool {
        let objects = [&self.root_revocations, &self.processor_revocations, &self.tcb_signer];
        // A missing list has a reason of its own.
        objects
            .into_iter()
            .chain(&self.enclave_signer)
            .all(|object| object.is_empty() || der::is_bounded(object))
            && self.enclave_signer.as_ref() != Some(&self.tcb_signer)
            && [&self.tcb_signature, &self.enclave_signature]
                .iter()
                .all(|signature| signature.len() == 64)
    }

    pub(super) fn has_revocation_lists(&self) -> bool {
        !self.root_revocations.is_empty() && !self.processor_revocations.is_empty()
    }
}

fn fmspc(text: &str) -> Option<[u8; 6]> {
    if text.len() != 12 {
        return None;
    }
    let digits = u64::from_str_radix(text, 16).ok()?;
    digits.to_be_bytes()[2..].try_into().ok()
}

fn public_key(certificate: &[u8]) -> Option<Vec<u8>> {
    let certificate = Certificate::from_der(certificate).ok()?;
    Some(
        certificate
            .tbs_certificate()
            .subject_public_key_info()
            .subject_public_key
            .raw_bytes()
            .to_vec(),
    )
}

/// Verifies the signature of a certificate or of a revocation list.
fn verify_object(issuer: &[u8], object: &[u8]) -> Option<()> {
    let (signed, signature) = match Certificate::from_der(object) {
        Ok(certificate) => {
            (certificate.tbs_certificate().to_der(), certificate.signature().clone())
        }
        Err(_) => {
            let list = <CertificateList>::from_der(object).ok()?;
            (list.tbs_cert_list.to_der(), list.signature)
        }
    };

    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, public_key(issuer)?);
    key.verify(&signed.ok()?, signature.as_bytes()?).ok()
}

fn first_certificate(chain: &str) -> Option<Vec<u8>> {
    files::objects(chain.as_bytes()).into_iter().next()
}

impl fmt::Debug for Collateral {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Collateral").field("version", &self.version()).finish_non_exhaustive()
    }
}
