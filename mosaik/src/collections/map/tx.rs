//! A map within a transaction.

use std::time::Duration;

use super::{Map, MapCommand, MapKind, command::put_entry};
use crate::collections::{
    collection::in_transactions,
    renew::renew_in,
    table::op,
    value::{Key, Value},
    wire::{Input, put_value},
};

in_transactions! {
    /// A map within a transaction.
    MapTx [K, V], [K: Key, V: Value] Map [K, V] of MapKind<K, V>, MapCommand<K, V>
}

impl<K: Key, V: Value> MapTx<'_, K, V> {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<V> {
        self.0.look(op::GET, |out| put_value(out, key))
    }

    /// Whether there is this key, whatever its value.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.0.look(op::CONTAINS, |out| put_value(out, key))
    }

    /// How many keys there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len(op::LEN)
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All entries: none may be another when the transaction is carried out.
    #[must_use]
    pub fn entries(&self) -> Vec<(K, V)> {
        let all = self.0.look_at_bytes(op::ALL, |_| Ok(()));
        let mut input = Input(&all);
        let next = || -> Option<(K, V)> {
            let (key, value) = (input.bytes().ok()?, input.bytes().ok()?);
            Some((self.0.decode(key)?, self.0.decode(value)?))
        };
        std::iter::from_fn(next).collect()
    }

    /// Gives a key a value.
    pub fn insert(&self, key: K, value: V) {
        self.0.sending([&key]).sending([&value]).run(&MapCommand::Insert(&key, &value));
    }

    /// As [`Map::insert_for`].
    pub fn insert_for(&self, key: K, value: V, ttl: Duration) {
        self.0.sending([&key]).sending([&value]).run(&MapCommand::InsertFor(&key, &value, ttl));
    }

    /// As [`Map::renew`]: the value must stay as it is here.
    pub fn renew(&self, key: &K, ttl: Duration) -> bool {
        renew_in(&self.0, key, ttl)
    }

    /// As [`Map::insert_while_member`].
    pub fn insert_while_member(&self, key: K, value: V) {
        self.0.sending([&key]).sending([&value]).run(&MapCommand::InsertWhileMember(&key, &value));
    }

    /// Gives a key a value, and looks at the one that it had.
    pub fn insert_and_get(&self, key: K, value: V) -> Option<V> {
        self.0.sending([&key]).sending([&value]).take(&MapCommand::Insert(&key, &value))
    }

    /// Gives keys their values in order: of a key that comes several times the last counts.
    pub fn extend(&self, entries: impl IntoIterator<Item = (K, V)>) {
        self.0.run_many(op::EXTEND, entries, |out, (key, value)| put_entry(out, key, value));
    }

    /// Removes a key, if it is there.
    pub fn remove(&self, key: &K) {
        self.0.run(&MapCommand::<_, V>::Remove(key));
    }

    /// Removes those of these keys that are there.
    pub fn remove_many(&self, keys: impl IntoIterator<Item = K>) {
        self.0.run_many(op::REMOVE_MANY, keys, put_value);
    }

    /// Removes a key, and looks at the value that it had.
    pub fn take(&self, key: &K) -> Option<V> {
        self.0.take(&MapCommand::<_, V>::Remove(key))
    }

    /// As [`Map::try_exchange`].
    pub fn try_exchange(&self, key: &K, expected: Option<&V>, new: Option<&V>) -> bool {
        self.0.sending([key]).sending(new).ask(&MapCommand::CompareExchange(key, expected, new))
    }

    /// Removes all keys.
    pub fn clear(&self) {
        self.0.run(&MapCommand::<K, V>::Clear);
    }
}
