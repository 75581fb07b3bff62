//! An optional value: the storage of `Cell` and `Once`.

use std::{fmt, sync::Arc};

use bytes::BytesMut;

use super::{
    element::{Element, tell},
    value::Value,
    wire::{CommandReader, Malformed},
};
use crate::schema::DecodeError;

/// An optional element. Cheap to clone.
pub(super) struct OptionalElement<T>(pub(super) Option<Arc<Element<T>>>);

impl<T> OptionalElement<T> {
    pub(super) fn is_some(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn value(&self) -> Option<&T> {
        self.0.as_deref().map(|element| &element.value)
    }

    /// Returns the original encoding of the value.
    pub(super) fn encoded(&self) -> Option<&[u8]> {
        self.0.as_deref().map(Element::encoded)
    }

    pub(super) fn tell(&self, answer: &mut BytesMut) {
        tell(answer, self.0.as_ref());
    }

    /// Returns the number of bytes that [`Self::encode`] appends.
    pub(super) fn size(&self) -> usize {
        1 + self.encoded().map_or(0, <[u8]>::len)
    }

    /// Appends 0, or 1 and the value, as [`Self::tell`] does.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        self.tell(out);
    }
}

impl<T: Value> OptionalElement<T> {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let read = || {
            let mut input = CommandReader(bytes);
            if input.flag()? {
                return Element::decode(input.0).map(|element| Self(Some(element)));
            }
            input.finish()?;
            Ok(Self(None))
        };
        read().map_err(|Malformed| serde::de::Error::custom("neither a value nor none"))
    }
}

impl<T> Clone for OptionalElement<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> PartialEq for OptionalElement<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T> Eq for OptionalElement<T> {}

impl<T> Default for OptionalElement<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: fmt::Debug> fmt::Debug for OptionalElement<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value().fmt(f)
    }
}
