//! The write methods of a queue.

use std::ops::RangeBounds;

use super::{PriorityQueue, QueueCommand, command::put_entry, step::op};
use crate::collections::{
    handles::extend::{Extending, extend},
    store::writing::Writing,
    types::{
        error::Error,
        value::{Key, OrderedKey, Value},
        version::Version,
        wire::put_value,
    },
};

/// The future of a write resolves when the write is committed and visible on this node. Writes are
/// submitted when the method is called, in call order; dropping the future discards the response
/// and does not cancel the write. The exception is when this node has 65,536 writes or 256 MiB
/// pending: the next write is then submitted once its future is polled and capacity is free.
impl<P: OrderedKey, K: Key, V: Value, const CAP: u64> PriorityQueue<P, K, V, CAP, true> {
    /// Sets the priority and value of a key, replacing any previous ones. If a new key exceeds the
    /// bound, the entry with the lowest priority is evicted.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn insert(&self, priority: P, key: K, value: V) -> Writing<Version, (P, K, V)> {
        let command = self.port.command(&QueueCommand::Insert(&priority, &key, &value));
        self.port.write((priority, key, value), command)
    }

    /// Inserts entries in order, then evicts those of lowest priority if the bound is exceeded. For
    /// a repeated key, the last entry wins. Empty input returns the current version and creates no
    /// log entry.
    ///
    /// Up to 4 MiB form one atomic write. Larger input is split into consecutive writes, and the
    /// version of the last is returned.
    ///
    /// # Errors
    /// See [`Error`]; the entries that were not written are returned in the error.
    pub fn extend<I>(&self, entries: I) -> Extending<(P, K, V)>
    where
        I: IntoIterator<Item = (P, K, V)>,
    {
        extend(&self.port, op::EXTEND, entries, |out, (priority, key, value)| {
            put_entry(out, priority, key, value)
        })
    }

    /// Changes the priority of a key, if it is present.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn update_priority(&self, key: &K, priority: P) -> Writing<Version, K> {
        let command = self.port.command(&QueueCommand::<_, _, V>::UpdatePriority(key, &priority));
        self.port.write(key.clone(), self.port.store().check_sent(&priority).and(command))
    }

    /// Changes the value of a key, if it is present. The key keeps its priority and position.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn update_value(&self, key: &K, value: V) -> Writing<Version, K> {
        let command = self.port.command(&QueueCommand::<P, _, _>::UpdateValue(key, &value));
        self.port.write(key.clone(), self.port.store().check_sent(&value).and(command))
    }

    /// Sets `key` to `new` if its value is `expected`; `None` removes the key. Values are compared
    /// by their encodings.
    ///
    /// # Errors
    /// [`Error::Mismatch`] if the key is absent or has another value; otherwise see [`Error`].
    pub fn compare_and_set_value(
        &self,
        key: &K,
        expected: V,
        new: Option<V>,
    ) -> Writing<Version, K> {
        let command = QueueCommand::<P, _, _>::CompareExchangeValue(key, &expected, new.as_ref());
        let command = self.port.store().check_sent(&new).and(self.port.command(&command));
        self.port.write_if(key.clone(), command, Error::Mismatch)
    }

    /// Like [`PriorityQueue::compare_and_set_value`], and returns false instead of a mismatch.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn try_exchange_value(
        &self,
        key: &K,
        expected: V,
        new: Option<V>,
    ) -> Writing<(Version, bool), K> {
        let command = self.port.command(&QueueCommand::<P, _, _>::CompareExchangeValue(
            key,
            &expected,
            new.as_ref(),
        ));
        self.port.request(key.clone(), self.port.store().check_sent(&new).and(command))
    }

    /// Removes the oldest entry with the lowest priority, and returns it. Each entry is returned to
    /// one caller.
    ///
    /// # Errors
    /// See [`Error`]. After [`Error::Timeout`] or [`Error::Lost`], an entry may have been removed
    /// without reaching any caller.
    pub fn pop_min_and_get(&self) -> Writing<(Version, Option<(P, K, V)>), ()> {
        let command = self.port.command(&QueueCommand::<P, K, V>::PopMin);
        self.port.request((), command)
    }

    /// Removes the oldest entry with the highest priority, and returns it. Each entry is returned
    /// to one caller.
    ///
    /// # Errors
    /// As [`PriorityQueue::pop_min_and_get`].
    pub fn pop_max_and_get(&self) -> Writing<(Version, Option<(P, K, V)>), ()> {
        let command = self.port.command(&QueueCommand::<P, K, V>::PopMax);
        self.port.request((), command)
    }

    /// Removes a key, if it is there.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove(&self, key: &K) -> Writing<Version, K> {
        let command = self.port.command(&QueueCommand::<P, _, V>::Remove(key));
        self.port.write(key.clone(), command)
    }

    /// Removes a key and returns its priority and value.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove_and_get(&self, key: &K) -> Writing<(Version, Option<(P, V)>), K> {
        let command = self.port.command_returning_previous(&QueueCommand::<P, _, V>::Remove(key));
        self.port.request(key.clone(), command)
    }

    /// Removes the given keys, ignoring absent ones. Otherwise as [`PriorityQueue::extend`].
    ///
    /// # Errors
    /// See [`Error`]; the keys that were not removed are returned in the error.
    pub fn remove_keys<I>(&self, keys: I) -> Extending<K>
    where
        I: IntoIterator<Item = K>,
    {
        extend(&self.port, op::REMOVE_KEYS, keys, put_value)
    }

    /// Removes the entries whose priority is in this range when the write is applied. `..` removes
    /// all; a range that ends before it begins removes none.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove_range<R: RangeBounds<P>>(&self, priorities: R) -> Writing<Version, ()> {
        let command = self.port.command(&QueueCommand::<_, K, V>::RemoveRange(
            priorities.start_bound(),
            priorities.end_bound(),
        ));
        self.port.write((), command)
    }

    /// Removes all entries.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn clear(&self) -> Writing<Version, ()> {
        let command = self.port.command(&QueueCommand::<P, K, V>::Clear);
        self.port.write((), command)
    }
}
