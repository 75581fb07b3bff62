//! What a group tells of its life.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::index::{Index, Term};
use crate::{fmt::Short, id::PeerId};

/// Why somebody became a voter, or is none any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MembershipReason {
    /// It has joined.
    Joined,
    /// It is up to date, and has been there for long enough.
    CaughtUp,
    /// It has left, or its node was shut down.
    Left,
    /// It was silent for too long.
    Silent,
    /// Its node is back as a new member: the old one is gone for good.
    Restarted,
    /// Its ticket has ended.
    TicketEnded,
    /// [`Group::evict`](super::Group::evict) was called.
    Evicted,
    /// There were more voters than there may be, or an even number.
    Surplus,
    /// It takes the place of a voter that is gone.
    Replacement,
    /// A leader before had begun with it, and did not come to its end: why is not known any more.
    Unfinished,
}

/// Why a member is none any more, as it is told itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LeaveReason {
    /// The leader took it out; why is told where that is, by [`GroupEvent::MemberRemoved`].
    Removed,
    /// The group never took a command: not all of its founders came so far.
    Dissolved,
    /// The group has yielded to another that it has met, or can agree on nothing any more while
    /// that can. See [`GroupEvent::Merged`].
    Yielded,
    /// This member only reads, those who vote are gone for good, or were not seen for 15 s in an
    /// elastic group, and somebody else founds the group anew: what it held is given up.
    Deserted,
    /// It has stopped at an error, which is logged, and its log is lost.
    Failed,
}

/// What happened in a group, as one of its members sees it. See
/// [`Group::events`](super::Group::events).
///
/// Who is taken in, votes and is removed is told by the member that leads, and by no other:
/// `LearnerAdded`, `VoterAdded`, `VoterRemoved` and `MemberRemoved`. What was agreed on when a leader
/// was lost is told by the next one, as [`MembershipReason::Unfinished`]; both tell it if that one
/// did not know.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupEvent {
    /// Two members are connected.
    Bonded(#[debug("{}", _0.fmt_short())] PeerId),
    /// They are no longer.
    Unbonded(#[debug("{}", _0.fmt_short())] PeerId),
    /// This member takes part in founding the group.
    Founding {
        /// How many vote at first.
        voters: usize,
    },
    /// This member is a part of the group: it has something of its log.
    Entered,
    /// It is none any more: what it has of the state is from then on what it had, until it has joined
    /// again as a new member, which it tries at once. Not told after
    /// [`Group::leave`](super::Group::leave), which ends its events.
    Left {
        /// Why.
        reason: LeaveReason,
    },
    /// The group began with another state than the one that this member has joined with: with that of
    /// its founder, which counts for all. Told before the group is online.
    StartReplaced,
    /// The group takes commands.
    Online,
    /// The group takes no commands, for this member: it has no leader.
    Offline,
    /// Somebody else leads, or nobody.
    LeaderChanged {
        /// Who leads now.
        #[debug("{:?}", leader.as_ref().map(Short))]
        leader: Option<PeerId>,
        /// In which term.
        term: Term,
    },
    /// Somebody receives the log from now on. Told by the leader.
    LearnerAdded(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// Somebody votes from now on. Told by the leader.
    VoterAdded(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// Somebody votes no more. Told by the leader.
    VoterRemoved(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// Somebody is no member any more. Told by the leader.
    MemberRemoved(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// Somebody should vote no more, and keeps its vote only because a `Strict(n)` group would have
    /// fewer than `n` voters without it. The others do not rely on it, and the next member that has
    /// caught up takes its place. If it was evicted, or its ticket has ended, their bonds with it are
    /// closed until then. Told at the leader.
    VoterBarred(#[debug("{}", _0.fmt_short())] PeerId, MembershipReason),
    /// So many voters have no valid tickets that the rest are no quorum. The group takes no commands
    /// ([`GroupEvent::Offline`] follows), and bonds stay as they are; with enough new tickets it goes
    /// on where it was ([`GroupEvent::Online`]).
    TicketsExpired,
    /// Another node holds the same key but does not agree on something that all members must agree
    /// on. The two do not deal with each other.
    ConfigMismatch {
        /// The other node.
        #[debug("{}", peer.fmt_short())]
        peer: PeerId,
        /// What they differ in: `"quorum"` (with the rule for rivals), `"storage"`,
        /// `"validators"`, `"machine version"` or `"schema"`. Of several it is the first. For a node
        /// of an earlier release it is `"protocol version"`.
        field: &'static str,
        /// What this member has.
        ours: String,
        /// What the other has.
        theirs: String,
    },
    /// More nodes than `2n - 1` want to found a `Strict(n)` group: none founds it, since two halves
    /// might.
    TooManyFounders {
        /// How many there are.
        founders: usize,
        /// The most that there may be.
        limit: usize,
    },
    /// So many voters have lost their logs that the group can never agree on anything again.
    QuorumUnrecoverable {
        /// How many have.
        dead: usize,
        /// How many there are.
        voters: usize,
    },
    /// So few voters can be reached that nothing can be agreed on, for 2 s after their connections have
    /// timed out. Also told at a node that would join, and at one that only reads, after 10 s or more
    /// if no voter is left. Told once until the group was online again, and logged as a warning with
    /// the way out.
    #[non_exhaustive]
    QuorumLost {
        /// How many can be reached, this member included if it votes.
        left: usize,
        /// How many there are.
        voters: usize,
        /// How many it takes.
        needed: usize,
    },
    /// This member only reads, and has met nobody who votes for 10 s. Told and logged as
    /// [`GroupEvent::QuorumLost`].
    NoVoters,
    /// A `Strict(n)` group has not begun, since fewer than `n` founders were there for 10 s. Told and
    /// logged as [`GroupEvent::QuorumLost`].
    #[non_exhaustive]
    TooFewFounders {
        /// How many there are, this member included.
        founders: usize,
        /// How many it takes.
        needed: usize,
    },
    /// Two incarnations of an elastic group have met, and this member's has yielded.
    #[non_exhaustive]
    Merged {
        /// Commands of the incarnation that stays, as far as this member has heard of them.
        kept: u64,
        /// Commands of the other that live on in it.
        merged: u64,
        /// Commands of the other that are lost.
        dropped: u64,
        /// Commands that were applied in both.
        repeated: u64,
    },
    /// Never emitted.
    #[deprecated(note = "a command that panics is skipped at once: see `GroupEvent::Skipped`")]
    Poisoned {
        /// The command.
        index: Index,
    },
    /// This member's state machine panicked at a command. The member restored its state and skipped
    /// the command; the caller gets [`CommandError::Panicked`](super::CommandError::Panicked).
    Skipped {
        /// The command; of those that were executed together the first.
        index: Index,
    },
    /// A member's state is another than that of this one after the same commands: the machine is
    /// not deterministic, or its code differs.
    Diverged {
        /// The member.
        #[debug("{}", peer.fmt_short())]
        peer: PeerId,
        /// After which command.
        index: Index,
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
            Self::Failed => "stopped at an error",
        })
    }
}

impl MembershipReason {
    /// How metrics name it.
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
            Self::Replacement => "replacement",
            Self::Unfinished => "unfinished",
        }
    }
}
