//! Decodes postcard's format from untrusted bytes.
//!
//! postcard's own deserializer trusts its input: it bounds neither recursion nor lengths. This one
//! reads the same format within limits, and accepts only one encoding of each value.

mod access;
mod error;
mod input;
mod trial;

#[cfg(test)]
mod tests;

pub use error::DecodeError;

use std::{any::type_name, cell::Cell, mem::DropGuard};

use castaway::cast;
use serde::de::{self, DeserializeSeed, Visitor};

use super::varint;
use access::{EnumDecoder, SequenceDecoder, TupleDecoder};
use input::{Input, InputBytes};

/// Maximum nesting depth of a value, including values encoded inside it. The receiver refuses a
/// deeper one with [`DecodeError::TooDeep`].
pub(super) const MAX_DEPTH: u8 = 128;

/// Zero-byte elements (such as `()`) allowed beyond the number of bytes consumed. More fail with
/// [`DecodeError::TooLong`].
pub(super) const SPARE_EMPTY_ELEMENTS: usize = 4096;

type Result<T> = std::result::Result<T, DecodeError>;

/// The limits inherited by a value that is encoded in a byte string of an outer value.
#[derive(Clone, Copy, Debug)]
struct DecodeBudget {
    levels_left: u8,
    /// The number of declared outer elements that the remaining outer bytes cannot hold. Memory has
    /// already been reserved for them.
    owed: usize,
}

impl DecodeBudget {
    const OUTERMOST: Self = Self { levels_left: MAX_DEPTH, owed: 0 };
}

thread_local! {
    // A thread-local, because `Datum::decode` has no parameter for the budget.
    static INNER: Cell<DecodeBudget> = const { Cell::new(DecodeBudget::OUTERMOST) };
}

/// Sets the thread's budget, until the guard is dropped.
#[inline]
fn enter(budget: DecodeBudget) -> impl Drop {
    DropGuard::new(INNER.replace(budget), |before| INNER.set(before))
}

/// Runs `decode` one nesting level deeper, for a value encoded in an outer value's byte string.
pub(super) fn one_level_deeper<T>(decode: impl FnOnce() -> T) -> Result<T> {
    let inner = INNER.get();
    let levels_left = inner.levels_left.checked_sub(1).ok_or(DecodeError::TooDeep)?;
    let _within = enter(DecodeBudget { levels_left, ..inner });
    Ok(decode())
}

/// A serde deserializer over postcard's format.
pub(super) struct BoundedDecoder<I> {
    /// The unread input.
    input: I,
    /// The length of the whole input.
    total: usize,
    /// The remaining levels of nesting.
    levels_left: u8,
    /// The number of sequence and map elements that consumed no bytes.
    empty_elements: usize,
    /// The number of elements still expected by the enclosing sequences.
    elements_to_come: usize,
    /// In a [`trial`], where collections may stay empty: the name of the next value's type.
    trial: Option<&'static str>,
}

macro_rules! varint {
    ($($name:ident: $integer:ty = $take:ident),* $(,)?) => {$(
        #[inline]
        fn $name(&mut self) -> Result<$integer> {
            self.input.parse(<$integer>::BITS.div_ceil(7) as usize, |bytes| {
                varint::$take(bytes).map_err(|error| match error {
                    varint::VarintError::Incomplete => DecodeError::UnexpectedEnd,
                    varint::VarintError::Invalid => DecodeError::BadInteger,
                })
            })
        }
    )*};
}

impl<'de> BoundedDecoder<&'de [u8]> {
    pub(super) fn rest(&self) -> &'de [u8] {
        self.input
    }
}

impl<'de, I: Input<'de>> BoundedDecoder<I> {
    pub(super) fn new(input: I) -> Self {
        let DecodeBudget { levels_left, owed } = INNER.get();
        let total = input.len();
        Self { input, total, levels_left, empty_elements: 0, elements_to_come: owed, trial: None }
    }

    /// Makes the decoding of a `T` a [`trial`].
    pub(super) fn begin_trial<T>(&mut self) {
        self.trial = Some(type_name::<T>());
    }

    /// Fails if there are bytes left.
    pub(super) fn finish(self) -> Result<()> {
        match self.input.len() {
            0 => Ok(()),
            count => Err(DecodeError::TrailingBytes { count }),
        }
    }

    varint! {
        varint_u16: u16 = take_u16,
        varint_u32: u32 = take_u32,
        varint_u64: u64 = take_u64,
        varint_u128: u128 = take_u128,
    }

    #[inline]
    fn byte(&mut self) -> Result<u8> {
        self.array().map(|[byte]| byte)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.input.parse(N, |bytes| {
            let (head, rest) = bytes.split_first_chunk().ok_or(DecodeError::UnexpectedEnd)?;
            Ok((*head, rest))
        })
    }

    /// Reads the length of a byte string.
    #[inline]
    fn length(&mut self) -> Result<usize> {
        usize::try_from(self.varint_u64()?).map_err(|_| DecodeError::TooLong)
    }

    /// Passes the visitor a byte string, which may contain an encoded value.
    #[inline]
    fn visit_byte_string<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let len = self.length()?;
        let owed = self.elements_to_come.saturating_sub(self.input.len().saturating_sub(len));
        let _within = enter(DecodeBudget { levels_left: self.levels_left, owed });
        match self.input.take(len)? {
            InputBytes::Borrowed(bytes) => visitor.visit_borrowed_bytes(bytes),
            InputBytes::Transient(bytes) => visitor.visit_bytes(bytes),
        }
    }

    /// Takes an empty vector from the visitor of `Vec<u8>`, and fills it by one copy.
    #[inline]
    fn byte_vec<V: Visitor<'de>>(&mut self, len: usize, visitor: V) -> Result<V::Value> {
        let mut value = visitor.visit_seq(SequenceDecoder::new(self, 0))?;
        let vec = cast!(&mut value, &mut Vec<u8>).ok().expect("the visitor makes a `Vec<u8>`");
        vec.extend_from_slice(self.input.take(len)?.as_slice());
        Ok(value)
    }

    #[inline]
    fn visit_text<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let len = self.length()?;
        match self.input.take(len)? {
            InputBytes::Borrowed(bytes) => visitor.visit_borrowed_str(text(bytes)?),
            InputBytes::Transient(bytes) => visitor.visit_str(text(bytes)?),
        }
    }

    /// Reads the number of elements of a sequence or map.
    ///
    /// A number that the rest of the input cannot hold is refused here already, before anything is
    /// allocated for it.
    #[inline]
    fn element_count(&mut self) -> Result<usize> {
        let count = self.length()?;
        // The elements of one type either all take bytes or all take none.
        if count > self.input.len().max(self.spare_empty_elements()) {
            return Err(DecodeError::TooLong);
        }
        Ok(count)
    }

    /// The number of zero-byte elements still allowed at this position.
    #[inline]
    fn spare_empty_elements(&self) -> usize {
        let consumed = self.total - self.input.len();
        (SPARE_EMPTY_ELEMENTS + consumed).saturating_sub(self.empty_elements)
    }

    /// Runs `read` one level deeper, with a visitor of the type `V`.
    #[inline]
    fn nested<V: Visitor<'de>>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<V::Value>,
    ) -> Result<V::Value> {
        self.levels_left = self.levels_left.checked_sub(1).ok_or(DecodeError::TooDeep)?;
        let outer = self.trial;
        if I::HAS_TRIALS
            && let Some(expected) = outer
            && !trial::is_unchecked(expected, type_name::<V::Value>(), type_name::<V>())
        {
            self.trial = None;
        }

        let value = read(self)?;
        if I::HAS_TRIALS {
            self.trial = outer;
        }
        self.levels_left += 1;
        Ok(value)
    }

    /// Reads a field, an element or the content of a variant.
    #[inline]
    fn part<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value> {
        if I::HAS_TRIALS && self.trial.is_some() {
            self.begin_trial::<T::Value>();
        }
        seed.deserialize(self)
    }

    #[inline]
    fn fixed<V: Visitor<'de>>(&mut self, count: usize, visitor: V) -> Result<V::Value> {
        self.nested::<V>(|decoder| visitor.visit_seq(TupleDecoder { decoder, left: count }))
    }
}

#[inline]
fn text(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|_| DecodeError::BadText)
}

/// Returns true for serde's own visitor of `Vec<u8>`. Any other must see each element, since it may check
/// or convert them.
#[inline]
fn is_byte_vec_visitor<'de, V: Visitor<'de>>() -> bool {
    let name = type_name::<V>();
    type_name::<V::Value>() == type_name::<Vec<u8>>()
        && name.starts_with("serde_core::")
        && name.ends_with("::VecVisitor<u8>")
}

/// Undoes the zigzag mapping, by which small negative numbers are short.
macro_rules! signed {
    ($($method:ident $visit:ident $read:ident $signed:ty;)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let value = self.$read()?;
            visitor.$visit((value >> 1) as $signed ^ -((value & 1) as $signed))
        }
    )*};
}

macro_rules! simple {
    ($($method:ident $visit:ident |$decoder:ident| $read:expr;)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let $decoder = self;
            visitor.$visit($read)
        }
    )*};
}

macro_rules! self_describing {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value> {
            Err(DecodeError::SelfDescribing)
        }
    )*};
}

impl<'de, I: Input<'de>> de::Deserializer<'de> for &mut BoundedDecoder<I> {
    type Error = DecodeError;

    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }

    self_describing! { deserialize_any deserialize_identifier deserialize_ignored_any }

    signed! {
        deserialize_i16 visit_i16 varint_u16 i16;
        deserialize_i32 visit_i32 varint_u32 i32;
        deserialize_i64 visit_i64 varint_u64 i64;
        deserialize_i128 visit_i128 varint_u128 i128;
    }

    simple! {
        deserialize_i8 visit_i8 |decoder| decoder.byte()? as i8;
        deserialize_u8 visit_u8 |decoder| decoder.byte()?;
        deserialize_u16 visit_u16 |decoder| decoder.varint_u16()?;
        deserialize_u32 visit_u32 |decoder| decoder.varint_u32()?;
        deserialize_u64 visit_u64 |decoder| decoder.varint_u64()?;
        deserialize_u128 visit_u128 |decoder| decoder.varint_u128()?;
        deserialize_f32 visit_f32 |decoder| f32::from_le_bytes(decoder.array()?);
        deserialize_f64 visit_f64 |decoder| f64::from_le_bytes(decoder.array()?);
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.visit_text(visitor)
    }

    #[inline]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.visit_text(visitor)
    }

    #[inline]
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.visit_byte_string(visitor)
    }

    #[inline]
    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.visit_byte_string(visitor)
    }

    #[inline]
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.byte()? {
            0 => visitor.visit_bool(false),
            1 => visitor.visit_bool(true),
            _ => Err(DecodeError::BadBool),
        }
    }

    #[inline]
    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let len = self.length()?;
        let bytes = self.input.take(len)?;
        let mut characters = text(bytes.as_slice())?.chars();
        match (characters.next(), characters.next()) {
            (Some(character), None) => visitor.visit_char(character),
            _ => Err(DecodeError::BadText),
        }
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.byte()? {
            0 => visitor.visit_none(),
            1 => self.nested::<V>(|decoder| visitor.visit_some(decoder)),
            _ => Err(DecodeError::BadOption),
        }
    }

    #[inline]
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    #[inline]
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_unit()
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        self.nested::<V>(|decoder| {
            if I::HAS_TRIALS && decoder.trial.is_some() {
                // A derived visitor also takes this form, which names the type of the content.
                return visitor.visit_seq(TupleDecoder { decoder, left: 1 });
            }
            visitor.visit_newtype_struct(decoder)
        })
    }

    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let count = self.element_count()?;
        if is_byte_vec_visitor::<V>() && count <= self.input.len() {
            return self.nested::<V>(|decoder| decoder.byte_vec(count, visitor));
        }
        self.nested::<V>(|decoder| visitor.visit_seq(SequenceDecoder::new(decoder, count)))
    }

    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let count = self.element_count()?;
        self.nested::<V>(|decoder| visitor.visit_map(SequenceDecoder::new(decoder, count)))
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        self.fixed(len, visitor)
    }

    #[inline]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.fixed(len, visitor)
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.fixed(fields.len(), visitor)
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let variants = variants.len();
        self.nested::<V>(|decoder| visitor.visit_enum(EnumDecoder { decoder, variants }))
    }
}
