//! The state machine's response to a call.

use serde::{Deserialize, Serialize};

use super::{reply::Reply, verdict::SkipCause};

/// The state machine's response to a call. It is kept while the caller may retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MachineResponse {
    /// The call was applied.
    Applied(Reply),
    /// The call was applied, but its response could not be encoded.
    Unencodable,
    /// The call could not be decoded as commands of this machine; nothing was applied.
    Undecodable,
    /// The call has panicked or was refused, and changed nothing.
    Skipped(SkipCause),
    /// The call's key belongs to another call; nothing was applied.
    KeyReused,
    /// The group has no capacity for the call's key; nothing was applied.
    KeysFull,
}

impl MachineResponse {
    pub(crate) const fn panicked(message: Box<str>) -> Self {
        Self::Skipped(SkipCause::Panic(message))
    }

    /// Returns true if members that run other code may have applied the call.
    pub(crate) fn is_refused_by_code(&self) -> bool {
        matches!(self, Self::Undecodable | Self::Skipped(SkipCause::Panic(_)))
    }

    /// Returns the size of the encoded reply.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Applied(reply) => reply.as_bytes().len(),
            _ => 0,
        }
    }
}
