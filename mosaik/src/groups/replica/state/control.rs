//! The log entries with which a group manages itself.

use serde::{Deserialize, Serialize};

use super::KeyLimits;
use crate::{
    groups::{
        replica::encoding::session_id::SessionId,
        types::{ids::IncarnationId, index::Index},
    },
    id::PeerId,
};

/// A log entry that holds no caller's command. It consumes no application index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Control {
    /// Opens a client session for a process of this peer, and ends the peer's other sessions.
    OpenSession { session: SessionId, peer: PeerId },
    /// Ends the peer's sessions.
    EndSessions { peer: PeerId },
    /// Completes the founding: every voter has acknowledged the membership, and commands are
    /// accepted from here on.
    Open,
    /// The founding has failed; no command is applied after this.
    Dissolve,
    /// Members compare their states here.
    Checkpoint,
    /// The incarnation to which this one has yielded is gone: commands are applied again.
    Resume,
    /// Another incarnation has won; no command is applied until a `Resume`.
    Yield { winner: IncarnationId },
    /// Converts the state to this version of the machine, unless it has reached it. Only
    /// earlier releases have logged it.
    Migrate { version: u32 },
    /// Like `Checkpoint`, for members with different types: they compare in the agreed format.
    MixedCheckpoint,
    /// Opens a session for a node that calls the group without being a member.
    OpenClientSession { session: SessionId, peer: PeerId },
    /// Raises the microseconds by which the times in the log are ahead of their dates.
    SetAhead { ahead_us: u64 },
    /// Sets the limits of the keys of `once`. From the first on, keys keep a hash in place of their command.
    SetKeyLimits(KeyLimits),
    /// Drops what the replica remembers of past commands. Each member then rewrites its files.
    Scrub(ScrubScope),
    /// Refuses all commands after a final backup, or applies them again.
    SetFrozen(bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScrubScope {
    /// Sessions keep their responses after this index, for the calls that are under way.
    pub(crate) responses_until: Index,
    /// True if the keys of `once` lose their responses.
    pub(crate) forgets_keys: bool,
    /// The limits under which the keys keep hashes in place of their commands.
    pub(crate) limits: KeyLimits,
}

/// The effects of [`Control::Scrub`] and [`Control::SetFrozen`]. Its encoding is part of the disk format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OperatorMarks {
    /// The time of the last scrub, or 0. It rises with each.
    pub(crate) scrubbed_us: u64,
    pub(crate) is_frozen: bool,
}
