//! The level that members, readers and clients announce.

use serde::{Deserialize, Serialize};

/// The number that a node announces for what it can read. Level 4 began with 0.1.4. Earlier releases
/// announce none, and their members and readers are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FeatureLevel(u8);

impl FeatureLevel {
    pub(crate) const CURRENT: Self = Self(4);
    /// The protocol of a node that announces a level, in the text of a refusal.
    pub(crate) const ANNOUNCED: &str = "that of 0.1.4 or later";
}
