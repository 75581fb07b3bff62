//! The decoder's serde accessors for sequences, maps, structs and enums.

use std::marker::PhantomData;

use serde::de::{
    Deserialize, DeserializeSeed, EnumAccess, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::{BoundedDecoder, DecodeError, Input, Result};

/// Reads the elements of a tuple or struct, whose number the type fixes.
pub(super) struct TupleDecoder<'a, I> {
    pub(super) decoder: &'a mut BoundedDecoder<I>,
    pub(super) left: usize,
}

impl<'de, I: Input<'de>> SeqAccess<'de> for TupleDecoder<'_, I> {
    type Error = DecodeError;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        self.decoder.part(seed).map(Some)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

/// Reads the elements of a sequence or map, whose number the input declares.
pub(super) struct SequenceDecoder<'a, I> {
    decoder: &'a mut BoundedDecoder<I>,
    left: usize,
    /// The cap on the size hint: the number of elements that the remaining bytes can hold.
    capacity: usize,
}

impl<'a, 'de, I: Input<'de>> SequenceDecoder<'a, I> {
    #[inline]
    pub(super) fn new(decoder: &'a mut BoundedDecoder<I>, count: usize) -> Self {
        // The remaining elements of enclosing sequences need bytes too. Without this, each of 128
        // nested sequences could preallocate for the whole rest of the input.
        let capacity = count.min(decoder.input.len().saturating_sub(decoder.elements_to_come));
        decoder.elements_to_come = decoder.elements_to_come.saturating_add(count);
        Self { decoder, left: count, capacity }
    }

    /// Reads one element by `read`, unless all have been read.
    #[inline]
    fn next<T>(
        &mut self,
        read: impl FnOnce(&mut BoundedDecoder<I>) -> Result<T>,
    ) -> Result<Option<T>> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        self.decoder.elements_to_come = self.decoder.elements_to_come.saturating_sub(1);
        read(self.decoder).map(Some)
    }

    /// Counts an element that consumed no bytes. `before` is the input length at its start.
    #[inline]
    fn count_if_empty(&mut self, before: usize) -> Result<()> {
        if self.decoder.input.len() == before {
            if self.decoder.spare_empty_elements() == 0 {
                return Err(DecodeError::TooLong);
            }
            self.decoder.empty_elements += 1;
        }
        Ok(())
    }

    /// Returns true if the visitor gets no element, in a [trial](super::trial).
    #[inline]
    fn drops_elements(&self) -> bool {
        I::HAS_TRIALS && self.decoder.trial.is_some()
    }

    #[inline]
    fn hint(&self) -> Option<usize> {
        Some(if self.drops_elements() { 0 } else { self.left.min(self.capacity) })
    }
}

impl<'de, I: Input<'de>> SeqAccess<'de> for SequenceDecoder<'_, I> {
    type Error = DecodeError;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        let before = self.decoder.input.len();
        let element = self.next(|decoder| decoder.part(seed))?;
        if element.is_some() {
            self.count_if_empty(before)?;
        }
        Ok(element)
    }

    #[inline]
    fn next_element<T: Deserialize<'de>>(&mut self) -> Result<Option<T>> {
        loop {
            let element = self.next_element_seed(PhantomData)?;
            if !self.drops_elements() || element.is_none() {
                return Ok(element);
            }
        }
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.hint()
    }
}

impl<'de, I: Input<'de>> MapAccess<'de> for SequenceDecoder<'_, I> {
    type Error = DecodeError;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>> {
        let before = self.decoder.input.len();
        let key = self.next(|decoder| decoder.part(seed))?;
        if key.is_some() {
            // A key without bytes is rare enough to be counted whatever its value takes.
            self.count_if_empty(before)?;
        }
        Ok(key)
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value> {
        self.decoder.part(seed)
    }

    #[inline]
    fn next_entry<K: Deserialize<'de>, V: Deserialize<'de>>(&mut self) -> Result<Option<(K, V)>> {
        loop {
            let entry = self.next_entry_seed(PhantomData, PhantomData)?;
            if !self.drops_elements() || entry.is_none() {
                return Ok(entry);
            }
        }
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.hint()
    }
}

/// Reads an enum's variant and its content.
pub(super) struct EnumDecoder<'a, I> {
    pub(super) decoder: &'a mut BoundedDecoder<I>,
    /// The number of variants of the enum.
    pub(super) variants: usize,
}

impl<'de, I: Input<'de>> EnumAccess<'de> for EnumDecoder<'_, I> {
    type Error = DecodeError;
    type Variant = Self;

    #[inline]
    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self)> {
        let index = self.decoder.varint_u32()?;
        if index as usize >= self.variants {
            return Err(DecodeError::UnknownVariant { index });
        }
        let variant =
            seed.deserialize(IntoDeserializer::<DecodeError>::into_deserializer(index))?;
        Ok((variant, self))
    }
}

impl<'de, I: Input<'de>> VariantAccess<'de> for EnumDecoder<'_, I> {
    type Error = DecodeError;

    #[inline]
    fn unit_variant(self) -> Result<()> {
        Ok(())
    }

    #[inline]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value> {
        self.decoder.part(seed)
    }

    // The enum itself has been counted as a level of nesting.
    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(TupleDecoder { decoder: self.decoder, left: len })
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_seq(TupleDecoder { decoder: self.decoder, left: fields.len() })
    }
}
