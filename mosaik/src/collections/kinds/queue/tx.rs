//! A priority queue within a transaction.

use std::ops::RangeBounds;

use super::{
    PriorityQueue, QueueCommand, QueueKind, command::put_entry, entry::QueueEntry,
    range::put_range, step::op,
};
use crate::collections::{
    store::{FieldTx, Port, TxCore, collection::Collection},
    types::{
        value::{Key, OrderedKey, Value},
        wire::{CommandReader, put_value},
    },
};

/// A priority queue within a transaction.
///
/// The view shows the state at the start of the transaction plus the transaction's own writes. If
/// anything read through it has changed by the time the transaction is applied, the transaction
/// runs again. Data that is only written causes no conflict.
#[derive(Clone, Copy, Debug)]
pub struct QueueTx<'t, P, K, V>(FieldTx<'t>, std::marker::PhantomData<fn() -> (P, K, V)>);

impl<P: OrderedKey, K: Key, V: Value, const CAP: u64, const IS_WRITER: bool> Collection
    for PriorityQueue<P, K, V, CAP, IS_WRITER>
{
    type Kind = QueueKind<P, K, V, CAP>;
    type Writer = PriorityQueue<P, K, V, CAP, true>;
    type Reader = PriorityQueue<P, K, V, CAP, false>;
    type Tx<'a> = QueueTx<'a, P, K, V>;
    type Command = QueueCommand<P, K, V>;

    fn writer_on(port: Port<Self::Kind>) -> Self::Writer {
        PriorityQueue { port }
    }

    fn reader_on(port: Port<Self::Kind>) -> Self::Reader {
        PriorityQueue { port }
    }

    fn tx(core: &TxCore, field: u32) -> QueueTx<'_, P, K, V> {
        QueueTx(FieldTx::new(core, field), std::marker::PhantomData)
    }
}

fn triples<P: OrderedKey, K: Key, V: Value>(field: &FieldTx<'_>, encoded: &[u8]) -> Vec<(P, K, V)> {
    let mut input = CommandReader(encoded);
    std::iter::from_fn(|| {
        field.within_zone(|| QueueEntry::take(&mut input)).ok().map(|entry| entry.triple())
    })
    .collect()
}

impl<P: OrderedKey, K: Key, V: Value> QueueTx<'_, P, K, V> {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<V> {
        self.0.query(op::GET, |out| put_value(out, key))
    }

    /// The priority of a key.
    #[must_use]
    pub fn get_priority(&self, key: &K) -> Option<P> {
        self.0.query(op::GET_PRIORITY, |out| put_value(out, key))
    }

    /// Returns true if the key is present.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.0.query(op::CONTAINS, |out| put_value(out, key))
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len(op::LEN)
    }

    /// Returns true if the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The entry with the lowest priority.
    #[must_use]
    pub fn get_min(&self) -> Option<(P, K, V)> {
        self.0.query(op::MIN, |_| Ok(()))
    }

    /// The entry with the highest priority.
    #[must_use]
    pub fn get_max(&self) -> Option<(P, K, V)> {
        self.0.query(op::MAX, |_| Ok(()))
    }

    /// Returns all entries, lowest priority first and oldest first among equals. A concurrent
    /// change to any of them is a conflict.
    #[must_use]
    pub fn entries(&self) -> Vec<(P, K, V)> {
        triples(&self.0, &self.0.query_encoded(op::ALL, |_| Ok(())))
    }

    /// Returns the entries with a priority in this range, in the order of `entries`. Only a
    /// concurrent change within the range is a conflict.
    #[must_use]
    pub fn range(&self, priorities: impl RangeBounds<P>) -> Vec<(P, K, V)> {
        triples(&self.0, &self.0.query_encoded(op::RANGE, |out| put_range(out, &priorities)))
    }

    /// Sets the priority and value of a key, replacing any previous ones.
    pub fn insert(&self, priority: P, key: K, value: V) {
        self.0
            .sending([&priority])
            .sending([&key])
            .sending([&value])
            .run(&QueueCommand::Insert(&priority, &key, &value));
    }

    /// Inserts entries in order. For a repeated key, the last entry wins.
    pub fn extend(&self, entries: impl IntoIterator<Item = (P, K, V)>) {
        self.0.run_many(op::EXTEND, entries, |out, (priority, key, value)| {
            put_entry(out, priority, key, value)
        });
    }

    /// Changes the priority of a key, if it is present.
    pub fn update_priority(&self, key: &K, priority: P) {
        self.0.sending([&priority]).run(&QueueCommand::<_, _, V>::UpdatePriority(key, &priority));
    }

    /// Changes the value of a key, if it is present.
    pub fn update_value(&self, key: &K, value: V) {
        self.0.sending([&value]).run(&QueueCommand::<P, _, _>::UpdateValue(key, &value));
    }

    /// As [`PriorityQueue::try_exchange_value`].
    pub fn try_exchange_value(&self, key: &K, expected: &V, new: Option<&V>) -> bool {
        self.0
            .sending(new)
            .request(&QueueCommand::<P, _, _>::CompareExchangeValue(key, expected, new))
    }

    /// Removes and returns the entry with the lowest priority, which counts as a read.
    pub fn pop_min(&self) -> Option<(P, K, V)> {
        self.0.request(&QueueCommand::<P, K, V>::PopMin)
    }

    /// Removes and returns the entry with the highest priority, which counts as a read.
    pub fn pop_max(&self) -> Option<(P, K, V)> {
        self.0.request(&QueueCommand::<P, K, V>::PopMax)
    }

    /// Removes a key, if it is there.
    pub fn remove(&self, key: &K) {
        self.0.run(&QueueCommand::<P, _, V>::Remove(key));
    }

    /// Removes the given keys, ignoring absent ones.
    pub fn remove_keys(&self, keys: impl IntoIterator<Item = K>) {
        self.0.run_many(op::REMOVE_KEYS, keys, put_value);
    }

    /// Removes a key and returns its priority and value, which counts as a read.
    pub fn take(&self, key: &K) -> Option<(P, V)> {
        self.0.take(&QueueCommand::<P, _, V>::Remove(key))
    }

    /// Removes all entries with a priority in this range.
    pub fn remove_range(&self, priorities: impl RangeBounds<P>) {
        self.0.run(&QueueCommand::<_, K, V>::RemoveRange(
            priorities.start_bound(),
            priorities.end_bound(),
        ));
    }

    /// Removes all entries.
    pub fn clear(&self) {
        self.0.run(&QueueCommand::<P, K, V>::Clear);
    }
}
