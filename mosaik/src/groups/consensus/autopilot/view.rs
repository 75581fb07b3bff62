//! The input of the autopilot.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    groups::types::ids::MemberId,
    id::{PeerId, UniqueId},
};

/// A member's willingness to vote and lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum VotingPreference {
    #[default]
    Normal,
    /// Votes only if no willing member is available, and transfers leadership when it can.
    Reluctant,
    /// Never votes.
    Observer,
}

/// The leader's view of its group at one moment, from which the autopilot plans.
#[derive(Clone, Debug, Default)]
pub(crate) struct AutopilotView {
    /// The leader, which is this node.
    pub(crate) me: MemberId,
    /// True once the incarnation is open. Until then, members are only added and promoted.
    pub(crate) open: bool,
    /// True if the incarnation has yielded, which stops all membership changes.
    pub(crate) yielded: bool,
    /// All voters, including both sets of a joint configuration.
    pub(crate) voters: BTreeSet<MemberId>,
    pub(crate) learners: BTreeSet<MemberId>,
    /// The configuration is joint.
    pub(crate) joint: bool,
    /// The last membership entry is not committed yet.
    pub(crate) changing: bool,
    /// The Raft index of the leader's last entry.
    pub(crate) log_end: u64,
    /// The state of voters, learners and joiners. One is absent if nothing is known about it.
    pub(crate) members: BTreeMap<MemberId, Member>,
    /// The nodes that asked to join and are not learners yet (the formation's `Effect::AddMember`).
    pub(crate) joining: BTreeSet<MemberId>,
    /// The current member id of each bonded peer. A new session proves that the peer's previous
    /// member is dead.
    pub(crate) alive: BTreeMap<PeerId, MemberId>,
}

/// The leader's view of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Member {
    /// Its log is known to equal the leader's up to this Raft index.
    pub(crate) matched: Option<u64>,
    /// The time since its last acknowledgement, or `None` if there was none in this term.
    pub(crate) acknowledged: Option<Duration>,
    pub(crate) preference: VotingPreference,
    /// One of its tickets has expired, leeway included.
    pub(crate) expired: bool,
    /// It can lead only after a build change.
    pub(crate) is_unconfirmed: bool,
    /// It announced that it leaves for good: a graceful stop with its log in memory, or `leave()`.
    pub(crate) leaving: bool,
    /// The operator has requested its eviction.
    pub(crate) evict: bool,
    /// A hash of its failure domain, if it names one.
    pub(crate) domain: Option<UniqueId>,
    /// Among voters that are otherwise equal, the one with the lowest value leads.
    pub(crate) precedence: Option<UniqueId>,
    /// The number of this node's groups that its node leads.
    pub(crate) led_groups: usize,
}
