//! A table's entry and its change events.

use std::sync::Arc;

use super::hidden::HiddenEntries;
use crate::collections::{
    store::{
        EntryExpiry, ExpiryTrigger, MAX_EVENTS, RowChange, element, stored_value::StoredValue,
    },
    types::{
        slot::{self, Keyed, StoredEncoding},
        value::{Key, Value},
        wire::Malformed,
    },
};

/// An entry and its original encoding.
pub(in crate::collections) struct TableEntry<K, V> {
    pub(in crate::collections) key: K,
    value: StoredValue<V>,
    hash: u64,
    pub(super) key_len: u32,
    /// The key, then the value.
    pub(super) encoded: StoredEncoding,
    expiry: Option<Box<EntryExpiry>>,
}

impl<K, V> TableEntry<K, V> {
    /// See [`StoredValue::get`].
    pub(in crate::collections) fn value(&self) -> &V {
        self.value.get(self.value_bytes())
    }

    /// See [`StoredValue::copy`].
    pub(in crate::collections) fn copy(&self) -> V
    where
        V: Clone,
    {
        self.value.copy(self.value_bytes())
    }

    pub(in crate::collections) fn value_bytes(&self) -> &[u8] {
        self.encoded.get(self.key_len as usize..).unwrap_or_default()
    }

    pub(super) fn expiry(&self) -> Option<EntryExpiry> {
        self.expiry.as_deref().copied()
    }

    /// Reads the expiry only if there are hidden entries, since it is elsewhere in memory.
    pub(super) fn is_in(&self, hidden: &HiddenEntries) -> bool {
        hidden.count() > 0 && hidden.covers(self.expiry(), self.key_bytes())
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
    /// The entry is hidden by the next [`Self::Hidden`].
    Expired(SharedTableEntry<K, V>),
    Cleared,
    /// `count` more entries are hidden, and up to `purged` hidden ones are removed. If they are too
    /// many for an event each, this one is emitted and overflows the change buffer, so that listeners lag.
    Hidden {
        trigger: Box<ExpiryTrigger>,
        count: usize,
        purged: usize,
    },
}

impl<K, V> TableEvent<K, V> {
    pub(super) fn entry(&self) -> Option<&TableEntry<K, V>> {
        match self {
            Self::Inserted { entry, .. } | Self::Removed(entry) | Self::Expired(entry) => {
                Some(&entry.0)
            }
            Self::Cleared | Self::Hidden { .. } => None,
        }
    }

    /// Describes the event with the first `columns` of key and value.
    pub(in crate::collections) fn row_change(&self, columns: usize) -> RowChange {
        let Some(entry) = self.entry() else { return RowChange::new("cleared", &[]) };
        let change = if matches!(self, Self::Inserted { .. }) { "inserted" } else { "removed" };
        RowChange::new(change, &[entry.key_bytes(), entry.value_bytes()][..columns])
    }
}

/// A reference-counted entry.
#[derive(derive_more::Debug)]
#[debug("entry of {} bytes", _0.encoded.len())]
pub struct SharedTableEntry<K, V>(pub(in crate::collections) Arc<TableEntry<K, V>>);

impl<K, V> Clone for SharedTableEntry<K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K, V> Clone for TableEvent<K, V> {
    fn clone(&self) -> Self {
        match self {
            Self::Inserted { entry, before, renews } => {
                let entry = entry.clone();
                let before = before.clone();
                Self::Inserted { entry, before, renews: *renews }
            }
            Self::Removed(entry) => Self::Removed(entry.clone()),
            Self::Expired(entry) => Self::Expired(entry.clone()),
            Self::Cleared => Self::Cleared,
            &Self::Hidden { ref trigger, count, purged } => {
                Self::Hidden { trigger: trigger.clone(), count, purged }
            }
        }
    }
}

impl<K, V> TableEvent<K, V> {
    pub(in crate::collections) fn bytes(&self) -> usize {
        match self {
            Self::Inserted { entry, before, .. } => {
                entry.0.bytes() + before.as_ref().map_or(0, |before| before.0.bytes())
            }
            Self::Removed(entry) | Self::Expired(entry) => entry.0.bytes(),
            Self::Hidden { count, .. } if *count > MAX_EVENTS => usize::MAX / 2,
            Self::Cleared | Self::Hidden { .. } => 0,
        }
    }
}

/// Decodes an entry from a command.
pub(super) fn entry<K: Key, V: Value>(
    key: &[u8],
    value: &[u8],
    expiry: Option<EntryExpiry>,
) -> Result<TableEntry<K, V>, Malformed> {
    let decoded = (element::take_key(key)?, StoredValue::new(element::take_value(value)?, value));
    keep(decoded, (key, value), expiry)
}

/// Builds an entry from a decoded key and value and their encodings.
pub(super) fn keep<K, V>(
    decoded: (K, StoredValue<V>),
    (key, value): (&[u8], &[u8]),
    expiry: Option<EntryExpiry>,
) -> Result<TableEntry<K, V>, Malformed> {
    Ok(TableEntry {
        key: decoded.0,
        value: decoded.1,
        hash: slot::hash(key),
        key_len: u32::try_from(key.len()).map_err(|_| Malformed)?,
        encoded: StoredEncoding::concat(key, value),
        expiry: expiry.map(Box::new),
    })
}
