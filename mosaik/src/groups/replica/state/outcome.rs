//! The outcomes of the calls in a log entry.

use serde::{Deserialize, Serialize};

use crate::groups::{
    replica::{
        encoding::{response::MachineResponse, session_id::SessionId},
        machine::MachinePanic,
    },
    types::index::Index,
};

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

impl ApplyOutcomeKind {
    /// Returns true if the call was processed, now or before, so that its caller does not send it again.
    pub(crate) fn completes_call(&self) -> bool {
        matches!(self, Self::Executed(_) | Self::Repeated(_) | Self::Forgotten)
    }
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
