//! The events that a group emits.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    groups::types::index::{Index, Term},
    id::PeerId,
    util::fmt::Short,
};

/// The reason for a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MembershipReason {
    /// The member has joined.
    Joined,
    /// The member is up to date and has been stable for long enough.
    CaughtUp,
    /// The member has left, or its node was shut down.
    Left,
    /// The member did not respond for too long.
    Silent,
    /// The node has returned as a new member, so the old member is permanently gone.
    Restarted,
    /// The member's ticket is no longer valid.
    TicketEnded,
    /// [`Group::evict`](crate::groups::Group::evict) was called.
    Evicted,
    /// The number of voters was above the maximum, or even.
    Surplus,
    /// The member replaces a voter that is gone.
    Replacement,
    /// A previous leader began the change and did not finish it. The original reason is unknown.
    Unfinished,
    /// The vote moves to a failure domain that has fewer.
    Spread,
}

/// The reason why this node's membership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LeaveReason {
    /// The leader removed this member. [`GroupEvent::MemberRemoved`] on the leader has the cause.
    Removed,
    /// The founding was abandoned before the group accepted a command: it lost its leader or too
    /// many founders, or gave way to another incarnation.
    Dissolved,
    /// This incarnation yielded to another, which either won by the rule for rivals or can still
    /// commit while this one cannot. See [`GroupEvent::Replayed`] and [`GroupEvent::Merged`].
    Yielded,
    /// This member is an observer and discards its state, because another node founds the group
    /// anew. The old voters are permanently gone or, unless the group is strict, were not seen for 15 s.
    /// An observer that has seen the group on disk keeps its state instead.
    Deserted,
    /// The member stopped with an error, which is logged, and lost its Raft log.
    Failed,
    /// Another member has seen a later state of this node's data directory, which was rolled back or
    /// copied. On a reader or an observer, it may also be the directory of a writer.
    RolledBack,
    /// The incarnation lost its quorum. This member goes on from its own log, or joins one that has.
    Reforming,
}

/// An event in a group, as one of its members sees it. See [`Group::events`](crate::groups::Group::events).
///
/// Only the leader emits the membership events `LearnerAdded`, `VoterAdded`, `VoterRemoved` and
/// `MemberRemoved`. If a leader is lost during a change, the next one reports it with
/// [`MembershipReason::Unfinished`]. Both leaders may report the same change.
///
/// Most events that call for action are also logged, with their remedy.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupEvent {
    /// This member has connected to another member.
    Bonded(#[debug("{}", _0.fmt_short())] PeerId),
    /// The connection to another member has ended.
    Unbonded(#[debug("{}", _0.fmt_short())] PeerId),
    /// This member takes part in founding the group: it starts the log as the only voter, or joins
    /// before the group has opened.
    Founding {
        /// The number of voters that the group is expected to open with.
        voters: usize,
    },
    /// This member has become part of the group and holds some of its log.
    Entered,
    /// This node's membership has ended. It tries at once to rejoin as a new member, and keeps its
    /// last state until then. Not emitted after [`Group::leave`](crate::groups::Group::leave), which ends
    /// the events.
    Left {
        /// The reason why the membership ended.
        reason: LeaveReason,
    },
    /// The founder's initial state has replaced the different one that this member joined with.
    /// Emitted before the group is online.
    StartReplaced,
    /// Only in a collection: this node's entries of `insert_while_member` were removed during an outage.
    #[non_exhaustive]
    MemberEntriesExpired {
        /// The number of entries.
        expired: usize,
        /// The number of those that are back.
        restored: usize,
    },
    /// The group accepts commands.
    Online,
    /// The group accepts no commands from this member, which knows no leader, or whose state machine or
    /// disk hangs.
    Offline,
    /// The group has a new leader, or has lost its leader.
    ///
    /// If leaders change often, raise [`election_timeout`](crate::groups::ConsensusConfig::election_timeout)
    /// above the longest time for which a busy member stalls. Together with `election_timeout_jitter` it
    /// must also exceed three round trips.
    LeaderChanged {
        /// The current leader, if any.
        #[debug("{:?}", leader.as_ref().map(Short))]
        leader: Option<PeerId>,
        /// The current term.
        term: Term,
    },
    /// A peer has become a learner and receives the log. Emitted on the leader.
    LearnerAdded(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// A member has become a voter. Emitted on the leader.
    VoterAdded(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// A member is no longer a voter. Emitted on the leader.
    VoterRemoved(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// A member was removed from the group. Emitted on the leader.
    MemberRemoved(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// A voter is due for removal, but stays because a `Strict(n)` group would otherwise have fewer
    /// than `n` voters. The others do not rely on it, and the next member that catches up replaces
    /// it. If it was evicted or its ticket is no longer valid, the bonds with it are closed until
    /// then. Emitted on the leader.
    ///
    /// Start a replacement. Until then the group tolerates one failure fewer.
    VoterBarred(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// The voters with valid tickets no longer form a quorum. The group accepts no commands
    /// ([`GroupEvent::Offline`] follows) but keeps its bonds. It resumes once enough tickets are
    /// renewed ([`GroupEvent::Online`]).
    TicketsExpired,
    /// Another node holds the same key but differs in a setting that all members must agree on. The
    /// two nodes do not bond.
    ConfigMismatch {
        /// The other node.
        #[debug("{}", peer.fmt_short())]
        peer: PeerId,
        /// The first setting that differs: `"quorum"` (including the rule for rivals), `"storage"`,
        /// `"validators"`, `"machine version"` or `"schema"`. For a node of a distant release it
        /// is `"protocol version"`.
        field: &'static str,
        /// This member's value.
        ours: String,
        /// The other node's value.
        theirs: String,
    },
    /// More than `2n - 1` nodes want to found a `Strict(n)` group. None founds it, since two halves
    /// could each found their own.
    /// [`with_expected_founders`](crate::groups::GroupBuilder::with_expected_founders) raises the limit.
    TooManyFounders {
        /// The number of nodes that want to found the group.
        founders: usize,
        /// The maximum number: `2n - 1`, or the expected founders rounded up to an odd number.
        limit: usize,
    },
    /// So many voters of a strict group have lost their logs that only
    /// [`Group::recover`](crate::groups::Group::recover) can make it commit again.
    QuorumUnrecoverable {
        /// The number of voters that have lost their logs.
        dead: usize,
        /// The total number of voters.
        voters: usize,
    },
    /// The reachable voters do not form a quorum. Emitted 2 s after the connections to the others
    /// time out, or after 10 s or more if no voter is reachable; also on joining nodes and
    /// observers. It is not repeated until the group has been online again, and is logged as a
    /// warning with the remedy.
    #[non_exhaustive]
    QuorumLost {
        /// The number of reachable voters, including this member if it votes.
        left: usize,
        /// The total number of voters.
        voters: usize,
        /// The number of voters in a quorum.
        needed: usize,
    },
    /// This member has found no voter for 10 s, and cannot found the group: it is an observer, only
    /// joins (`--join-only`), or was removed from a group with expected founders. Emitted once and logged,
    /// like [`GroupEvent::QuorumLost`].
    NoVoters,
    /// A `Strict(n)` group has not opened, because fewer than `n` founders, or than a majority of the
    /// expected ones, were reachable for 10 s. A node with another `expected_founders` does not count.
    /// Emitted once and logged, like [`GroupEvent::QuorumLost`].
    #[non_exhaustive]
    TooFewFounders {
        /// The number of reachable founders, including this member.
        founders: usize,
        /// The number of founders required.
        needed: usize,
    },
    /// This node has waited 10 s to join, because the group has as many members or observers as the
    /// [limits](crate::guide::limits) allow, or because the leader has not added it yet. It keeps asking.
    /// Emitted once and logged, like [`GroupEvent::QuorumLost`].
    #[non_exhaustive]
    NotAdmitted {
        /// A member that has no capacity for this node, or the leader that has not added it.
        #[debug("{}", by.fmt_short())]
        by: PeerId,
    },
    /// The group had no quorum, and goes on from this member's log. The other reachable members join it.
    #[non_exhaustive]
    Reformed {
        /// The index of the last command in that log.
        index: Index,
    },
    /// The commands of another half were [replayed](crate::guide::quorums#replay) on the group.
    ///
    /// Every member of both halves emits it, and so does a node that joins or restarts in the next ten
    /// minutes. A replay of more than 1 MiB may take several events, and halves with nothing to replay
    /// take none.
    Replayed {
        /// The number of commands that have the same response as before.
        same: u64,
        /// The commands whose responses differ now, in the order of the replay.
        changed: Vec<crate::groups::ChangedCommand>,
        /// The calls that could not be replayed.
        dropped: Vec<crate::groups::DroppedCalls>,
    },
    /// Replayed writes of a collection have overwritten values. Follows [`Self::Replayed`] on the members
    /// of the winning half.
    ///
    /// A replay cannot tell which half has written a value, so the list has each such write.
    #[non_exhaustive]
    Overwritten {
        /// The writes, in the order of the replay.
        writes: Vec<crate::groups::Overwrite>,
    },
    /// This member has given up its state for that of another incarnation, without a replay: under
    /// [`OnRivals::KeepWinner`](crate::groups::OnRivals::KeepWinner), after
    /// [`Group::recover`](crate::groups::Group::recover), as an observer whose voters are gone, or
    /// because a member in memory cannot read its own log.
    #[non_exhaustive]
    Merged {
        /// The number of commands in the winning incarnation, as far as this member knows.
        kept: u64,
        /// The number of commands carried over from the yielding incarnation.
        merged: u64,
        /// The number of commands of the yielding incarnation that are lost.
        dropped: u64,
        /// The number of commands that were applied in both.
        repeated: u64,
    },
    /// This member cannot use its disk. After a failed write it is offline, and resumes by itself. If
    /// its files were damaged and are set aside, it rejoins once the other voters have a leader. If its
    /// stored state cannot be resumed, the group has ended on this node.
    StorageFailed(crate::groups::StorageError),
    /// This member's state machine panicked at a command. The member restored its state and skipped
    /// the command; the caller gets [`CommandError::Panicked`](crate::groups::CommandError::Panicked).
    Skipped {
        /// The index of the command (the first of a batch).
        index: Index,
    },
    /// The group has [switched](crate::guide::upgrading) to this member's types.
    #[non_exhaustive]
    Upgraded {
        /// The version in which the group works now.
        version: u32,
    },
    /// Another member's state differs from this member's after the same commands: the state machine
    /// is not deterministic, or its code differs. It names this member itself if `apply` has used a new
    /// part of the state before the switch.
    Diverged {
        /// The member.
        #[debug("{}", peer.fmt_short())]
        peer: PeerId,
        /// The index of the command after which the states were compared.
        index: Index,
    },
    /// This member has replaced its state, which differed, with the leader's.
    #[non_exhaustive]
    Cured {
        /// The index of the last command in the state that it has loaded.
        index: Index,
    },
    /// These commands were [computed anew](crate::guide::upgrading), so their results may not be those
    /// that were acknowledged. The member that decides so emits it.
    #[non_exhaustive]
    Recomputed {
        /// The index of the first.
        first: Index,
        /// The index of the last.
        last: Index,
    },
}

impl fmt::Display for MembershipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joined => "joined",
            Self::CaughtUp => "up to date",
            Self::Left => "left",
            Self::Silent => "silent for too long",
            Self::Restarted => "restarted",
            Self::TicketEnded => "its ticket ended",
            Self::Evicted => "evicted",
            Self::Surplus => "one voter too many",
            Self::Spread => "to spread the votes over failure domains",
            Self::Replacement => "replaces a voter that is gone",
            Self::Unfinished => "begun by a leader before",
        })
    }
}

impl fmt::Display for LeaveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Removed => "taken out by the leader",
            Self::Dissolved => "the group never took a command",
            Self::Yielded => "the group has yielded to another",
            Self::Deserted => "those who vote are gone, and others begin anew",
            Self::Reforming => "the group has lost its quorum, and is reformed",
            Self::Failed => "stopped at an error",
            Self::RolledBack => "a data directory was rolled back or copied",
        })
    }
}

impl MembershipReason {
    /// Returns the label value used in metrics.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::CaughtUp => "caught_up",
            Self::Left => "left",
            Self::Silent => "silent",
            Self::Restarted => "restarted",
            Self::TicketEnded => "ticket_ended",
            Self::Evicted => "evicted",
            Self::Surplus => "surplus",
            Self::Spread => "spread",
            Self::Replacement => "replacement",
            Self::Unfinished => "unfinished",
        }
    }
}
