//! A leader's decision on a command, and the marker that the log holds in place of a refused one.

use super::response::MachineResponse;

/// The start of a marker. It is no valid varint.
const MARKER: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xffmosaik";

/// Refusals are stored and sent as the messages of panics, which clients of releases before 0.1.3
/// understand.
pub(crate) const STATE_IS_FULL: &str =
    "the collection has reached its `state_limit`; nothing was written";
pub(crate) const KEPT_TOO_LONG: &str =
    "`keep_for` exceeds the group's `once_max_keep`; nothing was applied";
pub(crate) const NOT_ALLOWED: &str = "the method requires a ticket that this node lacks";
pub(crate) const FROZEN: &str =
    "the group is frozen by its final backup; use the restored one, or run `mosaik groups resume`";
const KEEPS_PANICKING: &str =
    "it was not run, since this node's calls of the method keep panicking";

#[derive(Clone, Copy, Debug)]
pub(crate) enum CommandVerdict {
    Accepted,
    /// It is logged empty, so that every program rejects it.
    Rejected,
    Refused(CommandRefusal),
}

/// Its number is part of the disk format.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CommandRefusal {
    Full = 0,
    KeepsPanicking = 1,
    NotAllowed = 2,
}

impl CommandRefusal {
    /// The hash lets a key of `once` recognize its first command.
    pub(crate) fn marker(self, command: &[u8]) -> Vec<u8> {
        [MARKER, &[self as u8], &Self::command_hash(command)].concat()
    }

    /// Returns the hash of a command, or of the one that a marker stands for.
    pub(crate) fn command_hash(logged: &[u8]) -> [u8; 16] {
        let marked = logged.strip_prefix(MARKER).and_then(<[u8]>::last_chunk);
        marked.copied().unwrap_or_else(|| {
            let hash = blake3::hash(logged);
            std::array::from_fn(|at| hash.as_bytes()[at])
        })
    }

    #[inline]
    pub(crate) fn of(logged: &[u8]) -> Option<Self> {
        [Self::Full, Self::KeepsPanicking, Self::NotAllowed]
            .get(usize::from(*logged.strip_prefix(MARKER)?.first()?))
            .copied()
    }

    pub(crate) fn response(self) -> MachineResponse {
        MachineResponse::Panicked(match self {
            Self::Full => STATE_IS_FULL.into(),
            Self::KeepsPanicking => KEEPS_PANICKING.into(),
            Self::NotAllowed => NOT_ALLOWED.into(),
        })
    }
}
