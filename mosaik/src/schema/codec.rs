//! Values to bytes and back: postcard's format.

use std::{any::type_name, cell::Cell};

use bytes::{Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    decode::{BoundedDecoder, DecodeError},
    encode::{PostcardError, encode_into},
    json::CURE,
};
use crate::{
    system::panics::{WITHHELD, is_confidential},
    util::blob::BlobReader,
};

/// A value that could not be encoded. Nothing was sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// A sequence or map whose length is not known in advance. Collect it first.
    #[error("a sequence or map of unknown length cannot be encoded; for `flatten`, {CURE}")]
    LengthUnknown,

    /// The type's own `Serialize` refused the value, or something in it could not be printed.
    #[error("the type refused to be encoded")]
    Refused,

    /// The value would not decode as itself. The text says what to change in the type.
    #[error("{0}")]
    Unreadable(String),

    /// A state has a part that the types of its group lack, during an upgrade. The text names that part.
    #[error("{0}")]
    NotAgreed(String),
}

impl EncodeError {
    /// Drops the text of an error that the user's code has returned, within a trust zone. One of the JSON
    /// carrier names only the type, and has dropped the rest itself.
    pub(crate) fn redacted(self) -> Self {
        match self {
            Self::Unreadable(text) if is_confidential() && !text.ends_with(WITHHELD) => {
                Self::Unreadable(WITHHELD.into())
            }
            error => error,
        }
    }
}

thread_local! {
    /// The text of the error that postcard is returning, which has no room for one.
    static CAUSE: Cell<Option<String>> = const { Cell::new(None) };
}

/// Returns an error of `Serialize` whose text reaches the [`EncodeError`].
pub(super) fn explained<E: serde::ser::Error>(cause: String) -> E {
    if type_name::<E>() == type_name::<PostcardError>() {
        CAUSE.set(Some(cause.clone()));
    }
    E::custom(cause)
}

impl From<PostcardError> for EncodeError {
    fn from(error: PostcardError) -> Self {
        match error {
            PostcardError::SeqLengthUnknown => Self::LengthUnknown,
            _ => CAUSE.take().map_or(Self::Refused, Self::Unreadable),
        }
    }
}

/// Encodes a serde value in postcard's format.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, EncodeError> {
    let mut buf = BytesMut::new();
    encode_into(value, &mut buf)?;
    Ok(buf.freeze())
}

/// Decodes a value from postcard's format. The bytes may be untrusted.
///
/// All of `bytes` must be used. The work and the memory stay in proportion to the number of bytes:
/// nesting is limited to 128 levels (each option, sequence, map, tuple, struct and enum is one), a
/// length must be covered by the bytes that follow, and elements that take no bytes may be at most
/// 4,096 more than there are bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut decoder = BoundedDecoder::new(bytes);
    let value = T::deserialize(&mut decoder)?;
    decoder.finish()?;
    Ok(value)
}

/// Decodes a value from the start of `bytes`, within the limits of [`decode`]. Trailing bytes are
/// ignored as fields of a later version.
pub(crate) fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    take(bytes).map(|(value, _)| value)
}

/// Like [`decode_prefix`], and returns the bytes after the value.
pub(crate) fn take<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), DecodeError> {
    let mut decoder = BoundedDecoder::new(bytes);
    Ok((T::deserialize(&mut decoder)?, decoder.rest()))
}

/// Like [`take`], from bytes that need not be in memory. It fails for a type that only takes borrowed
/// strings. The value of a trial lacks the elements of its collections.
pub(crate) fn read<T: DeserializeOwned>(
    input: &mut BlobReader<'_>,
    is_trial: bool,
) -> Result<T, DecodeError> {
    let mut decoder = BoundedDecoder::new(input);
    if is_trial {
        decoder.begin_trial::<T>();
    }
    T::deserialize(&mut decoder)
}

/// For `deserialize_with` on the last fields of a message, which earlier releases do not send.
pub(crate) fn or_default<'de, T, D>(decoder: D) -> Result<T, D::Error>
where
    T: serde::Deserialize<'de> + Default,
    D: serde::Deserializer<'de>,
{
    Ok(T::deserialize(decoder).unwrap_or_default())
}

/// For `deserialize_with` on a list whose elements take far more memory than bytes.
pub(crate) fn at_most<'de, const MAX: usize, T, D>(decoder: D) -> Result<Vec<T>, D::Error>
where
    T: serde::Deserialize<'de>,
    D: serde::Deserializer<'de>,
{
    struct ListVisitor<const MAX: usize, T>(Vec<T>);

    impl<'de, const MAX: usize, T: serde::Deserialize<'de>> serde::de::Visitor<'de>
        for ListVisitor<MAX, T>
    {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "at most {MAX} elements")
        }

        fn visit_seq<A: serde::de::SeqAccess<'de>>(
            mut self,
            mut list: A,
        ) -> Result<Vec<T>, A::Error> {
            while let Some(element) = list.next_element()? {
                if self.0.len() == MAX {
                    return Err(serde::de::Error::invalid_length(MAX + 1, &self));
                }
                self.0.push(element);
            }
            Ok(self.0)
        }
    }

    decoder.deserialize_seq(ListVisitor::<MAX, T>(Vec::new()))
}
