//! Verifies a quote up to Intel's root.

use dcap_qvl::{PckCertFlag, QuoteClaims, QuotePolicy, verify::QuoteVerifier};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
    Measurements, Quote,
    collateral::Collateral,
    quote::PackedQuote,
    tcb::{PlatformSetting, TcbStatus},
};
use crate::tickets::tee::{
    EndorsementRequest, Endorsements, Evidence, EvidenceError, refusal::TeeRefusal,
    statement::decode_strictly,
};

/// Bits of a trust domain's attributes: debugging and profiling, and migration.
const DEBUG: u64 = 0x71;
const MIGRATABLE: u64 = 1 << 29;

/// The evidence in a ticket.
#[derive(Serialize, Deserialize)]
pub(super) struct TdxEvidence {
    pub(super) quote: PackedQuote,
    /// For validators that have no valid collateral of their own.
    collateral: Option<Collateral>,
}

/// The content of a verified quote.
#[derive(Clone, Debug)]
pub(super) struct VerifiedQuote {
    pub(super) measurements: Measurements,
    pub(super) status: TcbStatus,
    pub(super) advisories: Vec<String>,
    /// The collateral's `tcbEvaluationDataNumber`.
    pub(super) evaluation: u32,
    /// The date from which a grace period counts.
    pub(super) tcb_date: Timestamp,
    pub(super) tcb_svn: [u8; 16],
    pub(super) settings: Vec<PlatformSetting>,
}

/// Packs the evidence of this machine for a ticket.
pub(in crate::tickets::tee) fn pack(
    evidence: &Evidence,
    endorsements: &Endorsements,
    now: Timestamp,
) -> Result<Vec<u8>, EvidenceError> {
    let quote = Quote::of_evidence(evidence)?;
    let collateral = quote.fmspc().and_then(|fmspc| {
        let valid = endorsements.collateral(fmspc).filter(|(_, version)| now < version.expires_at);
        if valid.is_none() {
            let missing = EndorsementRequest::TdxCollateral { fmspc };
            tracing::warn!("the node's ticket lacks {missing}: add it to the endorsements, here or at each peer");
        }
        valid.map(|(collateral, _)| collateral)
    });

    let packed =
        crate::schema::encode(&TdxEvidence { quote: PackedQuote::of(&quote)?, collateral });
    packed.map(Into::into).map_err(|error| EvidenceError::Unusable(error.to_string()))
}

/// Verifies packed evidence up to one of the roots, or Intel's if there are none. Returns its content and
/// the date at which the verification expires.
pub(super) fn verify(
    packed: &[u8],
    report_data: &[u8; 64],
    (roots, endorsements): (&[Vec<u8>], Option<&Endorsements>),
    now: Timestamp,
) -> Result<(VerifiedQuote, Timestamp), TeeRefusal> {
    let packed: TdxEvidence = decode_strictly(packed)?;
    if !packed.quote.is_of_domain() {
        return Err(TeeRefusal::OtherPlatform);
    }
    let quote = packed.quote.unpack().ok_or(TeeRefusal::Malformed)?;
    if quote.report_data() != *report_data {
        return Err(TeeRefusal::ReportData);
    }

    let attributes = u64::from_le_bytes(quote.report().td_attributes);
    if attributes & DEBUG != 0 {
        return Err(TeeRefusal::Debug);
    }
    if attributes & MIGRATABLE != 0 {
        return Err(TeeRefusal::Migratable);
    }

    let fmspc = quote.fmspc().ok_or(TeeRefusal::Certificate)?;
    let collateral = match endorsements.and_then(|store| store.collateral(fmspc)) {
        Some((own, version)) if now < version.expires_at => own,
        Some((own, version)) => {
            // A revocation outlasts the collateral that reported it.
            let last_valid = version.expires_at - SignedDuration::from_secs(1);
            if matches!(verify_to_roots(roots, &quote, &own, last_valid), Err(TeeRefusal::Revoked))
            {
                return Err(TeeRefusal::Revoked);
            }

            let carried = packed.collateral.ok_or(TeeRefusal::CollateralExpired)?;
            check_carried(carried, fmspc, version.evaluation)?
        }
        None => check_carried(packed.collateral.ok_or(TeeRefusal::NoCollateral)?, fmspc, 0)?,
    };

    let claims = verify_to_roots(roots, &quote, &collateral, now)?;
    let until = i64::try_from(claims.earliest_expiration_date).ok();
    let until = until.and_then(|seconds| Timestamp::from_second(seconds).ok());

    let verified = VerifiedQuote {
        measurements: quote.measurements(),
        status: claims.tcb.status.into(),
        evaluation: claims.tcb.eval_data_number,
        tcb_date: tcb_date(&claims, &collateral).ok_or(TeeRefusal::Collateral)?,
        tcb_svn: quote.report().tee_tcb_svn,
        settings: settings(&claims),
        advisories: claims.tcb.advisory_ids,
    };
    Ok((verified, until.ok_or(TeeRefusal::Collateral)?))
}

/// Checks the collateral in a ticket, which is used only if the validator has no valid one.
///
/// Intel signs the parts of collateral separately, so a peer can pair the newest TCB info with a revocation
/// list from before its own revocation. For that reason its collateral neither overrides ours nor is kept.
fn check_carried(
    carried: Collateral,
    fmspc: [u8; 6],
    min_evaluation: u32,
) -> Result<Collateral, TeeRefusal> {
    if !carried.is_canonical() {
        return Err(TeeRefusal::Collateral);
    }

    let version = carried.version().ok_or(TeeRefusal::Collateral)?;
    if version.fmspc != fmspc {
        return Err(TeeRefusal::OtherFmspc);
    }
    if version.evaluation < min_evaluation {
        return Err(TeeRefusal::RolledBack);
    }
    Ok(carried)
}

fn verify_to_roots(
    roots: &[Vec<u8>],
    quote: &Quote,
    collateral: &Collateral,
    now: Timestamp,
) -> Result<QuoteClaims, TeeRefusal> {
    if !collateral.has_revocation_lists() {
        return Err(TeeRefusal::NoRevocationList);
    }

    let intel = roots.is_empty().then(QuoteVerifier::new_prod);
    let verifiers = roots.iter().cloned().map(QuoteVerifier::new).chain(intel);
    verifiers
        .map(|verifier| verify_with(verifier, quote, collateral, now))
        .find(|result| !matches!(result, Err(TeeRefusal::UntrustedRoot)))
        .unwrap_or(Err(TeeRefusal::UntrustedRoot))
}

/// Returns the date of the first update that the platform or its quoting enclave lacks. A firmware's own date
/// says nothing of when it became out of date, and counts only if the collateral lists no later one.
fn tcb_date(claims: &QuoteClaims, collateral: &Collateral) -> Option<Timestamp> {
    let [of_platforms, of_enclaves] = collateral.level_dates();
    let next = |own, all: Vec<_>| all.into_iter().filter(|date| *date > own).min().unwrap_or(own);

    let platform = Timestamp::from_second(claims.platform.tcb_date_tag.try_into().ok()?).ok()?;
    let platform = next(platform, of_platforms);
    let enclave = &claims.qe.tcb_level;
    match enclave.tcb_status.into() {
        TcbStatus::UpToDate => Some(platform),
        _ => Some(platform.min(next(enclave.tcb_date.parse().ok()?, of_enclaves))),
    }
}

fn verify_with(
    verifier: QuoteVerifier,
    quote: &Quote,
    collateral: &Collateral,
    now: Timestamp,
) -> Result<QuoteClaims, TeeRefusal> {
    let now = u64::try_from(now.as_second()).unwrap_or(0);
    let policy = QuotePolicy::claims_only(now);
    let claims =
        verifier.verify_with_policy(quote.as_bytes(), collateral.to_verify(), now, &policy);
    claims.map_err(|error| refusal(&format!("{error:#}")))
}

/// Classifies the library's error, which is only text. Every result is a refusal.
fn refusal(error: &str) -> TeeRefusal {
    let reasons = [
        ("UnknownIssuer", TeeRefusal::UntrustedRoot),
        // It was signed by another root.
        ("root CA CRL", TeeRefusal::UntrustedRoot),
        ("UnknownRevocationStatus", TeeRefusal::NoRevocationList),
        ("Revoked", TeeRefusal::Revoked),
        ("revoked", TeeRefusal::Revoked),
        ("future", TeeRefusal::CollateralNotYetValid),
        ("NotValidYet", TeeRefusal::CollateralNotYetValid),
        ("xpired", TeeRefusal::CollateralExpired),
        ("for tcb_info", TeeRefusal::Collateral),
        ("for qe_identity", TeeRefusal::Collateral),
        ("CRL", TeeRefusal::Collateral),
        ("Crl", TeeRefusal::Collateral),
        ("TCB level", TeeRefusal::Tcb),
        ("ISVSVN", TeeRefusal::Tcb),
        ("SEPT_VE_DISABLE", TeeRefusal::Configuration),
        ("TD attributes", TeeRefusal::Configuration),
        ("SERVTD", TeeRefusal::Configuration),
        ("service TD", TeeRefusal::Configuration),
        ("certificate", TeeRefusal::Certificate),
    ];

    let reason = reasons.into_iter().find(|(words, _)| error.contains(words));
    tracing::debug!(error, "a quote was refused");
    reason.map_or(TeeRefusal::Signature, |(_, refusal)| refusal)
}

fn settings(claims: &QuoteClaims) -> Vec<PlatformSetting> {
    let pck = &claims.platform.pck;
    let flags = [
        (PlatformSetting::Smt, pck.smt_enabled),
        (PlatformSetting::DynamicPlatform, pck.dynamic_platform),
        (PlatformSetting::CachedKeys, pck.cached_keys),
    ];
    let set = flags.into_iter().filter(|(_, flag)| matches!(flag, PckCertFlag::True));
    set.map(|(setting, _)| setting).collect()
}

/// The quote in packed evidence.
pub(in crate::tickets::tee) fn unpack(packed: &[u8]) -> Option<Vec<u8>> {
    let packed: TdxEvidence = decode_strictly(packed).ok()?;
    Some(packed.quote.unpack()?.as_bytes().to_vec())
}
