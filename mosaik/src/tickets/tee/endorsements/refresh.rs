//! Fetches missing endorsements, and newer ones, through a source that the program supplies.

use std::{collections::BTreeSet, error::Error, fmt, time::Duration};

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use super::{EndorsementError, EndorsementTable, Endorsements};
use crate::{system::clock, tickets::tee::hex};

/// The most requests that wait for a refresh. Peers can cause them with made-up evidence.
/// Further ones are dropped, and recorded when the endorsement is next found missing.
const MAX_MISSING: usize = 256;
/// An endorsement is fetched again this long before it expires.
const REFRESH_BEFORE: SignedDuration = SignedDuration::from_hours(3 * 24);
/// An endorsement that can revoke a key is fetched again after this time, long before it expires. It leaves
/// an hour of a day for the pause between two refreshes.
const REFRESH_AFTER: Duration = Duration::from_secs(23 * 3600);

/// Names an endorsement that is missing, or may have a newer version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum EndorsementRequest {
    /// Intel's TDX collateral, as the JSON form of `dcap_qvl::QuoteCollateralV3`.
    TdxCollateral {
        /// The kind of processor.
        fmspc: [u8; 6],
    },
    /// AMD's certificate of a processor's key (VCEK), as DER or PEM.
    SnpCertificate {
        /// `Milan`, `Genoa` or `Turin`; reports before version 3 omit it.
        product: Option<&'static str>,
        /// The processor's id: 64 bytes, or 8 on Turin.
        chip_id: Vec<u8>,
        /// The versions of boot loader, security processor, SNP firmware and microcode.
        tcb: [u8; 4],
        /// The version of the first mutable code, on Turin.
        fmc: Option<u8>,
    },
    /// The revocation list of one of AMD's roots, as DER or PEM.
    SnpRevocationList {
        /// The product line, such as `Milan`.
        product: String,
    },
}

impl fmt::Display for EndorsementRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TdxCollateral { fmspc } => {
                write!(f, "the TDX collateral for FMSPC {}", hex(fmspc))
            }
            Self::SnpCertificate { chip_id, tcb, .. } => {
                write!(f, "the VCEK of chip {} at TCB {tcb:?}", hex(chip_id))
            }
            Self::SnpRevocationList { product } => write!(f, "AMD's revocation list for {product}"),
        }
    }
}

/// Fetches endorsements from a manufacturer's server, or from a cache in front of it.
pub trait EndorsementSource: Send + Sync {
    /// Fetches one endorsement. The implementation sets its own timeout.
    fn fetch(
        &self,
        request: &EndorsementRequest,
    ) -> impl Future<Output = Result<Vec<u8>, Box<dyn Error + Send + Sync>>> + Send;
}

impl Endorsements {
    /// Fetches the endorsements that were missed while issuing or verifying tickets. Collateral and revocation
    /// lists are fetched again at the first call, then daily, and at each call in their last three days.
    /// Returns the number of downloads. Call it every few minutes: mosaik contacts no manufacturer by itself.
    /// Cancel safe.
    ///
    /// # Errors
    /// The last [`EndorsementError`] that occurred; the other requests were carried out.
    pub async fn refresh(
        &self,
        source: &impl EndorsementSource,
    ) -> Result<usize, EndorsementError> {
        let mut fetched = 0;
        let mut failure = None;
        for request in self.due_requests() {
            let content = source.fetch(&request).await;
            let content = content.map_err(|reason| EndorsementError::NotFetched {
                request: request.clone(),
                reason,
            });
            let added = content.and_then(|content| self.add(&content));

            let mut table = self.table.write();
            // Requests that never succeed must not keep new ones out.
            if added.is_ok() || table.missing.len() > MAX_MISSING / 2 {
                table.missing.remove(&request);
            }
            match added {
                Ok(()) => {
                    fetched += 1;
                    table.fetched_at.insert(request, Instant::now());
                }
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(fetched), Err)
    }

    fn due_requests(&self) -> BTreeSet<EndorsementRequest> {
        let mut table = self.table.write();
        table.fetched_at.retain(|_, at| at.elapsed() < REFRESH_AFTER);

        let soon = clock::now() + REFRESH_BEFORE;
        let is_due = |(request, expiry): &(EndorsementRequest, Timestamp)| {
            *expiry < soon || !table.fetched_at.contains_key(request)
        };
        let due = table.expiries().filter(is_due).map(|(request, _)| request);
        due.chain(table.missing.clone()).collect()
    }

    /// Notes a request for the next refresh.
    pub(in crate::tickets::tee) fn request(&self, request: EndorsementRequest) {
        let missing = &mut self.table.write().missing;
        if missing.len() < MAX_MISSING {
            missing.insert(request);
        }
    }
}

impl EndorsementTable {
    pub(super) fn expiries(&self) -> impl Iterator<Item = (EndorsementRequest, Timestamp)> {
        let held = std::iter::empty();
        #[cfg(feature = "tdx")]
        let held = held.chain(self.intel.expiries());
        #[cfg(feature = "snp")]
        let held = held.chain(self.amd.expiries());
        held
    }
}
