//! A leader's decision on a command, and the marker that the log holds in place of a refused one.

use super::response::MachineResponse;
pub(crate) use crate::groups::types::skip::{CommandRefusal, SkipCause};

/// The start of a marker. It is no valid varint.
const MARKER: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xffmosaik";

#[derive(Clone, Copy, Debug)]
pub(crate) enum CommandVerdict {
    Accepted,
    /// It is logged empty, so that every program rejects it.
    Rejected,
    Refused(CommandRefusal),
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
        MachineResponse::Skipped(SkipCause::Refusal(self))
    }
}
