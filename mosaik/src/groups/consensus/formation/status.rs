//! The status that a node sends to its bonded peers.

use serde::{Deserialize, Serialize};

use crate::groups::{
    consensus::raft::Timing,
    replica::replay::Lineage,
    types::ids::{IncarnationId, MemberId},
};

/// A node's progress in entering an incarnation, as its peers see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// In no incarnation.
    Idle,
    /// Founds or joins an incarnation that is not open; its log is empty.
    Founding,
    /// Joins an open incarnation; its log is empty.
    Joining,
    /// Its log is not empty.
    Member,
}

/// The end of a Raft log. A later one is longer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    pub(super) term: u64,
    pub(super) index: u64,
}

/// A node's part in a reforming.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum QuorumStatus {
    /// It is a member with a quorum, or has no log to go on from.
    #[default]
    Intact,
    /// It is a member without a quorum. Holds the end of its log, if it may reform.
    Lost(Option<LogPosition>),
    /// It retains a log that ends at this application index, and looks for a leader.
    Retaining { index: u64 },
    /// It is starting an incarnation from its retained log.
    Reforming,
}

/// A node's state in the group, sent at the start of each bond and on each change.
///
/// The receiver accepts statuses only from the current bond, in order. A new [`MemberId`] proves
/// that the node's previous member is dead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormationStatus {
    pub(crate) member: MemberId,
    /// Only reads: neither founds nor votes.
    pub(crate) observer: bool,
    /// Prefers not to vote or lead.
    pub(crate) reluctant: bool,
    pub(crate) stage: Stage,
    /// `None` exactly if idle.
    pub(crate) incarnation: Option<IncarnationId>,
    /// The leader known to the node, which may be the node itself.
    pub(crate) leader: Option<MemberId>,
    /// The node leads, and has applied the first entry of its own term.
    pub(crate) leading: bool,
    /// The incarnation has opened for commands.
    pub(crate) open: bool,
    /// The winner, if the incarnation has yielded and so accepts no more commands.
    pub(crate) yielded_to: Option<IncarnationId>,
    /// The last application index in its log. Only a leader keeps it current, to about a second.
    pub(crate) index: u64,
    pub(crate) voters: u16,
    /// The Raft timing of the incarnation, which joiners adopt. An idle node sends its own.
    pub(crate) timing: Timing,
    pub(crate) quorum: QuorumStatus,
    pub(crate) lineage: Lineage,
    /// Only nodes with equal values found together.
    pub(crate) founding_quorum: FoundingQuorum,
    /// The state began with a backup. The worker sends it, since its own fields follow this type's.
    #[serde(skip)]
    pub(crate) is_restored: bool,
    /// The node never founds. The worker sends this too.
    #[serde(skip)]
    pub(crate) joins_only: bool,
}

/// The promises that a node requires of a founding that it takes part in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FoundingQuorum {
    /// Those of the voters.
    #[default]
    Voters,
    /// Those of this many members: a majority of the expected founders, and more than the n of
    /// `Strict(n)`.
    Members(usize),
    /// The node takes part in no founding, since an incarnation may still count on its promise.
    Promised,
}

impl FormationStatus {
    /// Returns true if both are of an open incarnation, and differ only in the leader and the contact to it.
    pub(super) fn differs_only_in_leadership(&self, earlier: &Self) -> bool {
        let Self { leader, leading, index, quorum, .. } = *earlier;
        self.open
            && matches!(self.quorum, QuorumStatus::Intact | QuorumStatus::Lost(_))
            && *earlier == Self { leader, leading, index, quorum, ..self.clone() }
    }

    /// Returns the incarnation if the node is one of its founders or members.
    pub(crate) fn inside(&self) -> Option<IncarnationId> {
        match self.stage {
            Stage::Founding | Stage::Member => self.incarnation,
            Stage::Idle | Stage::Joining => None,
        }
    }

    pub(super) fn is_member_of(&self, incarnation: IncarnationId) -> bool {
        self.stage == Stage::Member && self.incarnation == Some(incarnation)
    }

    pub(super) fn leads(&self, incarnation: IncarnationId) -> bool {
        self.leading && self.is_member_of(incarnation)
    }

    /// Returns true if the node leads an incarnation that accepts commands.
    pub(super) fn leads_open(&self) -> bool {
        self.leading && self.open && self.yielded_to.is_none() && self.stage == Stage::Member
    }

    /// Returns true if the node's incarnation is open, or has the `voters` that opening takes.
    pub(super) fn may_open(&self, voters: usize) -> bool {
        self.open || usize::from(self.voters) >= voters
    }

    /// Returns true if the node counts among those that could found the group.
    pub(crate) const fn is_founder(&self) -> bool {
        !self.observer && !self.joins_only
    }

    /// Returns true if the node can take part in a founding now.
    pub(super) fn may_found(&self) -> bool {
        self.is_founder() && self.stage == Stage::Idle && self.quorum == QuorumStatus::Intact
    }
}
