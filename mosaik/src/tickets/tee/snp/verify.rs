//! Verifies a report up to AMD's root.

use std::sync::LazyLock;

use jiff::Timestamp;
use sev::certs::snp::builtin;

use super::{
    SnpTcb,
    certificate::Certificate,
    report::{SnpEvidence, SnpReport},
};
use crate::tickets::tee::{
    EndorsementRequest, Endorsements, Measurement, refusal::TeeRefusal, statement::decode_strictly,
};

static AMD_ROOTS: LazyLock<Vec<Certificate>> =
    LazyLock::new(|| amd(&[builtin::milan::ark, builtin::genoa::ark, builtin::turin::ark]));
/// The issuers of VCEKs. Those of VLEKs are not built in.
static AMD_ISSUERS: LazyLock<Vec<Certificate>> =
    LazyLock::new(|| amd(&[builtin::milan::ask, builtin::genoa::ask, builtin::turin::ask]));

/// The content of a verified report.
#[derive(Clone, Debug)]
pub(super) struct VerifiedReport {
    pub(super) measurement: Measurement,
    pub(super) host_data: [u8; 32],
    pub(super) tcb: SnpTcb,
    /// The cloud's operator holds the key, not the processor.
    pub(super) is_by_cloud_key: bool,
}

/// The roots, certificates and revocation lists by which a chain is verified.
pub(super) struct ChainPolicy<'a> {
    /// Those that stand in for AMD's.
    pub(super) roots: &'a [Certificate],
    pub(super) endorsements: &'a Endorsements,
    pub(super) are_revocations_required: bool,
}

/// Verifies packed evidence up to a root. Says until when it holds.
pub(super) fn verify(
    packed: &[u8],
    report_data: &[u8; 64],
    trust: &ChainPolicy<'_>,
    now: Timestamp,
) -> Result<(VerifiedReport, Timestamp), TeeRefusal> {
    let packed: SnpEvidence = decode_strictly(packed)?;
    let report = SnpReport::parse(&packed.report)?;

    if report.0.report_data != *report_data {
        return Err(TeeRefusal::ReportData);
    }
    if report.0.policy.debug_allowed() {
        return Err(TeeRefusal::Debug);
    }
    if report.0.policy.migrate_ma_allowed() {
        return Err(TeeRefusal::Migratable);
    }
    if report.0.vmpl != 0 {
        return Err(TeeRefusal::Privilege);
    }

    let signer = match &packed.signer {
        Some(der) => Certificate::parse(der)?,
        None => report.signer_in(trust.endorsements).ok_or(TeeRefusal::NoCollateral)?,
    };
    report.check_signer(&signer)?;
    let until =
        trust.verify_chain(&signer, packed.issuer.as_deref(), now).inspect_err(|refusal| {
            // A certificate that was damaged in its download must give way to the next one.
            if !matches!(refusal, TeeRefusal::Revoked | TeeRefusal::NoRevocationList)
                && trust.endorsements.on_failed_certificate(signer.as_der())
            {
                report.request_signer(trust.endorsements);
            }
        })?;
    if !report.is_signed_by(&signer) {
        return Err(TeeRefusal::Signature);
    }

    let verified = VerifiedReport {
        measurement: report.measurement(),
        host_data: report.0.host_data,
        tcb: report.tcb(),
        is_by_cloud_key: report.is_by_cloud_key(),
    };
    Ok((verified, until))
}

impl ChainPolicy<'_> {
    /// Verifies a VCEK or VLEK up to a root, and returns the date at which that expires.
    pub(super) fn verify_chain(
        &self,
        signer: &Certificate,
        issuer: Option<&[u8]>,
        now: Timestamp,
    ) -> Result<Timestamp, TeeRefusal> {
        let is_issuer = |candidate: &Certificate| signer.names_as_issuer(candidate);
        let issuer = issuer
            .map(Certificate::parse)
            .transpose()?
            .or_else(|| self.endorsements.snp_certificate(is_issuer))
            .or_else(|| AMD_ISSUERS.iter().find(|candidate| is_issuer(candidate)).cloned())
            .ok_or(TeeRefusal::NoCollateral)?;

        let roots = if self.roots.is_empty() { &AMD_ROOTS } else { self.roots };
        let root = roots.iter().find(|root| issuer.verify(root).is_ok());
        let root = root.ok_or(TeeRefusal::UntrustedRoot)?;
        signer.verify(&issuer)?;

        let chain = [root, &issuer, signer];
        if !chain.iter().all(|certificate| certificate.is_valid_at(now)) {
            return Err(TeeRefusal::CertificateExpired);
        }
        let until = self.check_revocations(chain, now)?;
        Ok(chain.iter().map(|certificate| certificate.expires_at()).fold(until, Ord::min))
    }

    /// Checks a chain against the lists that are here, expired ones too. Only the root's can be required: AMD
    /// publishes no other.
    fn check_revocations(
        &self,
        [root, issuer, signer]: [&Certificate; 3],
        now: Timestamp,
    ) -> Result<Timestamp, TeeRefusal> {
        let [of_root, of_issuer] =
            [root, issuer].map(|authority| self.endorsements.snp_revocation_list(authority));
        if of_root.as_ref().is_some_and(|list| list.revokes(issuer))
            || of_issuer.is_some_and(|list| list.revokes(signer))
        {
            return Err(TeeRefusal::Revoked);
        }

        if of_root.is_none() {
            self.endorsements
                .request(EndorsementRequest::SnpRevocationList { product: root.product() });
        }
        if !self.are_revocations_required {
            return Ok(Timestamp::MAX);
        }
        let until = of_root.map(|list| list.expires_at()).filter(|until| now < *until);
        until.ok_or(TeeRefusal::NoRevocationList)
    }
}

/// Certificates that the library brings.
fn amd(certificates: &[fn() -> std::io::Result<sev::certs::snp::Certificate>]) -> Vec<Certificate> {
    let ders = certificates.iter().filter_map(|certificate| certificate().ok()?.to_der().ok());
    ders.filter_map(|der| Certificate::parse(&der).ok()).collect()
}
