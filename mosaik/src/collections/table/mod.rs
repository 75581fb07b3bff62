//! Entries by key: the storage of `Map` and `Set`.
//!
//! They are kept in a [`HashTrie`], whose order is the same on every member.

mod command;
mod encoding;
mod entry;
mod hidden;
mod presence;
pub(crate) mod trie;

use std::{fmt, sync::Arc, time::Duration};

use bytes::{BufMut, BytesMut};

use self::{
    command::TableCommand,
    entry::{SharedTableEntry, TableEntry, entry, keep},
    hidden::HiddenEntries,
    trie::{HashTrie, PREFETCHED, TrieIntoIter},
};
pub(super) use self::{encoding::take_expiry, entry::TableEvent, presence::written_keys};
use super::{
    store::{CommandContext, EntryExpiry, ExpiryIndex, ExpiryTrigger, MAX_EVENTS, element},
    types::{
        scratch::with_encoded,
        slot::Keyed,
        value::{Key, Value},
        wire::{Malformed, put_bytes, put_number},
    },
};
use crate::collections::store::stored_value::StoredValue;

/// The number of [hidden] entries that one expiry command removes.
const PURGED_AT_ONCE: usize = 128;

/// Opcodes: the first byte of a command.
pub(super) mod op {
    pub(in crate::collections) const INSERT: u8 = 0;
    pub(in crate::collections) const EXTEND: u8 = 1;
    pub(in crate::collections) const REMOVE: u8 = 2;
    pub(in crate::collections) const REMOVE_MANY: u8 = 3;
    pub(in crate::collections) const CLEAR: u8 = 4;
    pub(in crate::collections) const COMPARE_EXCHANGE: u8 = 5;
    pub(in crate::collections) const INSERT_FOR: u8 = 6;
    pub(in crate::collections) const INSERT_WHILE_MEMBER: u8 = 7;
    /// This and the following opcodes are read-only.
    pub(in crate::collections) const GET: u8 = 8;
    pub(in crate::collections) const CONTAINS: u8 = 9;
    pub(in crate::collections) const LEN: u8 = 10;
    pub(in crate::collections) const ALL: u8 = 11;
    /// The name of each opcode that writes.
    pub(in crate::collections) const METHODS: &[&str] = &[
        "insert",
        "extend",
        "remove",
        "remove_many",
        "clear",
        "compare_exchange",
        "insert_for",
        "insert_while_member",
    ];
    /// Opcode flag that requests the previous value in the response.
    pub(in crate::collections) use crate::collections::types::command::RETURN_PREVIOUS;
}

/// Converts a time to live to microseconds, its unit on the wire.
pub(super) fn micros(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_micros()).unwrap_or(u64::MAX)
}

/// Builds the command that sets an entry to expire after `ttl`, from the encoded key and value.
///
/// The command includes the value, since the log has no opcode without it: it is
/// an insertion. It is sent only as a transaction step that expects the
/// response [`present_response`], so nothing but the entry's expiry changes.
pub(super) fn renewal(key: &[u8], value: &[u8], ttl: Duration) -> BytesMut {
    let mut command = BytesMut::with_capacity(key.len() + value.len() + 24);
    command.put_u8(op::INSERT_FOR | op::RETURN_PREVIOUS);
    put_bytes(&mut command, key);
    put_bytes(&mut command, value);
    put_number(&mut command, micros(ttl));
    command
}

/// Returns the response for a key that has this value, in postcard's `Option` encoding.
pub(super) fn present_response(value: &[u8]) -> Vec<u8> {
    [&[1], value].concat()
}

/// Entries by key. A copy is cheap.
pub(super) struct EntryTable<K, V> {
    entries: HashTrie<TableEntry<K, V>>,
    expiries: ExpiryIndex,
    hidden: HiddenEntries,
    /// The size of the encoded keys and values.
    bytes: usize,
}

impl<K, V> Clone for EntryTable<K, V> {
    fn clone(&self) -> Self {
        let Self { entries, expiries, hidden, bytes } = self;
        Self {
            entries: entries.clone(),
            expiries: expiries.clone(),
            hidden: hidden.clone(),
            bytes: *bytes,
        }
    }
}

impl<K, V> Default for EntryTable<K, V> {
    fn default() -> Self {
        Self {
            entries: HashTrie::default(),
            expiries: ExpiryIndex::default(),
            hidden: HiddenEntries::default(),
            bytes: 0,
        }
    }
}

/// Tables are equal if their encoded keys and values are equal. Expiry is ignored.
impl<K, V> PartialEq for EntryTable<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |(one, other): (&TableEntry<K, V>, &TableEntry<K, V>)| {
            one.key_len == other.key_len && *one.encoded == *other.encoded
        };
        self.len() == other.len() && self.iter().zip(other.iter()).all(is_same)
    }
}

impl<K, V> Eq for EntryTable<K, V> {}

impl<K, V> EntryTable<K, V> {
    pub(super) fn len(&self) -> usize {
        self.stored_len() - self.hidden.count()
    }

    pub(super) fn stored_len(&self) -> usize {
        self.entries.len()
    }

    /// Counts two lengths and the kind of expiry for each entry.
    pub(super) fn stored_size(&self) -> usize {
        self.bytes + 3 * self.stored_len()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &TableEntry<K, V>> + '_ {
        self.entries.iter().filter(|entry| !entry.is_in(&self.hidden))
    }
}

impl<K: Key, V: Value> EntryTable<K, V> {
    /// Returns the encoded value of an encoded key.
    pub(super) fn value_of(&self, key: &[u8]) -> Option<&[u8]> {
        self.find(key).map(|entry| entry.value_bytes())
    }

    fn find(&self, key: &[u8]) -> Option<&Arc<TableEntry<K, V>>> {
        self.entries.get(key).filter(|entry| !entry.is_in(&self.hidden))
    }

    /// The entry of this key.
    pub(super) fn get(&self, key: &K) -> Option<&Arc<TableEntry<K, V>>> {
        // A key that cannot be encoded was never inserted.
        with_encoded(key, |key| self.find(key))?
    }

    /// Converts each entry, which keeps its expiry.
    pub(super) fn map<L: Key, W: Value>(
        &self,
        mut convert: impl FnMut(&K, &V) -> (L, W),
    ) -> EntryTable<L, W> {
        let mut table = EntryTable::default();
        for entry in self.iter() {
            table.set_migrated(convert(&entry.key, entry.value()), entry.expiry());
        }

        assert!(
            table.len() == self.len(),
            "two keys have become one: merge them with `iter` and `collect`"
        );
        table
    }

    pub(super) fn set_migrated(&mut self, (key, value): (K, V), expiry: Option<EntryExpiry>) {
        let key_bytes = element::encode_migrated(&key);
        let value_bytes = element::encode_migrated(&value);
        let entry = keep((key, StoredValue::Decoded(value)), (&key_bytes, &value_bytes), expiry);
        self.set(Arc::new(entry.expect("a key is under 4 GiB")));
    }

    /// Returns true if every key of this table is also in `other`.
    pub(super) fn is_subset<W: Value>(&self, other: &EntryTable<K, W>) -> bool {
        self.len() <= other.len()
            && self.iter().all(|entry| other.find(entry.key_bytes()).is_some())
    }

    fn put(&mut self, entry: TableEntry<K, V>, events: &mut dyn FnMut(TableEvent<K, V>)) {
        let entry = Arc::new(entry);
        let before = self.set(entry.clone());
        let entry = SharedTableEntry(entry);
        let before = before.map(SharedTableEntry);
        events(TableEvent::Inserted { entry, before, renews: false });
    }

    /// Inserts the entry of a [renewal](renewal). Listeners see no change if the value is the same.
    fn renew(&mut self, entry: TableEntry<K, V>, events: &mut dyn FnMut(TableEvent<K, V>)) {
        let entry = Arc::new(entry);
        let before = self.set(entry.clone());
        let renews =
            before.as_ref().is_some_and(|before| before.value_bytes() == entry.value_bytes());

        let entry = SharedTableEntry(entry);
        let before = before.map(SharedTableEntry);
        events(TableEvent::Inserted { entry, before, renews });
    }

    /// Inserts an entry and returns the one it replaces.
    fn set(&mut self, entry: Arc<TableEntry<K, V>>) -> Option<Arc<TableEntry<K, V>>> {
        let expiry = entry.expiry();
        if self.hidden.count() > 0 {
            // If the new entry's deadline would hide it, all hidden entries must go first. Otherwise two
            // go, so that they do not pile up under a leader that has none, and so never frees them.
            let is_due =
                matches!(expiry, Some(EntryExpiry::Until(at)) if self.hidden.covers_deadline(at));
            self.purge(if is_due { usize::MAX } else { 2 });
        }

        if let Some(expiry) = expiry {
            self.expiries.add(expiry, entry.key_bytes());
        }
        self.bytes += entry.encoded.len();
        let before = self.entries.insert(entry)?;
        self.bytes -= before.encoded.len();

        if let Some(old) = before.expiry().filter(|old| Some(*old) != expiry) {
            self.expiries.remove(old, before.key_bytes());
        }
        (!self.hidden.forget(before.expiry(), before.key_bytes())).then_some(before)
    }

    fn take(&mut self, key: &[u8], events: &mut dyn FnMut(TableEvent<K, V>)) {
        let is_hidden = self.hidden.count() > 0 && self.find(key).is_none();
        if !is_hidden && let Some(entry) = self.unset(key) {
            events(TableEvent::Removed(SharedTableEntry(entry)));
        }
    }

    /// Removes and returns the entry of `key`, even a hidden one.
    fn unset(&mut self, key: &[u8]) -> Option<Arc<TableEntry<K, V>>> {
        let entry = self.entries.remove(key)?;
        self.bytes -= entry.encoded.len();
        if let Some(expiry) = entry.expiry() {
            self.expiries.remove(expiry, key);
        }
        self.hidden.forget(entry.expiry(), key);
        Some(entry)
    }

    /// Replays the changes that were made to an equal table.
    pub(super) fn redo(&mut self, events: &[TableEvent<K, V>]) {
        for events in events.chunks(PREFETCHED) {
            if events.len() > 1 {
                self.entries
                    .prefetch(events.iter().filter_map(TableEvent::entry).map(Keyed::key_hash));
            }

            for event in events {
                match event {
                    TableEvent::Inserted { entry, .. } => drop(self.set(entry.0.clone())),
                    TableEvent::Removed(entry) => drop(self.unset(entry.0.key_bytes())),
                    TableEvent::Expired(_) => {}
                    TableEvent::Cleared => *self = Self::default(),
                    TableEvent::Hidden { trigger, count, purged } => {
                        self.hidden.add(&mut self.expiries, trigger, *count);
                        self.purge(*purged);
                    }
                }
            }
        }
    }

    /// Applies a command.
    pub(super) fn step(
        &mut self,
        step: CommandContext<'_, TableEvent<K, V>>,
    ) -> Result<(), Malformed> {
        let CommandContext { input, at, response, events } = step;

        match TableCommand::read(input, at)? {
            TableCommand::Insert { key, value, expiry, returns_previous, is_renewal } => {
                let entry = entry(key, value, expiry)?;
                if returns_previous {
                    self.put_value_of(response, key);
                }

                if is_renewal {
                    self.renew(entry, events);
                } else {
                    self.put(entry, events);
                }
            }
            TableCommand::Extend(mut input) => {
                let mut entries = Vec::new();
                while !input.is_empty() {
                    entries.push(entry(input.bytes()?, input.bytes()?, None)?);
                }

                let mut entries = entries.into_iter();
                while entries.len() > 0 {
                    self.entries.prefetch(entries.as_slice().iter().map(Keyed::key_hash));
                    entries.by_ref().take(PREFETCHED).for_each(|entry| self.put(entry, events));
                }
            }
            TableCommand::Remove { key, returns_previous } => {
                if returns_previous {
                    self.put_value_of(response, key);
                }
                self.take(key, events);
            }
            TableCommand::RemoveMany(mut keys) => {
                while !keys.is_empty() {
                    self.take(keys.bytes()?, events);
                }
            }
            TableCommand::Clear => {
                if self.len() > 0 {
                    *self = Self::default();
                    events(TableEvent::Cleared);
                }
            }
            TableCommand::CompareExchange { key, expected, new } => {
                let new = new.map(|value| entry(key, value, None)).transpose()?;
                let is_equal = self.find(key).map(|entry| entry.value_bytes()) == expected;
                if is_equal {
                    match new {
                        Some(entry) => self.put(entry, events),
                        None => self.take(key, events),
                    }
                }
                response.extend_from_slice(&[u8::from(is_equal)]);
            }
            TableCommand::Get(key) => self.put_value_of(response, key),
            TableCommand::Contains(key) => {
                let found = self.find(key).is_some();
                response.extend_from_slice(&[u8::from(found)]);
            }
            TableCommand::Len => put_number(response, self.len() as u64),
            TableCommand::All => self.iter().for_each(|entry| {
                put_bytes(response, entry.key_bytes());
                put_bytes(response, entry.value_bytes());
            }),
        }
        Ok(())
    }

    /// Appends the value of `key` to the response, in postcard's `Option` encoding.
    fn put_value_of(&self, response: &mut BytesMut, key: &[u8]) {
        match self.find(key) {
            None => response.extend_from_slice(&[0]),
            Some(entry) => {
                response.extend_from_slice(&[1]);
                response.extend_from_slice(entry.value_bytes());
            }
        }
    }

    pub(super) fn expiries(&self) -> &ExpiryIndex {
        &self.expiries
    }

    pub(super) fn end(
        &mut self,
        trigger: &ExpiryTrigger,
        events: &mut dyn FnMut(TableEvent<K, V>),
    ) {
        self.expire(trigger, PURGED_AT_ONCE, events);
    }

    /// Hides the due entries, and removes up to `purged` hidden ones.
    fn expire(
        &mut self,
        trigger: &ExpiryTrigger,
        purged: usize,
        events: &mut dyn FnMut(TableEvent<K, V>),
    ) {
        let due = || self.hidden.due(&self.expiries, trigger);
        let count = due().count();
        // At more changes, listeners lag in any case.
        if count <= MAX_EVENTS {
            let entries = due().filter_map(|key| self.entries.get(key).cloned());
            entries.for_each(|entry| events(TableEvent::Expired(SharedTableEntry(entry))));
        }

        self.hidden.add(&mut self.expiries, trigger, count);
        if self.hidden.count() > 0 {
            self.purge(purged);
            events(TableEvent::Hidden { trigger: Box::new(*trigger), count, purged });
        }
    }

    /// Removes up to `count` hidden entries.
    fn purge(&mut self, count: usize) {
        let keys: Vec<Box<[u8]>> =
            self.hidden.keys(&self.expiries).take(count).map(Box::from).collect();
        for key in &keys {
            self.unset(key);
        }
    }
}

/// An iterator over a snapshot of a table.
pub(super) struct TableIter<K, V> {
    entries: TrieIntoIter<TableEntry<K, V>>,
    hidden: HiddenEntries,
    left: usize,
}

impl<K, V> Iterator for TableIter<K, V> {
    type Item = Arc<TableEntry<K, V>>;

    fn next(&mut self) -> Option<Self::Item> {
        let entry = self.entries.find(|entry| !entry.is_in(&self.hidden))?;
        self.left -= 1;
        Some(entry)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<K: Key, V: Value> IntoIterator for EntryTable<K, V> {
    type Item = Arc<TableEntry<K, V>>;
    type IntoIter = TableIter<K, V>;

    fn into_iter(self) -> TableIter<K, V> {
        TableIter { left: self.len(), entries: self.entries.into_iter(), hidden: self.hidden }
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for EntryTable<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|entry| (&entry.key, entry.value()))).finish()
    }
}
