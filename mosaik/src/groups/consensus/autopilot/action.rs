//! The actions that the autopilot plans, and their reasons.

use std::collections::BTreeSet;

use crate::groups::types::ids::MemberId;

/// The reason for a membership change or a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// A previous leader did not finish a joint configuration.
    Unfinished,
    /// The node asked to join.
    JoinRequested,
    /// The learner has caught up and has been healthy for long enough.
    Stable,
    /// There is an even number of voters.
    Even,
    /// The member's node is bonded with another session, so the member's log is gone.
    Restarted,
    /// The member announced that it is leaving.
    Leaving,
    /// The operator evicted the member.
    Evicted,
    /// The member's ticket has expired.
    TicketExpired,
    /// The member acknowledged nothing for `evict_after`.
    Silent,
    /// The leader prefers not to lead.
    Reluctant,
    /// The votes are spread over more failure domains, or the leaders over more nodes.
    Spread,
}

/// A membership change or leadership transfer for the worker to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Leaves the joint configuration (`AddVoterIds` with an empty set).
    FinishJoint {
        reason: Reason,
    },
    AddLearner {
        member: MemberId,
        reason: Reason,
    },
    /// Replaces the voter set in one joint change. Former voters stay as learners if `retain` is
    /// true, and are removed otherwise. `subjects` are the members that `reason` applies to.
    SetVoters {
        voters: BTreeSet<MemberId>,
        retain: bool,
        subjects: BTreeSet<MemberId>,
        reason: Reason,
    },
    RemoveLearners {
        members: BTreeSet<MemberId>,
        reason: Reason,
    },
    /// Transfers leadership to this voter, which is healthy and has caught up.
    Transfer {
        to: MemberId,
        reason: Reason,
    },
}
