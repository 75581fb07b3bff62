//! The parts of a replay that all kinds of collections share.
//!
//! Each write leaves a *note* in the group's journal. It is empty if the write changed nothing; such a
//! write is not replayed, since its caller may have tried again. Otherwise the note names the element that
//! the write acted on, so that a replay acts on the same one.

use std::collections::{BTreeSet, HashSet};

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    field::WorkingField, kind::CommandOrigin, machine::ADOPT, refusal::WriteRefusal, root::Root,
};
use crate::{
    collections::wire::{CommandReader, put_number},
    id::PeerId,
};

/// The size from which restated entries are split into several commands.
const RESTATED_BYTES: usize = 64 * 1024;

/// Receives a buffer after each entry that is appended to it, and may drain it.
pub(crate) type EntrySink<'a> = &'a mut dyn FnMut(&mut BytesMut);

/// The run of a write.
pub(super) enum Execution<'a> {
    /// The first, which appends its note.
    First(&'a mut BytesMut),
    /// A replay with that note, in the log entry whose last index is `entry`.
    Replay { note: &'a [u8], entry: u64 },
}

/// Returns true if a note has more than the byte that marks a change.
pub(super) const fn names_an_element(note: &[u8]) -> bool {
    note.len() > 1
}

/// Speeds up the search for elements that have moved. It lasts for one log entry, so that it is equal on
/// all members, whichever snapshot they started from.
#[derive(Debug, Default)]
pub struct ElementSearch {
    pub(super) entry: u64,
    /// The distance from its first position to the last element that was found.
    pub(crate) shift: isize,
    /// The hashes of all values, and of some that are gone. Built when a search first fails.
    pub(crate) present: Option<HashSet<u64>>,
    /// The identity and id of each job, and of some that are gone. Built by the first search.
    pub(crate) jobs: Option<BTreeSet<(u64, u64)>>,
}

impl Execution<'_> {
    /// Applies a write to a field. A bulk removal responds with the number of removed entries, so that a
    /// replay which also removes those of the other half is reported.
    pub(super) fn apply(
        self,
        field: &mut dyn WorkingField,
        command: CommandReader<'_>,
        at: &CommandOrigin,
        answer: &mut BytesMut,
    ) -> Result<(), WriteRefusal> {
        let before = field.is_bulk_removal(command).then(|| field.len());
        match self {
            Self::First(note) => {
                let start = note.len();
                note.put_u8(1);
                let has_changed = field.record(command, at, answer, note)?;
                if !has_changed && note.len() == start + 1 {
                    note.truncate(start);
                }
            }
            Self::Replay { note: [], .. } => {}
            Self::Replay { note: [_, note @ ..], entry } => {
                field.replay(command, at, answer, (note, entry))?
            }
        }
        if let Some(before) = before {
            put_number(answer, before.saturating_sub(field.len()) as u64);
        }
        Ok(())
    }
}

impl Root {
    /// Returns the commands that add all entries, or those of one owner, where they are missing.
    pub(super) fn restate(&self, owner: Option<PeerId>) -> Vec<Bytes> {
        let mut commands = Vec::new();
        for (number, field) in self.fields.iter().enumerate().filter(|(_, it)| it.weight() > 0) {
            let mut flush = |entries: &mut BytesMut, least: usize| {
                if entries.len() >= least {
                    let mut command = BytesMut::new();
                    put_number(&mut command, self.fields.len() as u64 + ADOPT);
                    put_number(&mut command, number as u64);
                    command.put(entries.split());
                    commands.push(command.freeze());
                }
            };
            let mut entries = BytesMut::new();
            field.restate(owner, &mut entries, &mut |entries| flush(entries, RESTATED_BYTES));
            flush(&mut entries, 1);
        }
        commands
    }
}
