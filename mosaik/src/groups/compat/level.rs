//! The level that members, readers and clients announce.

use serde::{Deserialize, Serialize};

/// The number that a node announces for what it can read. A node of 0.1.5 refuses a peer without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FeatureLevel(u8);

impl FeatureLevel {
    pub(crate) const CURRENT: Self = Self(4);
}
