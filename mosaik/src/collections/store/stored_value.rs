//! The decoded form of a stored value, which is kept only if it is small or has been read.

use std::sync::OnceLock;

use serde::de::DeserializeOwned;

use super::field_formats::is_converted;
use crate::schema::{self, sealed};

/// The encoded length from which a value is decoded on demand.
const LAZY_BYTES: usize = 128;

/// The methods take the value's encoding, which its owner keeps.
pub(crate) enum StoredValue<T> {
    Decoded(T),
    /// Clients and snapshots need only the encoding, so a server may never decode it.
    Lazy(Box<LazyValue<T>>),
}

pub(crate) struct LazyValue<T> {
    value: OnceLock<T>,
    decode: fn(&[u8]) -> T,
}

impl<T: DeserializeOwned> StoredValue<T> {
    /// Takes a value that this thread has just decoded from `encoded`.
    pub(crate) fn new(value: T, encoded: &[u8]) -> Self {
        // A later reader would lack the conversion or the zone.
        if encoded.len() < LAZY_BYTES
            || !std::mem::needs_drop::<T>()
            || is_converted()
            || !sealed::is_for_anybody()
        {
            return Self::Decoded(value);
        }

        let decode = |encoded: &[u8]| {
            sealed::within(None, || schema::decode(encoded))
                .expect("a value's `Deserialize` must accept the bytes that it has accepted before")
        };
        Self::Lazy(Box::new(LazyValue { value: OnceLock::new(), decode }))
    }
}

impl<T> StoredValue<T> {
    /// Returns the value, and keeps it decoded for later reads.
    #[inline]
    pub(crate) fn get(&self, encoded: &[u8]) -> &T {
        match self {
            Self::Decoded(value) => value,
            Self::Lazy(lazy) => lazy.value.get_or_init(|| (lazy.decode)(encoded)),
        }
    }

    /// Returns a copy without keeping one, for a reader that passes each value once.
    pub(crate) fn copy(&self, encoded: &[u8]) -> T
    where
        T: Clone,
    {
        match self {
            Self::Lazy(lazy) if lazy.value.get().is_none() => (lazy.decode)(encoded),
            _ => self.get(encoded).clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_value_is_held_only_after_a_read() {
        let is_held = |stored: &StoredValue<String>| match stored {
            StoredValue::Decoded(_) => true,
            StoredValue::Lazy(lazy) => lazy.value.get().is_some(),
        };
        for (len, is_short) in [(LAZY_BYTES - 2, true), (LAZY_BYTES, false)] {
            let text = "x".repeat(len);
            let encoded = schema::encode(&text).unwrap();
            let stored = StoredValue::new(text.clone(), &encoded);
            assert_eq!((&stored.copy(&encoded), is_held(&stored)), (&text, is_short));
            assert_eq!((stored.get(&encoded), is_held(&stored)), (&text, true));
            assert!(is_held(&sealed::locally(|| StoredValue::new(text, &encoded))));
        }
    }
}
