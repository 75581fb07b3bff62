//! The versions of a group's types in an overview.

use std::{collections::BTreeMap, fmt};

use serde::Serialize;

use crate::{
    groups::{HoldReason, UpgradeHold, UpgradeStatus},
    id::PeerId,
};

/// The version in which a group works, and the progress of its [upgrade](crate::guide::upgrading).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct UpgradeOverview {
    /// The version in which the group works.
    pub agreed: GroupVersion,
    /// The members whose programs have another version, observers included.
    pub others: BTreeMap<PeerId, GroupVersion>,
    /// The members that hold the switch back, once for each reason; empty if none is due.
    pub holds: Vec<HoldOverview>,
}

/// One version of a group's types.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct GroupVersion {
    /// The declared `version`, which a compatible change need not raise.
    pub number: u32,
    /// A short digest of the types.
    pub types: String,
}

/// A member that holds a group's switch back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HoldOverview {
    /// The member.
    pub peer: PeerId,
    /// The reason.
    pub reason: HoldReason,
    /// The reason as the rest of a sentence about the member, such as `runs other types`.
    pub text: &'static str,
}

impl UpgradeOverview {
    /// Returns the view of one member, which knows no other member's version.
    #[must_use]
    pub fn of(member: PeerId, status: &UpgradeStatus) -> Self {
        let hold =
            |&UpgradeHold { peer, reason }| HoldOverview { peer, reason, text: reason.text() };
        let mut overview = Self {
            agreed: GroupVersion {
                number: status.agreed_version,
                types: status.agreed_types.clone(),
            },
            others: BTreeMap::new(),
            holds: status.holds.iter().map(hold).collect(),
        };
        overview.add(member, status);
        overview
    }

    /// Records the version of a member's program.
    pub(super) fn add(&mut self, member: PeerId, status: &UpgradeStatus) {
        let own = GroupVersion { number: status.own_version, types: status.own_types.clone() };
        if own != self.agreed {
            self.others.insert(member, own);
        }
    }
}

impl fmt::Display for GroupVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} (types {:.16})", self.number, self.types)
    }
}
