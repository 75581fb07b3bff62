//! Entries by key: the storage of `Map` and `Set`.
//!
//! They are kept in a persistent B-tree (imbl's) in the order of their keys' hashes, which is the
//! same on every member whatever order they were inserted in.

mod encoding;

use std::{fmt, sync::Arc, time::Duration};

use bytes::{BufMut, BytesMut};
use imbl::{OrdSet, ordset::ConsumingIter, shared_ptr::DefaultSharedPtr};

pub(super) use self::encoding::take_expiry;
use super::{
    element,
    scratch::with_encoded,
    slot::{HashedEntry, Keyed, Probe, StoredEncoding},
    store::{CommandContext, EntryExpiry, ExpiryIndex, ExpiryTrigger, Owner, RowChange},
    value::{Key, Value},
    wire::{Malformed, put_bytes, put_number},
};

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
    pub(in crate::collections) use crate::collections::command::RETURN_PREVIOUS;
}

/// Converts a time to live to microseconds, its unit on the wire.
pub(super) fn micros(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_micros()).unwrap_or(u64::MAX)
}

/// Builds the command that sets an entry to expire after `ttl`, from the encoded key and value.
///
/// The command includes the value, because members on older releases would not know an opcode
/// without it. They see an insertion. It is sent only as a transaction step that expects the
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

/// A decoded entry and its original encoding.
pub(super) struct TableEntry<K, V> {
    pub(super) key: K,
    pub(super) value: V,
    hash: u64,
    key_len: u32,
    /// The key, then the value.
    encoded: StoredEncoding,
    expiry: Option<Box<EntryExpiry>>,
}

impl<K, V> TableEntry<K, V> {
    pub(super) fn value_bytes(&self) -> &[u8] {
        self.encoded.get(self.key_len as usize..).unwrap_or_default()
    }

    fn expiry(&self) -> Option<EntryExpiry> {
        self.expiry.as_deref().copied()
    }

    /// Returns the approximate memory use in bytes.
    fn bytes(&self) -> usize {
        size_of::<Self>() + 2 * self.encoded.len()
    }
}

impl<K, V> Keyed for TableEntry<K, V> {
    fn key_hash(&self) -> u64 {
        self.hash
    }

    fn key_bytes(&self) -> &[u8] {
        self.encoded.get(..self.key_len as usize).unwrap_or_default()
    }
}

/// A change of a table. Cheap to clone.
#[derive(Debug)]
pub enum TableEvent<K, V> {
    /// `renews` is true if only the entry's expiry has changed.
    Inserted {
        entry: SharedTableEntry<K, V>,
        before: Option<SharedTableEntry<K, V>>,
        renews: bool,
    },
    Removed(SharedTableEntry<K, V>),
    Cleared,
}

impl<K, V> TableEvent<K, V> {
    /// Describes the event with the first `columns` of key and value.
    pub(super) fn row_change(&self, columns: usize) -> RowChange {
        let (change, SharedTableEntry(entry)) = match self {
            Self::Inserted { entry, .. } => ("inserted", entry),
            Self::Removed(entry) => ("removed", entry),
            Self::Cleared => return RowChange::new("cleared", &[]),
        };
        RowChange::new(change, &[entry.key_bytes(), entry.value_bytes()][..columns])
    }
}

/// A reference-counted entry.
#[derive(derive_more::Debug)]
#[debug("entry of {} bytes", _0.encoded.len())]
pub struct SharedTableEntry<K, V>(pub(super) Arc<TableEntry<K, V>>);

impl<K, V> Clone for SharedTableEntry<K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K, V> Clone for TableEvent<K, V> {
    fn clone(&self) -> Self {
        match self {
            Self::Inserted { entry, before, renews } => {
                let (entry, before) = (entry.clone(), before.clone());
                Self::Inserted { entry, before, renews: *renews }
            }
            Self::Removed(entry) => Self::Removed(entry.clone()),
            Self::Cleared => Self::Cleared,
        }
    }
}

impl<K, V> TableEvent<K, V> {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Inserted { entry, before, .. } => {
                entry.0.bytes() + before.as_ref().map_or(0, |before| before.0.bytes())
            }
            Self::Removed(entry) => entry.0.bytes(),
            Self::Cleared => 0,
        }
    }
}

/// Entries by key. A copy is cheap.
pub(super) struct EntryTable<K, V> {
    entries: OrdSet<HashedEntry<TableEntry<K, V>>>,
    /// The total encoded length of the entries, in bytes.
    bytes: usize,
    expiries: ExpiryIndex,
}

impl<K, V> Clone for EntryTable<K, V> {
    fn clone(&self) -> Self {
        Self { entries: self.entries.clone(), bytes: self.bytes, expiries: self.expiries.clone() }
    }
}

impl<K, V> Default for EntryTable<K, V> {
    fn default() -> Self {
        Self { entries: OrdSet::new(), bytes: 0, expiries: ExpiryIndex::default() }
    }
}

/// Tables are equal if their encoded keys and values are equal. Expiry is ignored.
impl<K, V> PartialEq for EntryTable<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let is_same =
            |(one, other): (&HashedEntry<TableEntry<K, V>>, &HashedEntry<TableEntry<K, V>>)| {
                one.slot.key_len == other.slot.key_len && one.slot.encoded == other.slot.encoded
            };
        self.entries.len() == other.entries.len()
            && self.entries.iter().zip(other.entries.iter()).all(is_same)
    }
}

impl<K, V> Eq for EntryTable<K, V> {}

impl<K: Key, V: Value> EntryTable<K, V> {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the encoded value of an encoded key.
    pub(super) fn value_of(&self, key: &[u8]) -> Option<&[u8]> {
        self.find(key).map(|entry| entry.value_bytes())
    }

    fn find(&self, key: &[u8]) -> Option<&Arc<TableEntry<K, V>>> {
        let probe = Probe::new(key);
        self.entries.get(&probe as &dyn Keyed).map(|found| &found.slot)
    }

    /// The entry of this key.
    pub(super) fn get(&self, key: &K) -> Option<&Arc<TableEntry<K, V>>> {
        // A key that cannot be encoded was never inserted.
        with_encoded(key, |key| self.find(key))?
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &TableEntry<K, V>> + '_ {
        self.entries.iter().map(|entry| &*entry.slot)
    }

    /// Converts each entry, which keeps its expiry.
    pub(super) fn map<L: Key, W: Value>(
        &self,
        mut convert: impl FnMut(&K, &V) -> (L, W),
    ) -> EntryTable<L, W> {
        let mut table = EntryTable::default();
        for entry in self.iter() {
            table.set_migrated(convert(&entry.key, &entry.value), entry.expiry());
        }
        assert!(
            table.len() == self.len(),
            "two keys have become one: merge them with `iter` and `collect`"
        );
        table
    }

    pub(super) fn set_migrated(&mut self, entry: (K, V), expiry: Option<EntryExpiry>) {
        let (key, value) = (element::encode_migrated(&entry.0), element::encode_migrated(&entry.1));
        self.set(Arc::new(keep(entry, (&key, &value), expiry).expect("a key is under 4 GiB")));
    }

    /// Returns true if every key of this table is also in `other`.
    pub(super) fn is_subset<W: Value>(&self, other: &EntryTable<K, W>) -> bool {
        self.len() <= other.len()
            && self.iter().all(|entry| other.find(entry.key_bytes()).is_some())
    }

    fn put(&mut self, entry: TableEntry<K, V>, events: &mut dyn FnMut(TableEvent<K, V>)) {
        let entry = Arc::new(entry);
        let before = self.set(entry.clone());
        let (entry, before) = (SharedTableEntry(entry), before.map(SharedTableEntry));
        events(TableEvent::Inserted { entry, before, renews: false });
    }

    /// Inserts the entry of a [renewal](renewal). Listeners see no change if the value is the same.
    fn renew(&mut self, entry: TableEntry<K, V>, events: &mut dyn FnMut(TableEvent<K, V>)) {
        let entry = Arc::new(entry);
        let before = self.set(entry.clone());
        let renews =
            before.as_ref().is_some_and(|before| before.value_bytes() == entry.value_bytes());
        let (entry, before) = (SharedTableEntry(entry), before.map(SharedTableEntry));
        events(TableEvent::Inserted { entry, before, renews });
    }

    /// Inserts an entry and returns the one it replaces.
    fn set(&mut self, entry: Arc<TableEntry<K, V>>) -> Option<Arc<TableEntry<K, V>>> {
        self.bytes += entry.encoded.len();
        if let Some(expiry) = entry.expiry() {
            self.expiries.add(expiry, entry.key_bytes());
        }
        let before = self.entries.insert(HashedEntry::new(entry.clone())).map(|before| before.slot);
        if let Some(before) = &before {
            self.bytes -= before.encoded.len();
            if let Some(expiry) = before.expiry().filter(|expiry| Some(*expiry) != entry.expiry()) {
                self.expiries.remove(expiry, before.key_bytes());
            }
        }
        before
    }

    fn take(&mut self, key: &[u8], events: &mut dyn FnMut(TableEvent<K, V>)) {
        if let Some(entry) = self.unset(key) {
            events(TableEvent::Removed(SharedTableEntry(entry)));
        }
    }

    /// Removes and returns the entry of `key`.
    fn unset(&mut self, key: &[u8]) -> Option<Arc<TableEntry<K, V>>> {
        let HashedEntry { slot, .. } = self.entries.remove(&Probe::new(key) as &dyn Keyed)?;
        self.bytes -= slot.encoded.len();
        if let Some(expiry) = slot.expiry() {
            self.expiries.remove(expiry, key);
        }
        Some(slot)
    }

    /// Replays a change that was made to an equal table.
    pub(super) fn redo(&mut self, event: &TableEvent<K, V>) {
        match event {
            TableEvent::Inserted { entry, .. } => drop(self.set(entry.0.clone())),
            TableEvent::Removed(entry) => drop(self.unset(entry.0.key_bytes())),
            TableEvent::Cleared => *self = Self::default(),
        }
    }

    /// Applies a command.
    pub(super) fn step(
        &mut self,
        step: CommandContext<'_, TableEvent<K, V>>,
    ) -> Result<(), Malformed> {
        let CommandContext { mut input, at, response, events } = step;
        let op = input.byte()?;
        let returns_previous = op & op::RETURN_PREVIOUS != 0;
        match op & !op::RETURN_PREVIOUS {
            op @ (op::INSERT | op::INSERT_FOR | op::INSERT_WHILE_MEMBER) => {
                let (key, value) = (input.bytes()?, input.bytes()?);
                let expiry = match op {
                    op::INSERT_FOR => {
                        Some(EntryExpiry::Until(at.time_us.saturating_add(input.number()?)))
                    }
                    op::INSERT_WHILE_MEMBER => {
                        Some(EntryExpiry::Of(Owner { peer: at.caller, life: input.number()? }))
                    }
                    _ => None,
                };
                input.finish()?;
                let entry = entry(key, value, expiry)?;
                if returns_previous {
                    self.put_value_of(response, key);
                }
                match op == op::INSERT_FOR && returns_previous {
                    true => self.renew(entry, events),
                    false => self.put(entry, events),
                }
            }
            op::EXTEND => {
                let mut entries = Vec::new();
                while !input.is_empty() {
                    entries.push(entry(input.bytes()?, input.bytes()?, None)?);
                }
                entries.into_iter().for_each(|entry| self.put(entry, events));
            }
            op::REMOVE => {
                let key = input.bytes()?;
                input.finish()?;
                if returns_previous {
                    self.put_value_of(response, key);
                }
                self.take(key, events);
            }
            op::REMOVE_MANY => {
                let mut check = input;
                while !check.is_empty() {
                    check.bytes()?;
                }
                while !input.is_empty() {
                    self.take(input.bytes()?, events);
                }
            }
            op::CLEAR => {
                input.finish()?;
                if self.len() > 0 {
                    *self = Self::default();
                    events(TableEvent::Cleared);
                }
            }
            op::COMPARE_EXCHANGE => {
                let (key, expected, new) = (input.bytes()?, input.option()?, input.option()?);
                input.finish()?;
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
            op::GET => {
                self.put_value_of(response, input.bytes()?);
            }
            op::CONTAINS => {
                let found = self.find(input.bytes()?).is_some();
                response.extend_from_slice(&[u8::from(found)]);
            }
            op::LEN => put_number(response, self.len() as u64),
            op::ALL => self.iter().for_each(|entry| {
                put_bytes(response, entry.key_bytes());
                put_bytes(response, entry.value_bytes());
            }),
            _ => return Err(Malformed),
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
        for key in self.expiries.expired_keys(trigger) {
            self.take(&key, events);
        }
    }
}

/// An iterator over a snapshot of a table.
pub(super) struct TableIter<K, V> {
    entries: ConsumingIter<HashedEntry<TableEntry<K, V>>, DefaultSharedPtr>,
    left: usize,
}

impl<K, V> Iterator for TableIter<K, V> {
    type Item = Arc<TableEntry<K, V>>;

    fn next(&mut self) -> Option<Self::Item> {
        let entry = self.entries.next()?;
        self.left -= 1;
        Some(entry.slot)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<K: Key, V: Value> IntoIterator for EntryTable<K, V> {
    type Item = Arc<TableEntry<K, V>>;
    type IntoIter = TableIter<K, V>;

    fn into_iter(self) -> TableIter<K, V> {
        TableIter { left: self.len(), entries: self.entries.into_iter() }
    }
}

/// Decodes an entry from a command.
fn entry<K: Key, V: Value>(
    key: &[u8],
    value: &[u8],
    expiry: Option<EntryExpiry>,
) -> Result<TableEntry<K, V>, Malformed> {
    let decoded = (element::take_key(key)?, element::take_value(value)?);
    keep(decoded, (key, value), expiry)
}

/// Builds an entry from a decoded key and value and their encodings.
fn keep<K, V>(
    decoded: (K, V),
    (key, value): (&[u8], &[u8]),
    expiry: Option<EntryExpiry>,
) -> Result<TableEntry<K, V>, Malformed> {
    let mut encoded = StoredEncoding::with_capacity(key.len() + value.len());
    encoded.extend_from_slice(key);
    encoded.extend_from_slice(value);
    Ok(TableEntry {
        key: decoded.0,
        value: decoded.1,
        hash: super::slot::hash(key),
        key_len: u32::try_from(key.len()).map_err(|_| Malformed)?,
        encoded,
        expiry: expiry.map(Box::new),
    })
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for EntryTable<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.entries.iter().map(|entry| (&entry.slot.key, &entry.slot.value));
        f.debug_map().entries(entries).finish()
    }
}
