//! The effects and events that a formation produces.

use super::{message::Message, status::FormationStatus};
use crate::{
    groups::{
        consensus::raft::Timing,
        types::ids::{IncarnationId, MemberId},
    },
    id::PeerId,
};

/// An action that a formation asks of the worker. Effects must be carried out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Send {
        to: PeerId,
        message: Message,
    },
    /// Sends the status to all bonded peers, and to each new bond until the next status.
    Broadcast(Box<FormationStatus>),
    /// Starts a Raft node with an empty log. The founder initializes it with itself as the only
    /// voter.
    Start {
        incarnation: IncarnationId,
        timing: Timing,
        is_founder: bool,
    },
    /// Stops Raft, drops the log and starts a new session. The worker responds with
    /// `Input::Renewed`.
    Discard {
        incarnation: IncarnationId,
        reason: DiscardReason,
        retain: LogRetention,
    },
    /// Starts a Raft node from the retained log, as the only voter of a new incarnation.
    Reform {
        incarnation: IncarnationId,
        timing: Timing,
        /// True if that log is known to hold every acknowledged command.
        is_complete: bool,
    },
    /// Hands the retained log over to a leader. The worker responds with `Input::HandedOver`.
    HandOver {
        leader: PeerId,
        incarnation: IncarnationId,
        has_lost: bool,
    },
    /// Drops the retained log.
    Release,
    /// Like `Discard`, but only if the log still ends at `log_end`. The log must check this under
    /// its lock, and accept no entry afterwards. If it has grown, the worker responds with
    /// `Input::Kept`.
    ///
    /// The safety of `Strict(n)` depends on this: a node never leaves on the basis of a view that
    /// lacks an entry which it has acknowledged.
    Abandon {
        incarnation: IncarnationId,
        log_end: Option<u64>,
        reason: DiscardReason,
    },
    /// Proposes a log entry as the leader. Repeated until a Raft view shows the result.
    Propose(FormationProposal),
    /// Passes a join request to the autopilot. Repeated until the peer is a learner.
    AddMember(MemberId),
    Event(FormationEvent),
}

/// The part of a discarded log that the worker retains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogRetention {
    /// Nothing of this log. One that was retained earlier stays.
    Nothing,
    Committed,
    All,
}

/// A control entry that a formation proposes to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FormationProposal {
    /// Ends the founding: the incarnation accepts commands. No effect after `Dissolve`.
    Open,
    /// Cancels the founding: the incarnation never opens. No effect after `Open`.
    Dissolve,
    /// Yields to the winner: commands that are logged later are not applied. The last `Yield`
    /// counts, and one that names its own incarnation withdraws the yield.
    Yield { winner: IncarnationId },
}

/// The reason for which a node left an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiscardReason {
    /// The founding failed because no leader was seen in time.
    NoLeader,
    /// The founding was dissolved, or lost its leader before it could open.
    Dissolved,
    /// The leader removed this node from the membership.
    Removed,
    /// The incarnation ended or lost its leader while this node was joining it.
    NotJoined,
    /// This node is an observer, the voters are gone, and other nodes wait to found again.
    Deserted,
    /// The local Raft node stopped with an error.
    Failed,
    /// The stored log is older than another member has seen it.
    RolledBack,
    /// The incarnation has lost its quorum.
    Reforming,
    /// The incarnation yielded, or lost its quorum for good while another one is alive.
    Yielded { winner: IncarnationId },
}

/// An event that the worker logs or reports to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FormationEvent {
    /// This node founds an incarnation, or joins one that is not open yet. `voters` is the expected
    /// number of voters.
    Founding {
        incarnation: IncarnationId,
        voters: usize,
    },
    /// This node asks to join an open incarnation.
    Joining {
        incarnation: IncarnationId,
    },
    /// This node stored its first log entry, and is now a member.
    Entered {
        incarnation: IncarnationId,
    },
    Left {
        incarnation: IncarnationId,
        reason: DiscardReason,
    },
    /// So many nodes could take part in founding a strict group that two could; nothing is founded.
    TooManyFounders {
        seen: usize,
        limit: usize,
    },
    /// So many voters have lost their logs that nothing can be committed any more.
    QuorumUnrecoverable {
        incarnation: IncarnationId,
        dead: usize,
        voters: usize,
    },
    /// This incarnation has lost a contest, and keeps its state until an operator decides.
    YieldRefused {
        winner: IncarnationId,
    },
    /// Another incarnation is alive, and one of the two must yield.
    RivalFound {
        ours: IncarnationId,
        theirs: IncarnationId,
    },
    /// This node left the strict `merged` for `kept`, which lacks the commands up to index `dropped`.
    Merged {
        kept: IncarnationId,
        merged: IncarnationId,
        dropped: u64,
    },
    /// The leader withdraws the yield because the winner was not seen for `reform_after`.
    YieldWithdrawn {
        incarnation: IncarnationId,
    },
}
