//! Entries by key and by priority.
//!
//! Both indexes are persistent. An entry gets a sequence number whenever its
//! priority is set, which orders equal priorities by age. Snapshots omit these numbers: they list
//! the entries in order, and decoding numbers them again.

use std::{ops::Bound, sync::Arc};

use imbl::OrdMap;

use super::{
    entry::{QueueEntry, QueueEvent, SharedQueueEntry},
    range::{QueuePosition, QueuePositionRange},
};
use crate::{
    collections::{
        store::StateWriter,
        table::trie::HashTrie,
        types::{
            scratch::with_encoded,
            slot::Keyed,
            value::{Key, OrderedKey, Value},
            wire::StateReader,
        },
    },
    schema::DecodeError,
    util::blob::BlobSlice,
};

pub(super) type Order<P, K, V> = OrdMap<QueuePosition<P>, Arc<QueueEntry<P, K, V>>>;

/// A queue's entries. A copy is cheap.
pub(in crate::collections) struct Entries<P, K, V> {
    by_key: HashTrie<QueueEntry<P, K, V>>,
    by_priority: Order<P, K, V>,
    /// The total encoded length of the entries, in bytes.
    bytes: usize,
    /// The number that the next entry gets.
    next: u64,
}

impl<P, K, V> Clone for Entries<P, K, V> {
    fn clone(&self) -> Self {
        let by_key = self.by_key.clone();
        let by_priority = self.by_priority.clone();
        Self { by_key, by_priority, bytes: self.bytes, next: self.next }
    }
}

impl<P, K, V> Default for Entries<P, K, V> {
    fn default() -> Self {
        Self { by_key: HashTrie::default(), by_priority: OrdMap::new(), bytes: 0, next: 0 }
    }
}

/// The callback that receives each change.
pub(super) type QueueEventSink<'a, P, K, V> = &'a mut dyn FnMut(QueueEvent<P, K, V>);

impl<P: OrderedKey, K: Key, V: Value> Entries<P, K, V> {
    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// The entry with this encoded key.
    pub(super) fn find(&self, key: &[u8]) -> Option<&Arc<QueueEntry<P, K, V>>> {
        self.by_key.get(key)
    }

    /// The entry of this key.
    pub(super) fn get(&self, key: &K) -> Option<&Arc<QueueEntry<P, K, V>>> {
        // A key that cannot be encoded was never inserted.
        with_encoded(key, |key| self.find(key))?
    }

    /// The oldest of those with the lowest priority.
    pub(super) fn min(&self) -> Option<&Arc<QueueEntry<P, K, V>>> {
        self.by_priority.get_min().map(|(_, entry)| entry)
    }

    /// The oldest of those with the highest priority.
    pub(super) fn max(&self) -> Option<&Arc<QueueEntry<P, K, V>>> {
        let ((priority, _), newest) = self.by_priority.get_max()?;
        let same = (Bound::Included((priority.clone(), 0)), Bound::Unbounded);
        Some(self.by_priority.range(same).next().map_or(newest, |(_, oldest)| oldest))
    }

    /// All entries, the lowest priority first and the oldest first among equals.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<QueueEntry<P, K, V>>> + '_ {
        self.by_priority.values()
    }

    /// Returns the entries in this range of positions.
    pub(super) fn within(
        &self,
        positions: QueuePositionRange<P>,
    ) -> impl DoubleEndedIterator<Item = &Arc<QueueEntry<P, K, V>>> + '_ {
        self.by_priority.range(positions).map(|(_, entry)| entry)
    }

    pub(super) fn into_order(self) -> Order<P, K, V> {
        self.by_priority
    }

    /// Puts an entry behind all others with the same priority.
    pub(super) fn put(
        &mut self,
        mut entry: QueueEntry<P, K, V>,
        events: QueueEventSink<'_, P, K, V>,
    ) {
        entry.seq = self.next;
        self.next += 1;
        self.insert_positioned(entry, events);
    }

    /// Inserts an entry at its own position, replacing any entry with the same key.
    pub(super) fn insert_positioned(
        &mut self,
        entry: QueueEntry<P, K, V>,
        events: QueueEventSink<'_, P, K, V>,
    ) {
        let entry = Arc::new(entry);
        self.bytes += entry.encoded().len();

        let before = self.by_key.insert(entry.clone());
        if let Some(before) = &before {
            self.bytes -= before.encoded().len();
            if before.seq != entry.seq {
                self.by_priority.remove(&(before.priority.clone(), before.seq));
            }
        }
        self.by_priority.insert((entry.priority.clone(), entry.seq), entry.clone());

        events(QueueEvent::Inserted {
            entry: SharedQueueEntry(entry),
            before: before.map(SharedQueueEntry),
        });
    }

    /// Removes the entry with this encoded key without emitting an event.
    fn take(&mut self, key: &[u8]) -> Option<SharedQueueEntry<P, K, V>> {
        let slot = self.by_key.remove(key)?;
        self.bytes -= slot.encoded().len();
        self.by_priority.remove(&(slot.priority.clone(), slot.seq));
        Some(SharedQueueEntry(slot))
    }

    pub(super) fn remove(&mut self, key: &[u8], events: QueueEventSink<'_, P, K, V>) {
        if let Some(removed) = self.take(key) {
            events(QueueEvent::Removed(removed));
        }
    }

    /// Evicts the entries of lowest priority until at most `capacity` remain.
    pub(super) fn evict(&mut self, capacity: u64, events: QueueEventSink<'_, P, K, V>) {
        while self.len() as u64 > capacity {
            let lowest = self.min().cloned();
            // An inconsistent `Ord` of the priorities can hide an entry.
            let Some(evicted) = lowest.and_then(|lowest| self.take(lowest.key_bytes())) else {
                return;
            };
            events(QueueEvent::Evicted(evicted));
        }
    }

    pub(super) fn clear(&mut self, events: QueueEventSink<'_, P, K, V>) {
        if self.len() > 0 {
            *self = Self::default();
            events(QueueEvent::Cleared);
        }
    }

    pub(super) fn size(&self) -> usize {
        self.bytes
    }

    /// Appends the entries in order.
    pub(super) fn encode(&self, out: &mut dyn StateWriter) {
        for entry in self.iter() {
            entry.encoded().put(out, 0);
            out.end_entry();
        }
    }

    pub(super) fn decode(bytes: BlobSlice<'_>, capacity: u64) -> Result<Self, DecodeError> {
        let refused = || -> DecodeError { serde::de::Error::custom("no entries of a queue") };
        let mut entries = Self::default();
        let mut input = StateReader::new(bytes);

        while !input.is_empty() {
            let entry = input.take(QueueEntry::take).map_err(|_| refused())?;
            entries.put(entry, &mut |_| {});
        }

        if entries.len() as u64 > capacity { Err(refused()) } else { Ok(entries) }
    }
}
