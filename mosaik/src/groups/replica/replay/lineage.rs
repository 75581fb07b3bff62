//! The ancestors of an incarnation.

use serde::{Deserialize, Serialize};

use crate::groups::types::ids::IncarnationId;

/// The incarnations that a state was reformed from: the first, and the last three.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    root: Option<IncarnationId>,
    recent: [Option<IncarnationId>; 3],
}

impl Lineage {
    /// Returns the lineage of a child of `parent`, whose lineage this is.
    pub(crate) fn with(self, parent: IncarnationId) -> Self {
        let [first, second, _] = self.recent;
        Self { root: self.root.or(Some(parent)), recent: [Some(parent), first, second] }
    }

    pub(crate) fn contains(&self, ancestor: IncarnationId) -> bool {
        self.root == Some(ancestor) || self.recent.contains(&Some(ancestor))
    }

    /// Returns the ancestor that was founded, or `None` if the state was never reformed.
    pub(crate) fn root(&self) -> Option<IncarnationId> {
        self.root
    }
}
