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
    /// Follows the id of a member for which a leader of 0.1.4 holds an operator's request back.
    pub(crate) const HOLDS_BACK: &str =
        "it or a reader of it runs an earlier release of mosaik; upgrade it first";
    /// The response to a leader of 0.1.4 that asks whether a member's readers lack hashed keys, and for
    /// their level.
    pub(crate) const OF_READERS: (bool, Option<Self>) = (false, Some(Self::CURRENT));
}
