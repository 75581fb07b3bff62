//! The outcomes of the calls in a log entry.

use serde::{Deserialize, Serialize};

use super::{KEPT_TOO_LONG, STATE_IS_FULL, session_id::SessionId};
use crate::groups::{
    format::Translation,
    index::Index,
    machine::{MachinePanic, Reply},
};

/// The state machine's response to a call. It is kept while the caller may retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MachineResponse {
    /// The call was applied.
    Applied(Reply),
    /// The call was applied, but its response could not be encoded.
    Unencodable,
    /// The call could not be decoded as commands of this machine; nothing was applied.
    Undecodable,
    /// The machine panicked with this message; the call changed nothing.
    Panicked(Box<str>),
    /// The call's key belongs to another call; nothing was applied.
    KeyReused,
    /// The group has no capacity for the call's key; nothing was applied.
    KeysFull,
}

impl MachineResponse {
    /// Returns true if members that run other code may have applied the call.
    pub(super) fn is_refused_by_code(&self) -> bool {
        matches!(self, Self::Undecodable)
            || matches!(self, Self::Panicked(it) if ![STATE_IS_FULL, KEPT_TOO_LONG].contains(&&**it))
    }

    /// Converts the response to an applied call, whose commands are in the reader's format.
    pub(super) fn translate(&self, translation: &Translation, commands: &[bytes::Bytes]) -> Self {
        let Self::Applied(reply) = self else { return Self::Unencodable };
        translation.reply(commands, reply.as_bytes()).map_or(Self::Unencodable, Self::Applied)
    }

    /// Returns the size of the encoded reply.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Applied(reply) => reply.as_bytes().len(),
            _ => 0,
        }
    }
}

/// The outcome of a call, or of several calls that were refused together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ApplyOutcome {
    pub(crate) session: SessionId,
    /// The call's sequence number; 0 for an outcome of the whole session.
    pub(crate) sequence: u64,
    /// The index of the call's first command, where it was applied.
    pub(crate) index: Index,
    pub(crate) kind: ApplyOutcomeKind,
}

impl ApplyOutcome {
    pub(crate) fn new(
        session: SessionId,
        sequence: u64,
        index: Index,
        kind: ApplyOutcomeKind,
    ) -> Self {
        Self { session, sequence, index, kind }
    }
}

/// Clients receive it, so new variants are appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ApplyOutcomeKind {
    /// The call was processed for the first time.
    Executed(MachineResponse),
    /// The call is a duplicate; the response and the index are those of the original.
    Repeated(MachineResponse),
    /// The run begins after the `expected` sequence number; none of its calls was applied.
    Gap { expected: u64 },
    /// There is no such session (any more): none of the run's calls was applied. `sequence` is the
    /// first of them, or 0 if the session has just ended, or was not opened because it has ended
    /// before.
    UnknownSession,
    /// The call is a duplicate, and its response is no longer kept.
    Forgotten,
    /// The incarnation has yielded or is dissolved: the call was not applied.
    Closed,
    /// The session is open from here on; `sequence` is 0.
    Opened,
}

/// The action that must follow applying an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Step {
    /// No action is needed.
    Done,
    /// A command panicked: the replica must be rebuilt from the last snapshot and the log.
    Rebuild(MachinePanic),
    /// The start state is complete, and the replica must adopt it.
    Begin,
    /// Like `Begin`, for a backup or a migration. A snapshot should follow, so that it is done once.
    Replace,
}
