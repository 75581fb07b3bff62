//! The state that a Raft node exposes to the rest of its group's code.

use std::{collections::BTreeSet, time::Duration};

use openraft::{ServerState, metrics::RaftServerMetrics};
use tokio::time::Instant;

use super::type_config::{StoredMembership, Types, term_of};
use crate::groups::types::{
    ids::MemberId,
    index::{Cursor, Term},
    majority::is_quorum,
};

/// A member's current Raft role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// Receives the log, and does not vote; also one that belongs to no group yet.
    #[default]
    Learner,
    /// Votes, and follows a leader.
    Follower,
    /// Stands for election.
    Candidate,
    /// Leads. A new leader takes proposals once a quorum has answered it.
    Leader,
    /// The node has stopped.
    Stopped,
}

/// A membership: the voters and learners of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MembershipConfig {
    /// The Raft index of the membership entry.
    pub(crate) at: u64,
    /// The term of the leader that has logged it.
    pub(crate) term: Term,
    /// The voters: one set, or two while one replaces the other.
    pub(crate) configs: Vec<BTreeSet<MemberId>>,
    /// The union of `configs`.
    pub(crate) voters: BTreeSet<MemberId>,
    pub(crate) learners: BTreeSet<MemberId>,
    /// One voter set is replacing another. If the leader fails, the next must finish the change.
    pub(crate) joint: bool,
}

impl MembershipConfig {
    /// Returns the voters, then the learners.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &MemberId> {
        self.voters.iter().chain(&self.learners)
    }

    /// Returns true if `counts` holds for a majority of each set of voters.
    pub(super) fn is_quorum(&self, counts: impl Fn(&MemberId) -> bool) -> bool {
        is_quorum(&self.configs, counts)
    }

    pub(crate) fn contains(&self, member: &MemberId) -> bool {
        self.voters.contains(member) || self.learners.contains(member)
    }
}

impl From<&StoredMembership> for MembershipConfig {
    fn from(stored: &StoredMembership) -> Self {
        let membership = stored.membership();
        Self {
            at: stored.log_id().as_ref().map_or(0, |id| id.index),
            term: stored.log_id().as_ref().map_or(Term(0), term_of),
            configs: membership.get_joint_config().clone(),
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            joint: membership.get_joint_config().len() > 1,
        }
    }
}

/// The state of a Raft node, published when it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaftView {
    pub(crate) role: Role,
    /// The leader of this term, if known.
    pub(crate) leader: Option<MemberId>,
    pub(crate) term: Term,
    /// The time at which this member became leader of this term; `None` if it does not lead.
    pub(crate) led_since: Option<Instant>,
    /// The effective membership, which may not be committed yet.
    pub(crate) members: MembershipConfig,
    /// The last committed membership; equal to `members` unless a change is in progress.
    pub(crate) committed: MembershipConfig,
    /// True while a membership change is uncommitted.
    pub(crate) changing: bool,
    /// True if, within the last lease, a leader had contact with all members, or another member
    /// with its leader.
    pub(crate) is_healthy: bool,
    /// True while a call of `apply`, or its wait for a query or for memory, has lasted too long.
    pub(crate) is_stalled: bool,
}

impl RaftView {
    /// Builds a view from openraft's metrics; `before` is the last published view.
    pub(super) fn new(metrics: &RaftServerMetrics<Types>, before: &Self) -> Self {
        let effective = &metrics.membership_config;
        let committed = &metrics.committed_membership_config;
        let role = match metrics.state {
            ServerState::Learner => Role::Learner,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Leader => Role::Leader,
            ServerState::Shutdown => Role::Stopped,
        };
        let term = Term(metrics.vote.leader_id.term);
        let led_since = if before.term == term { before.led_since } else { None };

        Self {
            role,
            leader: metrics.current_leader,
            term,
            led_since: (role == Role::Leader).then(|| led_since.unwrap_or_else(Instant::now)),
            members: (&**effective).into(),
            committed: (&**committed).into(),
            changing: effective.log_id() != committed.log_id(),
            is_healthy: false,
            is_stalled: false,
        }
    }
}

/// The position up to which the log is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AppliedPosition {
    /// The Raft index of the last applied entry.
    pub(crate) entry: Option<u64>,
    /// The application's position of the last command up to that entry.
    pub(crate) cursor: Cursor,
}

/// A member's replication progress, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberProgress {
    pub(crate) member: MemberId,
    /// The Raft index of the last entry that the member is known to have.
    pub(crate) matched: Option<u64>,
    /// The number of entries that the member lacks.
    pub(crate) behind: u64,
    /// The bytes of entries and snapshots that have reached the member in this term.
    pub(crate) received: u64,
    /// The time since the last request that the member acknowledged was sent; `None` if it has
    /// acknowledged none in this term.
    pub(crate) acknowledged: Option<Duration>,
}
