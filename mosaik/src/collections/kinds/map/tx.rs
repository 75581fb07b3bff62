//! A map within a transaction.

use std::time::Duration;

use super::{Map, MapCommand, MapKind, command::put_entry};
use crate::collections::{
    handles::{collection::in_transactions, renew::renew_in},
    table::op,
    types::{
        value::{Key, Value},
        wire::{CommandReader, put_value},
    },
};

in_transactions! {
    /// A map within a transaction.
    MapTx [K, V], [K: Key, V: Value] Map [K, V] of MapKind<K, V>, MapCommand<K, V>
}

impl<K: Key, V: Value> MapTx<'_, K, V> {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<V> {
        self.0.query(op::GET, |out| put_value(out, key))
    }

    /// Returns true if the key is present. The transaction does not depend on its value.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.0.query(op::CONTAINS, |out| put_value(out, key))
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len(op::LEN)
    }

    /// Returns true if the map is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns all entries. A concurrent change to any of them is a conflict.
    #[must_use]
    pub fn entries(&self) -> Vec<(K, V)> {
        let all = self.0.query_encoded(op::ALL, |_| Ok(()));
        let mut input = CommandReader(&all);

        std::iter::from_fn(|| {
            let key = input.bytes().ok()?;
            let value = input.bytes().ok()?;
            Some((self.0.decode(key)?, self.0.decode(value)?))
        })
        .collect()
    }

    /// Sets the value of a key.
    pub fn insert(&self, key: K, value: V) {
        self.0.sending([&key]).sending([&value]).run(&MapCommand::Insert(&key, &value));
    }

    /// As [`Map::insert_for`].
    pub fn insert_for(&self, key: K, value: V, ttl: Duration) {
        self.0.sending([&key]).sending([&value]).run(&MapCommand::InsertFor(&key, &value, ttl));
    }

    /// Like [`Map::renew`]. A concurrent change to the value is a conflict.
    pub fn renew(&self, key: &K, ttl: Duration) -> bool {
        renew_in(&self.0, key, ttl)
    }

    /// As [`Map::insert_while_member`].
    pub fn insert_while_member(&self, key: K, value: V) {
        self.0.sending([&key]).sending([&value]).run(&MapCommand::InsertWhileMember(&key, &value));
    }

    /// Sets the value of a key and returns the previous one, which counts as a read.
    pub fn insert_and_get(&self, key: K, value: V) -> Option<V> {
        self.0.sending([&key]).sending([&value]).take(&MapCommand::Insert(&key, &value))
    }

    /// Inserts entries in order. For a repeated key, the last entry wins.
    pub fn extend(&self, entries: impl IntoIterator<Item = (K, V)>) {
        self.0.run_many(op::EXTEND, entries, |out, (key, value)| put_entry(out, key, value));
    }

    /// Removes a key, if it is there.
    pub fn remove(&self, key: &K) {
        self.0.run(&MapCommand::<_, V>::Remove(key));
    }

    /// Removes the given keys, ignoring absent ones.
    pub fn remove_many(&self, keys: impl IntoIterator<Item = K>) {
        self.0.run_many(op::REMOVE_MANY, keys, put_value);
    }

    /// Removes a key and returns its value, which counts as a read.
    pub fn take(&self, key: &K) -> Option<V> {
        self.0.take(&MapCommand::<_, V>::Remove(key))
    }

    /// As [`Map::try_exchange`].
    pub fn try_exchange(&self, key: &K, expected: Option<&V>, new: Option<&V>) -> bool {
        self.0.sending([key]).sending(new).request(&MapCommand::CompareExchange(key, expected, new))
    }

    /// Removes all keys.
    pub fn clear(&self) {
        self.0.run(&MapCommand::<K, V>::Clear);
    }
}
