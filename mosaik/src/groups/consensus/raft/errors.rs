//! The errors of a Raft node.

use crate::groups::types::ids::MemberId;

/// A proposal was refused, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProposeError {
    /// Not appended: this member does not lead.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// Not appended: this member leads, but its lease has expired or it is transferring leadership.
    /// Retry after a round trip.
    #[error("the leader is not ready")]
    NotReady,
    /// Appended, and then dropped from this member's log by another leader: it may have been
    /// committed, or may still be.
    #[error("another leader has replaced the entry")]
    Discarded,
    /// The node has stopped. If the proposal had been appended, it may be committed by others.
    #[error("the node has stopped")]
    Stopped,
}

/// A membership change failed, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChangeError {
    /// Not made: this member does not lead, or is not ready to.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// Not made: another change is under way.
    #[error("another change is under way")]
    Busy,
    /// Not made: the change is invalid, for the given reason.
    #[error("impossible: {0}")]
    Impossible(String),
    /// Another leader replaced the entry; the change may have been made in part or in full.
    #[error("another leader has replaced the entry")]
    Discarded,
    /// The node has stopped; the change may have been made.
    #[error("the node has stopped")]
    Stopped,
}

/// The node has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node has stopped")]
pub(crate) struct Stopped;

impl From<Stopped> for ProposeError {
    fn from(_: Stopped) -> Self {
        Self::Stopped
    }
}

impl From<Stopped> for ChangeError {
    fn from(_: Stopped) -> Self {
        Self::Stopped
    }
}

impl From<Stopped> for RaftServeError {
    fn from(_: Stopped) -> Self {
        Self::Gone
    }
}

/// The reason why another member's request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RaftServeError {
    /// The request is for another member or incarnation, or the node has stopped. The sender must
    /// see this as [`super::WireError::Unreachable`].
    #[error("not this member, or not any more")]
    Gone,
    /// The request cannot be decoded, or is invalid.
    #[error("malformed")]
    Malformed,
    /// The request's stream has failed.
    #[error("the stream broke")]
    Broken,
}
