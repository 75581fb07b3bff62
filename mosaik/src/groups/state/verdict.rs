//! A leader's decision on a command, and the marker that the log holds in place of a refused one.

use super::MachineResponse;

/// The start of a marker. It is no valid varint.
const MARKER: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xffmosaik";

/// Refusals are stored and sent as the messages of panics, which clients of earlier releases understand.
pub(crate) const STATE_IS_FULL: &str =
    "the collection has reached its `state_limit`; nothing was written";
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
}

impl CommandRefusal {
    /// The hash lets a key of `once` recognize its first command.
    pub(super) fn marker(self, command: &[u8]) -> Vec<u8> {
        [MARKER, &[self as u8], &blake3::hash(command).as_bytes()[..16]].concat()
    }

    #[inline]
    pub(super) fn of(logged: &[u8]) -> Option<Self> {
        [Self::Full, Self::KeepsPanicking]
            .get(usize::from(*logged.strip_prefix(MARKER)?.first()?))
            .copied()
    }

    pub(super) fn response(self) -> MachineResponse {
        MachineResponse::Panicked(match self {
            Self::Full => STATE_IS_FULL.into(),
            Self::KeepsPanicking => KEEPS_PANICKING.into(),
        })
    }
}
