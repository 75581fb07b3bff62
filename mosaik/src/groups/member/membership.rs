//! What members remember of their membership beside the log. They send it to each other, and store it.

use std::collections::{BTreeMap, BTreeSet};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

use crate::{
    groups::types::ids::{IncarnationId, MemberId},
    id::PeerId,
    util::sync::Mutex,
};

/// The most former members that are remembered. Beyond it, those without a copy are forgotten first.
const MAX_FORMER_MEMBERS: usize = 1024;

/// The worker's knowledge of the members beside the log, for scrubs and reports.
#[derive(Default)]
pub(crate) struct SharedMembership {
    pub(crate) notes: Mutex<MembershipNotes>,
    /// The voters that this member has blocked as the leader.
    pub(crate) blocked_voters: ArcSwap<BTreeSet<MemberId>>,
}

/// Its encoding is part of the protocol and of the disk format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipNotes {
    pub(crate) former: FormerMembers,
    /// The members that an operator has evicted, and that are not removed yet.
    pub(crate) evictions: BTreeSet<MemberId>,
    /// A reformed incarnation, and the quorum that it had then.
    pub(crate) reformed_with: Option<(IncarnationId, usize)>,
}

/// The nodes that the group has removed or lost. Of two entries for one node, the greater holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerMembers(BTreeMap<PeerId, FormerMember>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct FormerMember {
    changes: u32,
    has_copy: bool,
}

impl FormerMembers {
    /// Returns the nodes that may still have a copy of the state.
    pub(crate) fn with_copy(&self) -> BTreeSet<PeerId> {
        self.0.iter().filter(|(_, former)| former.has_copy).map(|(peer, _)| *peer).collect()
    }

    /// Returns false if that was known.
    pub(crate) fn set_copy(&mut self, peer: PeerId, has_copy: bool) -> bool {
        let known = self.0.get(&peer).copied().unwrap_or_default();
        if known.has_copy == has_copy {
            return false;
        }

        self.insert(peer, FormerMember { changes: known.changes.saturating_add(1), has_copy });
        true
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (peer, former) in other.0 {
            self.insert(peer, former);
        }
    }

    fn insert(&mut self, peer: PeerId, former: FormerMember) {
        let known = self.0.entry(peer).or_default();
        *known = former.max(*known);

        if self.0.len() > MAX_FORMER_MEMBERS
            && let Some((&forgotten, _)) = self.0.iter().min_by_key(|(_, former)| former.has_copy)
        {
            self.0.remove(&forgotten);
        }
    }
}
