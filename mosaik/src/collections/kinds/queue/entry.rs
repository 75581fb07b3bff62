//! A queue entry and its change events.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use serde::de::DeserializeOwned;

use crate::collections::{
    store::element::{self, encode_migrated},
    types::{
        slot::{self, Keyed, StoredEncoding},
        value::{Key, OrderedKey, Value},
        wire::{CommandReader, Malformed, put_bytes},
    },
};

/// A decoded entry and its original encoding.
pub(in crate::collections) struct QueueEntry<P, K, V> {
    pub(super) priority: P,
    pub(super) key: K,
    pub(super) value: V,
    /// The sequence number that orders entries of equal priority.
    pub(super) seq: u64,
    hash: u64,
    /// Priority, key and value, each with its length in front.
    encoded: StoredEncoding,
}

impl<P, K, V> QueueEntry<P, K, V> {
    /// The encodings of priority, key and value.
    pub(super) fn parts(&self) -> [&[u8]; 3] {
        let mut input = CommandReader(&self.encoded);
        std::array::from_fn(|_| input.bytes().unwrap_or_default())
    }

    /// The encodings of key, priority and value, as operators see an entry.
    pub(super) fn cells(&self) -> [&[u8]; 3] {
        let [priority, key, value] = self.parts();
        [key, priority, value]
    }

    pub(super) fn value_bytes(&self) -> &[u8] {
        self.parts()[2]
    }

    /// Returns the encoding used in snapshots and commands.
    pub(super) fn encoded(&self) -> &StoredEncoding {
        &self.encoded
    }

    /// Returns the approximate memory use in bytes.
    fn bytes(&self) -> usize {
        size_of::<Self>() + 2 * self.encoded.len()
    }

    /// Appends priority, key and value as a postcard tuple.
    pub(super) fn put_triple(&self, out: &mut BytesMut) {
        self.parts().iter().for_each(|part| out.extend_from_slice(part));
    }
}

impl<P, K, V> QueueEntry<P, K, V>
where
    P: DeserializeOwned + 'static,
    K: DeserializeOwned + 'static,
    V: DeserializeOwned + 'static,
{
    /// Decodes an entry from a snapshot or a response. Its sequence number is not yet assigned.
    pub(super) fn take(input: &mut CommandReader<'_>) -> Result<Self, Malformed> {
        let before = input.0;
        let priority = input.bytes()?;
        let key = input.bytes()?;
        let value = input.bytes()?;
        let encoded = before.get(..before.len() - input.0.len()).unwrap_or_default();

        Ok(Self {
            priority: element::decode_key(priority)?,
            key: element::decode_key(key)?,
            value: element::decode_value(value)?,
            seq: 0,
            hash: slot::hash(key),
            encoded: encoded.into(),
        })
    }
}

impl<P: OrderedKey, K: Key, V: Value> QueueEntry<P, K, V> {
    /// Creates an entry for a migration. Its sequence number is not yet assigned.
    pub(super) fn migrated((priority, key, value): (P, K, V)) -> Self {
        let parts = [encode_migrated(&priority), encode_migrated(&key), encode_migrated(&value)];
        let hash = slot::hash(&parts[1]);
        let encoded = encoded(parts.each_ref().map(|part| &part[..]));
        Self { priority, key, value, seq: 0, hash, encoded }
    }

    /// Decodes an entry from a command, then clones and compares it once as a check; see
    /// [`accept_priority`]. Its sequence number is not yet assigned.
    pub(super) fn accept(input: &mut CommandReader<'_>) -> Result<Self, Malformed> {
        let entry = Self::take(input)?;
        let (priority, ..) = entry.triple();
        let _ = priority.cmp(&entry.priority);
        Ok(entry)
    }
}

/// Decodes a priority from a command and compares it with itself as a check. Storing a priority
/// whose comparison panics (such as a NaN) would make every later command panic.
pub(super) fn accept_priority<P: OrderedKey>(bytes: &[u8]) -> Result<P, Malformed> {
    let priority: P = element::take_key(bytes)?;
    let _ = priority.cmp(&priority);
    Ok(priority)
}

fn encoded(parts: [&[u8]; 3]) -> StoredEncoding {
    let len = parts.iter().map(|part| part.len()).sum::<usize>();
    let mut out = BytesMut::with_capacity(len + 3 * 5);
    parts.iter().for_each(|part| put_bytes(&mut out, part));
    out[..].into()
}

impl<P: Clone, K: Clone, V: Clone> QueueEntry<P, K, V> {
    /// Returns a copy with a new priority, whose encoding is `bytes`. It needs a new sequence
    /// number.
    pub(super) fn with_priority(&self, priority: P, bytes: &[u8]) -> Self {
        let [_, key, value] = self.parts();
        let encoded = encoded([bytes, key, value]);
        Self { priority, key: self.key.clone(), value: self.value.clone(), encoded, ..*self }
    }

    /// Returns a copy at the same position with a new value, whose encoding is `bytes`.
    pub(super) fn with_value(&self, value: V, bytes: &[u8]) -> Self {
        let [priority, key, _] = self.parts();
        let encoded = encoded([priority, key, bytes]);
        Self { priority: self.priority.clone(), key: self.key.clone(), value, encoded, ..*self }
    }

    pub(super) fn triple(&self) -> (P, K, V) {
        (self.priority.clone(), self.key.clone(), self.value.clone())
    }
}

impl<P, K, V> Keyed for QueueEntry<P, K, V> {
    fn key_hash(&self) -> u64 {
        self.hash
    }

    fn key_bytes(&self) -> &[u8] {
        self.parts()[1]
    }
}

/// Appends the part of an entry that `put` writes, in postcard's `Option` encoding.
pub(super) fn put_response<E>(
    response: &mut BytesMut,
    entry: Option<&E>,
    put: impl FnOnce(&E, &mut BytesMut),
) {
    response.put_u8(u8::from(entry.is_some()));
    if let Some(entry) = entry {
        put(entry, response);
    }
}

/// A reference-counted entry.
#[derive(derive_more::Debug)]
#[debug("entry of {} bytes", _0.encoded.len())]
pub struct SharedQueueEntry<P, K, V>(pub(super) Arc<QueueEntry<P, K, V>>);

impl<P, K, V> Clone for SharedQueueEntry<P, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// An internal change event of a queue. Cheap to clone.
#[derive(Debug)]
pub enum QueueEvent<P, K, V> {
    Inserted { entry: SharedQueueEntry<P, K, V>, before: Option<SharedQueueEntry<P, K, V>> },
    Removed(SharedQueueEntry<P, K, V>),
    Evicted(SharedQueueEntry<P, K, V>),
    Cleared,
}

impl<P, K, V> Clone for QueueEvent<P, K, V> {
    fn clone(&self) -> Self {
        match self {
            Self::Inserted { entry, before } => {
                Self::Inserted { entry: entry.clone(), before: before.clone() }
            }
            Self::Removed(entry) => Self::Removed(entry.clone()),
            Self::Evicted(entry) => Self::Evicted(entry.clone()),
            Self::Cleared => Self::Cleared,
        }
    }
}

impl<P, K, V> QueueEvent<P, K, V> {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Inserted { entry, before } => {
                entry.0.bytes() + before.as_ref().map_or(0, |before| before.0.bytes())
            }
            Self::Removed(entry) | Self::Evicted(entry) => entry.0.bytes(),
            Self::Cleared => 0,
        }
    }
}
