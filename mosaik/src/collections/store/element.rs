//! Stored values: checked by decoding, and kept with their original encoding.

use std::{any::TypeId, sync::Arc};

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{StateWriter, decode_stored, stored_value::StoredValue};
use crate::{
    collections::types::{
        slot::StoredEncoding,
        value::Value,
        wire::{Malformed, put_number},
    },
    schema,
};

/// Stands for a type that this program does not have. Any bytes decode to it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Opaque;

/// A value and its original encoding.
#[derive(derive_more::Debug)]
#[debug("element of {} bytes", encoded.len())]
pub struct Element<T> {
    value: StoredValue<T>,
    encoded: StoredEncoding,
}

impl<T> Element<T> {
    /// See [`StoredValue::get`].
    pub(crate) fn value(&self) -> &T {
        self.value.get(&self.encoded)
    }

    /// See [`StoredValue::copy`].
    pub(crate) fn copy(&self) -> T
    where
        T: Clone,
    {
        self.value.copy(&self.encoded)
    }

    /// Returns the original encoding.
    pub(crate) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Appends the original encoding, with its length in front.
    pub(crate) fn put_framed(&self, out: &mut dyn StateWriter) {
        put_number(out.buffer(), self.encoded.len() as u64);
        self.encoded.put(out, 0);
    }

    /// Returns the encoded length, including the length prefix.
    pub(crate) fn framed_len(&self) -> usize {
        let len = self.encoded.len();
        (usize::BITS - (len | 1).leading_zeros()).div_ceil(7) as usize + len
    }

    /// Returns the approximate memory use in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + 2 * self.encoded.len()
    }
}

impl<T: Value> Element<T> {
    /// Decodes an element from a snapshot.
    pub(crate) fn decode(encoded: &[u8]) -> Result<Arc<Self>, Malformed> {
        let value = decode_value(encoded)?;
        Ok(Arc::new(Self { value: StoredValue::new(value, encoded), encoded: encoded.into() }))
    }

    /// Creates an element for a migration; see [`encode_migrated`].
    pub(crate) fn migrated(value: T) -> Arc<Self> {
        Arc::new(Self {
            encoded: encode_migrated(&value)[..].into(),
            value: StoredValue::Decoded(value),
        })
    }

    /// Decodes an element from a command. See [`cloned_once`].
    pub(crate) fn take(encoded: &[u8]) -> Result<Arc<Self>, Malformed> {
        let value = take_value(encoded)?;
        Ok(Arc::new(Self { value: StoredValue::new(value, encoded), encoded: encoded.into() }))
    }
}

/// Returns the bytes from which a `T` is decoded.
fn readable<T: 'static>(encoded: &[u8]) -> &[u8] {
    if TypeId::of::<T>() == TypeId::of::<Opaque>() { &[] } else { encoded }
}

/// Decodes a key, an element of a set, or a priority.
pub(crate) fn decode_key<T: DeserializeOwned + 'static>(encoded: &[u8]) -> Result<T, Malformed> {
    schema::decode(readable::<T>(encoded)).map_err(|_| Malformed)
}

/// Decodes a value, which may be stored in another version of its type.
pub(crate) fn decode_value<T: DeserializeOwned + 'static>(encoded: &[u8]) -> Result<T, Malformed> {
    decode_stored(readable::<T>(encoded)).map_err(|_| Malformed)
}

/// Clones what a command holds once, as a check.
///
/// Every read clones, so a stored value whose `Clone` panics would make all later reads panic.
/// Cloning here fails only this command, on every member, before anything has changed.
fn cloned_once<T: Clone>(value: T) -> T {
    drop(value.clone());
    value
}

/// Decodes a key from a command. See [`cloned_once`].
pub(crate) fn take_key<T: Value>(encoded: &[u8]) -> Result<T, Malformed> {
    decode_key(encoded).map(cloned_once)
}

/// Decodes a value from a command. See [`cloned_once`].
pub(crate) fn take_value<T: Value>(encoded: &[u8]) -> Result<T, Malformed> {
    decode_value(encoded).map(cloned_once)
}

/// Encodes a value that a migration has made. A panic there is reported as the migration's failure.
pub(crate) fn encode_migrated<T: Value>(value: &T) -> Bytes {
    let mut out = BytesMut::new();
    let encoded = schema::json::as_state(|| schema::encode_canonical_into(value, &mut out));
    encoded.unwrap_or_else(|error| panic!("a new value cannot be encoded: {error}"));
    out.freeze()
}

/// Appends an element in postcard's `Option` encoding.
pub(crate) fn put_element<T>(out: &mut BytesMut, element: Option<&Arc<Element<T>>>) {
    match element {
        None => out.extend_from_slice(&[0]),
        Some(element) => {
            out.extend_from_slice(&[1]);
            out.extend_from_slice(element.encoded());
        }
    }
}

/// Appends a boolean.
pub(crate) fn put_flag(out: &mut BytesMut, flag: bool) {
    out.extend_from_slice(&[u8::from(flag)]);
}

/// Elements are compared by their encodings, so values need not be `PartialEq`.
impl<T> PartialEq for Element<T> {
    fn eq(&self, other: &Self) -> bool {
        self.encoded() == other.encoded()
    }
}

impl<T> Eq for Element<T> {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::types::wire::put_bytes;

    #[test]
    fn the_framed_length_is_that_of_the_byte_string() {
        for len in [0_usize, 1, 125, 126, 127, 16_380, 16_381, 16_382, 3 << 20] {
            let encoded = schema::encode(&vec![7_u8; len]).unwrap();
            let element = Element::<Vec<u8>>::decode(&encoded).unwrap();
            let mut framed = BytesMut::new();
            put_bytes(&mut framed, element.encoded());
            assert_eq!(element.framed_len(), framed.len(), "{len}");
        }
    }

    #[test]
    fn invalid_encodings_are_refused() {
        assert!(Element::<u64>::decode(&[1, 2]).is_err(), "bytes are left");
        assert!(Element::<u64>::decode(&[]).is_err());
        assert!(Element::<bool>::decode(&[2]).is_err());
    }
}
