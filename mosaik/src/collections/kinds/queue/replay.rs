//! Replays writes on a queue: a pop takes the entry that it took first, whatever its rank is now.

use bytes::BytesMut;

use super::{
    entries::Entries,
    entry::{QueueEntry, QueueEvent, put_response},
    step::op,
};
use crate::collections::{
    store::CommandContext,
    types::{
        slot::Keyed,
        value::{Key, OrderedKey, Value},
        wire::{CommandReader, Malformed, put_bytes},
    },
};

impl<P: OrderedKey, K: Key, V: Value> Entries<P, K, V> {
    pub(super) fn note(&self, command: CommandReader<'_>, note: &mut BytesMut) {
        let popped = match command.0 {
            [op::POP_MIN] => self.min(),
            [op::POP_MAX] => self.max(),
            _ => None,
        };

        if let Some(entry) = popped {
            put_bytes(note, entry.key_bytes());
            put_bytes(note, entry.value_bytes());
        }
    }

    pub(super) fn replay(
        &mut self,
        step: CommandContext<'_, QueueEvent<P, K, V>>,
        note: &[u8],
        capacity: u64,
    ) -> Result<(), Malformed> {
        if note.is_empty() {
            return self.step(step, capacity);
        }

        let mut note = CommandReader(note);
        let key = note.bytes()?;
        let value = note.bytes()?;

        // With another value, the key is an entry that the caller has not seen.
        let found = self.find(key).filter(|entry| entry.value_bytes() == value);
        put_response(step.response, found, |entry, response| entry.put_triple(response));
        if found.is_some() {
            self.remove(key, step.events);
        }
        Ok(())
    }

    pub(super) fn adopt(
        &mut self,
        mut step: CommandContext<'_, QueueEvent<P, K, V>>,
        capacity: u64,
    ) -> Result<(), Malformed> {
        for entry in step.input.take_all(QueueEntry::accept)? {
            if self.find(entry.key_bytes()).is_none() {
                self.put(entry, step.events);
            }
        }

        self.evict(capacity, step.events);
        Ok(())
    }
}
