//! Tickets that carry hardware evidence.
//!
//! `configfs` requests evidence from the kernel, `statement` binds it to a peer, and each platform has a folder
//! that packs and verifies it. `policy` is the part that their validators share.

#![cfg_attr(
    not(all(feature = "cca", feature = "snp", feature = "tdx")),
    allow(unused, reason = "each platform uses a part")
)]

#[cfg(feature = "cca")]
pub(crate) mod cca;
mod configfs;
#[cfg(any(feature = "tdx", feature = "snp"))]
mod der;
mod endorsements;
mod evidence;
#[cfg(any(feature = "tdx", feature = "snp"))]
mod files;
mod governed;
mod listing;
mod measurement;
mod platform;
mod policy;
mod refusal;
#[cfg(feature = "snp")]
pub(crate) mod snp;
mod statement;
#[cfg(feature = "tdx")]
pub(crate) mod tdx;

use std::sync::Arc;

use jiff::Timestamp;

#[cfg(feature = "download")]
pub use self::endorsements::Downloader;
use self::statement::{Statement, TicketBody};
pub use self::{
    configfs::{ConfigFs, ReportFiles},
    endorsements::{EndorsementError, EndorsementRequest, EndorsementSource, Endorsements},
    evidence::{Evidence, EvidenceError, EvidenceSource},
    governed::Governed,
    listing::MeasurementListing,
    measurement::{IntoMeasurement, Measurement, MeasurementError},
    platform::Platform,
};
pub(crate) use self::{endorsements::NodeEndorsements, governed::Policy};
use crate::{
    discovery::{
        PeerEntry,
        credential::{Expiration, Ticket},
    },
    util::hex::hex,
};

/// Returns the evidence source of this machine: the kernel, or else Intel's library if it is linked.
pub(crate) fn local_source() -> Arc<dyn EvidenceSource> {
    let kernel = ConfigFs::default();
    #[cfg(feature = "tdx-attest")]
    if matches!(kernel.platform(), Err(EvidenceError::Unsupported)) {
        return Arc::new(tdx::TdxAttest);
    }
    Arc::new(kernel)
}

/// Makes a ticket for the peer of this entry, which is this node. Blocks for as long as the hardware takes.
pub(crate) fn issue(
    peer: &PeerEntry,
    source: &dyn EvidenceSource,
    endorsements: &Endorsements,
    (now, until): (Timestamp, Expiration),
) -> Result<Ticket, EvidenceError> {
    let platform = source.platform()?;
    let (_, is_enabled) = platform.feature();
    if !is_enabled {
        return Err(feature_missing(platform));
    }

    let statement = Statement::of(peer, now, until);
    let evidence = source.evidence(&statement.report_data(platform))?;
    let evidence: Vec<u8> = match platform {
        #[cfg(feature = "tdx")]
        Platform::Tdx => tdx::pack(&evidence, endorsements, now)?,
        #[cfg(feature = "snp")]
        Platform::Snp => snp::pack(&evidence, endorsements)?,
        #[cfg(feature = "cca")]
        Platform::Cca => cca::pack(&evidence)?,
        #[allow(unreachable_patterns, reason = "not if all features are on")]
        _ => return Err(feature_missing(platform)),
    };
    Ok(TicketBody { statement, evidence: evidence.into() }.into_ticket(platform))
}

fn feature_missing(platform: Platform) -> EvidenceError {
    let (feature, _) = platform.feature();
    EvidenceError::FeatureMissing { platform, feature }
}

#[cfg(test)]
fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}
