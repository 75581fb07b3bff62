//! The inputs of a formation.

use std::collections::BTreeSet;

use super::{message::Message, status::FormationStatus};
use crate::{
    groups::{
        replica::replay::Lineage,
        types::{
            ids::{IncarnationId, MemberId},
            majority::is_quorum,
        },
    },
    id::PeerId,
};

/// An input to a formation. Messages and statuses come from each peer's current bond, in order.
#[derive(Clone, Debug)]
pub(crate) enum Input {
    /// The nodes that advertise the group in the catalog, possibly including this one.
    Candidates(BTreeSet<PeerId>),
    /// The candidates whose records say that they are observers, or lack the group's tickets.
    NonFounders(BTreeSet<PeerId>),
    /// The candidates whose process has ended and has not restarted.
    Dead(BTreeSet<PeerId>),
    /// The process of this voter has ended; see [`Formation::missing_voter`](super::Formation::missing_voter).
    Ended(MemberId),
    /// A bond is up, or one has replaced another; the handshake carries the status.
    Bonded {
        peer: PeerId,
        status: FormationStatus,
    },
    Unbonded(PeerId),
    /// A peer has refused a bond, because it has as many as it may.
    NoCapacity,
    Status {
        from: PeerId,
        status: FormationStatus,
    },
    Message {
        from: PeerId,
        message: Message,
    },
    /// The state of the local Raft node. Sent after every change, but only about once a second if
    /// nothing but the indices changed.
    Raft(FormationView),
    /// The [`Effect::Abandon`](super::Effect::Abandon) of this incarnation came too late: the log
    /// has grown.
    Kept(IncarnationId),
    /// An [`Effect::Discard`](super::Effect::Discard) or `Abandon` has completed: Raft is stopped,
    /// the log is dropped, and the node has this new member id.
    Renewed(MemberId),
    /// An [`Effect::HandOver`](super::Effect::HandOver) to this incarnation has ended.
    HandedOver(IncarnationId, HandoverOutcome),
    /// An operator asks to go on without the missing voters.
    Recover,
    /// True while this node's tickets are valid. Without them it does not reform.
    Ticket(bool),
    /// The time of [`Formation::next_wakeup`](super::Formation::next_wakeup) is reached.
    Tick,
}

/// What keeps this node from founding or reforming: peers that hold the group's key and refuse it, members
/// that it has not met yet, and its own state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Veto {
    /// A founding needs more nodes than this: the number of those peers while all are idle, and
    /// `usize::MAX` once one of them holds a state.
    pub(crate) founders: usize,
    /// True if some of them continue this node's incarnation with a quorum, or hold it in another
    /// version of the state machine.
    pub(crate) reforming: bool,
    /// True if the group goes on from this member's state only by hand.
    pub(crate) own_state: bool,
    /// True while a starting node expects members that it has not met, or while they shut this node out.
    pub(crate) expects_members: bool,
    /// True for an observer that has seen the group on disk. It does not make way for a founding.
    pub(crate) keeps_copy: bool,
}

/// The end of a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandoverOutcome {
    /// The incarnation includes the retained state, or the difference is reported.
    Accepted,
    /// Calls would be dropped.
    Refused,
    /// A request has failed.
    Failed,
    /// The retained log cannot be applied.
    Unreadable,
}

/// The voters and learners of the last membership entry in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoggedMembership {
    /// The Raft index of the entry.
    pub(crate) at: u64,
    /// The term of the entry.
    pub(crate) term: u64,
    /// The voters: one set, or the two of a joint configuration; none in an empty log.
    pub(crate) configs: Vec<BTreeSet<MemberId>>,
    pub(crate) learners: BTreeSet<MemberId>,
    pub(crate) committed: bool,
}

impl LoggedMembership {
    pub(crate) fn voters(&self) -> BTreeSet<MemberId> {
        self.configs.iter().flatten().copied().collect()
    }

    pub(super) fn contains(&self, member: &MemberId) -> bool {
        self.learners.contains(member) || self.configs.iter().any(|voters| voters.contains(member))
    }

    /// Returns true if a voter set has no majority without the `dead` members, so that nothing can
    /// be committed any more.
    pub(super) fn is_lost(&self, dead: impl Fn(&MemberId) -> bool) -> bool {
        !self.configs.is_empty() && !is_quorum(&self.configs, |voter| !dead(voter))
    }
}

/// The state of the local Raft node that a formation needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FormationView {
    /// The member id of the Raft node.
    pub(crate) member: MemberId,
    pub(crate) incarnation: IncarnationId,
    /// The current term.
    pub(crate) term: u64,
    /// The leader of the current term, if known. It may be dead.
    pub(crate) leader: Option<MemberId>,
    /// This node leads, and has applied the first entry of its own term.
    pub(crate) leading: bool,
    /// The Raft index of the last entry in the log; `None` while it is empty, snapshot included.
    pub(crate) log_end: Option<u64>,
    /// The term of that entry.
    pub(crate) last_term: u64,
    /// True if this member neither leads with a quorum, nor is in contact with a leader that does.
    pub(crate) is_stranded: bool,
    pub(crate) lineage: Lineage,
    /// The last application index in the log.
    pub(crate) logged: u64,
    /// The last application index applied here.
    pub(crate) applied: u64,
    /// True once an applied membership has included this member, so that the application reads its state.
    pub(crate) is_revealed: bool,
    /// True if the state began with a backup.
    pub(crate) is_restored: bool,
    /// `Open` has been applied, and no `Dissolve` before it.
    pub(crate) open: bool,
    /// `Dissolve` has been applied, and no `Open` before it.
    pub(crate) dissolved: bool,
    /// The winner named by the last applied `Yield`.
    pub(crate) yielded_to: Option<IncarnationId>,
    pub(crate) membership: LoggedMembership,
    /// On a leader, until `open`: the members that have acknowledged `membership`, itself included.
    pub(crate) stored_by: BTreeSet<MemberId>,
}
