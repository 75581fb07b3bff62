//! A node's report about its attestation.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{id::UniqueId, schema, transport::AccessRecord};

/// The time before the expiry of collateral from which the log and `status` warn of it.
const EXPIRY_WARNING: SignedDuration = SignedDuration::from_hours(7 * 24);

/// What a node runs, which policies it follows, and whom it refuses. Without attestation, it has at most a
/// storage key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AttestationReport {
    /// True if the node is [confidential](crate::network::NetworkBuilder::confidential).
    pub is_confidential: bool,
    /// The measurements in its ticket, such as `mrtd`, as hexadecimal digits.
    pub measurements: BTreeMap<String, String>,
    /// Its governed policies, by their names.
    pub policies: BTreeMap<String, PolicyReport>,
    /// The date at which the first collateral or revocation list expires, in its own endorsements or in those
    /// of its validators.
    #[serde(default, with = "schema::date::optional")]
    pub collateral_expires: Option<Timestamp>,
    /// The nodes that have failed their last check by attestation, at most 256. It may be one of them itself.
    pub refusals: Vec<AccessRecord>,
    /// The fingerprint of its storage key, if it has one.
    #[serde(default)]
    pub storage_key: Option<[u8; 12]>,
}

/// A node's state of a governed policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PolicyReport {
    /// The epoch of its document; without one, the lowest that its data allows.
    pub epoch: u64,
    /// The id of its document's [ticket](crate::tickets::Ticket::id). Without one, it admits nobody.
    pub document: Option<UniqueId>,
}

impl AttestationReport {
    /// Returns the expiry of the collateral, if less than a week is left at this date.
    #[must_use]
    pub fn expiring_collateral(&self, now: Timestamp) -> Option<Timestamp> {
        self.collateral_expires.filter(|date| is_soon(*date, now))
    }
}

/// Returns true if it is time to warn of an expiry.
pub(crate) fn is_soon(expiry: Timestamp, now: Timestamp) -> bool {
    expiry.duration_since(now) < EXPIRY_WARNING
}
