//! The parts of a replay that all kinds of collections share.
//!
//! Each write leaves a *note* in the group's journal. It is empty if the write changed nothing; such a
//! write is not replayed, since its caller may have tried again. Otherwise the note names the element that
//! the write acted on, so that a replay acts on the same one.

use bytes::{BufMut, BytesMut};

use super::{
    field::{WorkingField, WriteEffect},
    kind::{CommandOrigin, ReplayEntry},
    refusal::WriteRefusal,
};
use crate::collections::types::wire::{CommandReader, put_number};

/// The first byte of the note of a write that may have overwritten a value, and of one that has not. Only
/// the report of a replay depends on it.
const MAY_OVERWRITE: u8 = 1;
const NO_OVERWRITE: u8 = 2;

/// The run of a write.
pub(super) enum Execution<'a> {
    /// The first, which appends its note.
    First(&'a mut BytesMut),
    /// A replay with that note. It sets `overwrites` if it replaces or removes a value, or if the first run
    /// did and the value has gone since.
    Replay { note: &'a [u8], entry: ReplayEntry, overwrites: &'a mut bool },
}

/// Returns true if a note has more than the byte that marks a change.
pub(super) const fn names_an_element(note: &[u8]) -> bool {
    note.len() > 1
}

impl Execution<'_> {
    /// Applies a write to a field. A bulk removal responds with the number of removed entries, so that a
    /// replay which also removes those of the other half is reported.
    pub(super) fn apply(
        self,
        field: &mut dyn WorkingField,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        response: &mut BytesMut,
    ) -> Result<(), WriteRefusal> {
        let before = field.is_bulk_removal(command).then(|| field.len());

        match self {
            Self::First(note) => {
                let start = note.len();
                note.put_u8(NO_OVERWRITE);
                match field.record(command, at, response, note)? {
                    WriteEffect::Nothing if note.len() == start + 1 => note.truncate(start),
                    WriteEffect::Nothing | WriteEffect::Change => {}
                    WriteEffect::Overwrite => note[start] = MAY_OVERWRITE,
                }
            }
            Self::Replay { note: [], .. } => {}
            Self::Replay { note: [first, note @ ..], entry, overwrites } => {
                let effect = field.replay(command, at, response, (note, entry))?;
                *overwrites |= match effect {
                    WriteEffect::Nothing => false,
                    WriteEffect::Change => *first == MAY_OVERWRITE,
                    WriteEffect::Overwrite => true,
                };
            }
        }

        if let Some(before) = before {
            put_number(response, before.saturating_sub(field.len()) as u64);
        }
        Ok(())
    }
}
