//! The encoding of a table in snapshots, and in the commands that restate it.

use std::sync::Arc;

use super::{EntryTable, TableEntry, TableEvent, keep};
use crate::{
    collections::{
        store::{
            CommandContext, EntryExpiry, StateWriter,
            element::{decode_key, decode_value},
            stored_value::StoredValue,
            take_owner,
        },
        types::{
            slot::Keyed,
            value::{Key, Value},
            wire::{CommandReader, Malformed, StateReader, number_len, put_bytes, put_number},
        },
    },
    id::PeerId,
    schema::DecodeError,
    util::blob::BlobSlice,
};

impl<K: Key, V: Value> EntryTable<K, V> {
    pub(crate) fn size(&self) -> usize {
        self.iter().map(encoded_len).sum()
    }

    /// Appends the key, value and expiry of each entry.
    pub(crate) fn encode(&self, out: &mut dyn StateWriter) {
        Self::encode_entries(self.iter(), out);
    }

    /// Like [`Self::encode`], for the entries that last while `owner` is a member.
    pub(crate) fn encode_owned(&self, owner: PeerId, out: &mut dyn StateWriter) {
        Self::encode_entries(
            self.expiries.owned_by(owner).filter_map(|key| Some(&**self.find(key)?)),
            out,
        );
    }

    /// Adds encoded entries whose keys are missing.
    pub(crate) fn adopt(
        &mut self,
        mut step: CommandContext<'_, TableEvent<K, V>>,
    ) -> Result<(), Malformed> {
        for entry in step.input.take_all(take_entry)? {
            if self.find(entry.key_bytes()).is_none() {
                self.put(entry, step.events);
            }
        }
        Ok(())
    }

    pub(super) fn encode_entries<'a>(
        entries: impl Iterator<Item = &'a TableEntry<K, V>>,
        writer: &mut dyn StateWriter,
    ) {
        for entry in entries {
            let out = writer.buffer();
            put_bytes(out, entry.key_bytes());
            put_number(out, entry.value_bytes().len() as u64);
            entry.encoded.put(writer, entry.key_len as usize);

            let out = writer.buffer();
            match entry.expiry() {
                None => out.extend_from_slice(&[0]),
                Some(EntryExpiry::Until(deadline)) => {
                    out.extend_from_slice(&[1]);
                    put_number(out, deadline);
                }
                Some(EntryExpiry::Of(owner)) => {
                    out.extend_from_slice(&[2]);
                    out.extend_from_slice(owner.peer.as_bytes());
                    put_number(out, owner.life);
                }
            }
            writer.end_entry();
        }
    }

    pub(crate) fn decode(bytes: BlobSlice<'_>) -> Result<Self, DecodeError> {
        Self::decode_over(bytes, &Self::default())
    }

    /// Shares the entries that `old` has too.
    pub(crate) fn decode_over(bytes: BlobSlice<'_>, old: &Self) -> Result<Self, DecodeError> {
        let refused = |Malformed| -> DecodeError { serde::de::Error::custom("no entries") };
        let mut table = Self::default();
        let mut input = StateReader::new(bytes);
        while !input.is_empty() {
            let entry: TableEntry<K, V> = input.take(take_entry).map_err(refused)?;
            let equal = old.find(entry.key_bytes()).filter(|old| {
                old.value_bytes() == entry.value_bytes() && old.expiry() == entry.expiry()
            });
            table.set(equal.map_or_else(|| Arc::new(entry), Arc::clone));
        }
        Ok(table)
    }
}

/// Returns the number of bytes that [`EntryTable::encode`] appends for an entry.
fn encoded_len<K, V>(entry: &TableEntry<K, V>) -> usize {
    let key = entry.key_len as u64;
    let value = entry.value_bytes().len() as u64;
    let expiry = match entry.expiry() {
        None => 0,
        Some(EntryExpiry::Until(deadline)) => number_len(deadline),
        Some(EntryExpiry::Of(owner)) => 32 + number_len(owner.life),
    };
    entry.encoded.len() + number_len(key) + number_len(value) + 1 + expiry
}

/// Decodes an entry from a snapshot.
fn take_entry<K: Key, V: Value>(
    input: &mut CommandReader<'_>,
) -> Result<TableEntry<K, V>, Malformed> {
    let key = input.bytes()?;
    let value = input.bytes()?;
    let expiry = take_expiry(input)?;
    keep((decode_key(key)?, StoredValue::new(decode_value(value)?, value)), (key, value), expiry)
}

pub(in crate::collections) fn take_expiry(
    input: &mut CommandReader<'_>,
) -> Result<Option<EntryExpiry>, Malformed> {
    Ok(match input.byte()? {
        0 => None,
        1 => Some(EntryExpiry::Until(input.number()?)),
        2 => Some(EntryExpiry::Of(take_owner(input)?)),
        _ => return Err(Malformed),
    })
}
