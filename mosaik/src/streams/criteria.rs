//! A consumer's filter on the items of a stream.

use serde::{Deserialize, Serialize};

use crate::schema::Datum;

/// Selects the items of a stream that a consumer wants. At present it always selects all.
///
/// It travels in the request for a channel, so that a later version can have conditions that the producer
/// applies before anything is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(hidden)]
pub struct Criteria {}

impl Criteria {
    /// Returns true if the consumer wants this item, which at present it always does.
    #[must_use]
    pub const fn matches<D: Datum>(&self, _item: &D) -> bool {
        true
    }
}
