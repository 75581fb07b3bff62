//! Encodes values in postcard's format, and in two canonical forms. In those, equal values give equal
//! bytes, whatever the iteration order of their hash maps and sets. Keys and digests are compared across
//! releases, so the bytes must never change.

mod pieces;
mod sorter;

use std::{any::type_name, convert::Infallible, fmt::Display, slice};

use bytes::{BufMut, BytesMut};
use postcard::ser_flavors::Flavor;
use serde::{Serialize, Serializer, ser};

pub(crate) use self::pieces::{encode_in_pieces, hash_for_digest};
use super::{
    codec::{EncodeError, explained},
    decode::MAX_DEPTH,
};

/// Appending to a buffer cannot fail, so only the value can.
pub(super) type PostcardError = postcard::SerializerError<Infallible, Infallible>;
type Encoded<T> = Result<T, PostcardError>;

/// The forms differ only in this:
///
/// | | `Plain` | `Canonical` | `Digest` |
/// | --- | --- | --- | --- |
/// | numbers, lengths, `char` | as in postcard | the same | fixed width, little-endian |
/// | count of a sequence or map | declared by the type, or an error | the same | counted |
/// | count of a tuple or struct | none | none | counted |
/// | sorted sequences | none | by [`is_unordered`] | those whose name ends in `HashSet` |
/// | sorted maps | none | by [`is_unordered`] | all |
#[derive(Clone, Copy, PartialEq)]
enum EncodingForm {
    /// The bytes that postcard's own serializer writes.
    Plain,
    /// For keys, and values that are compared by their bytes. It decodes as postcard.
    Canonical,
    /// For the digests of states. It is only hashed, never decoded.
    Digest,
}

impl EncodingForm {
    /// Returns true if the parts of a sequence or map are sorted. `name` returns that of its type.
    #[inline]
    fn sorts(self, name: fn() -> &'static str, is_map: bool) -> bool {
        match self {
            Self::Plain => false,
            Self::Canonical => is_unordered(name()),
            Self::Digest => is_map || own_name(name()).ends_with("HashSet"),
        }
    }
}

/// Appends an encoded value to `buf`; on an error `buf` is as it was.
pub fn encode_into<T: Serialize + ?Sized>(
    value: &T,
    buf: &mut BytesMut,
) -> Result<(), EncodeError> {
    append(buf, EncodingForm::Plain, value)
}

/// Like [`encode_into`], except for fields, elements and `Option` contents whose type is named `HashMap`
/// or `HashSet`: their entries are sorted by their bytes.
pub(crate) fn encode_canonical_into<T: Serialize + ?Sized>(
    value: &T,
    buf: &mut BytesMut,
) -> Result<(), EncodeError> {
    append(buf, EncodingForm::Canonical, value)
}

fn append<T: Serialize + ?Sized>(
    buf: &mut BytesMut,
    format: EncodingForm,
    value: &T,
) -> Result<(), EncodeError> {
    let start = buf.len();
    put(buf, format, value).map_err(|error| {
        buf.truncate(start);
        error.into()
    })
}

/// Encodes a state in the format that its digest is taken of.
pub(crate) fn encode_for_digest<T: Serialize + ?Sized>(value: &T) -> Result<BytesMut, EncodeError> {
    let mut out = BytesMut::new();
    put(&mut out, EncodingForm::Digest, value)?;
    Ok(out)
}

/// Strips pointers, the module path and parameters from a type name. The name is needed because
/// serde distinguishes neither sets from lists nor ordered from unordered maps.
pub(super) fn own_name(name: &str) -> &str {
    const POINTERS: [&str; 5] =
        ["&mut ", "&", "alloc::boxed::Box<", "alloc::sync::Arc<", "alloc::rc::Rc<"];
    let mut name = name;
    while let Some(inner) = POINTERS.iter().find_map(|pointer| name.strip_prefix(pointer)) {
        name = inner;
    }
    let path = name.split('<').next().unwrap_or_default();
    path.rsplit("::").next().unwrap_or_default()
}

/// Returns true if the type's iteration order is arbitrary. The whole name must match, because a
/// `LinkedHashMap` is ordered. (imbl's types are named `Generic..`.)
fn is_unordered(name: &str) -> bool {
    matches!(own_name(name), "HashMap" | "HashSet" | "GenericHashMap" | "GenericHashSet")
}

fn put<T: Serialize + ?Sized>(out: &mut BytesMut, format: EncodingForm, value: &T) -> Encoded<()> {
    put_within(MAX_DEPTH, out, format, value)
}

fn put_within<T: Serialize + ?Sized>(
    levels_left: u8,
    out: &mut BytesMut,
    format: EncodingForm,
    value: &T,
) -> Encoded<()> {
    value.serialize(ValueEncoder { out, format, levels_left, name: type_name::<T> })
}

/// Returns the levels that are left inside an option, a sequence, a map, a tuple, a struct or an enum. The
/// decoder counts the same ones.
#[inline]
fn inside(levels_left: u8) -> Encoded<u8> {
    levels_left.checked_sub(1).ok_or_else(too_deep)
}

#[cold]
fn too_deep() -> PostcardError {
    explained(format!(
        "the value is nested deeper than {MAX_DEPTH} levels; hold a long chain in a list"
    ))
}

/// Writes one value.
struct ValueEncoder<'a> {
    out: &'a mut BytesMut,
    format: EncodingForm,
    levels_left: u8,
    /// Returns the name of the value's type.
    name: fn() -> &'static str,
}

impl<'a> ValueEncoder<'a> {
    fn put<T: Serialize + ?Sized>(&mut self, value: &T) -> Encoded<()> {
        put_within(self.levels_left, self.out, self.format, value)
    }

    /// Writes the only part of an option, a newtype or a variant.
    fn put_inside<T: Serialize + ?Sized>(self, value: &T) -> Encoded<()> {
        put_within(inside(self.levels_left)?, self.out, self.format, value)
    }

    #[inline]
    fn postcard(self) -> postcard::Serializer<Append<'a>> {
        postcard::Serializer::from_flavor(Append(self.out))
    }

    /// Begins a sequence or map.
    #[inline]
    fn collection(mut self, len: Option<usize>, is_map: bool) -> Encoded<CompoundEncoder<'a>> {
        if self.format != EncodingForm::Digest {
            self.put(&(len.ok_or(PostcardError::SeqLengthUnknown)? as u64))?;
        }

        let is_sorted = self.format.sorts(self.name, is_map);
        Ok(CompoundEncoder { starts: is_sorted.then(Vec::new), ..self.compound()? })
    }

    /// Begins a compound value whose parts stay in order.
    #[inline]
    fn compound(self) -> Encoded<CompoundEncoder<'a>> {
        let levels_left = inside(self.levels_left)?;
        let Self { out, format, .. } = self;
        let mut count_at = None;
        if format == EncodingForm::Digest {
            count_at = Some(out.len());
            out.put_u64_le(0);
        }
        Ok(CompoundEncoder { out, format, levels_left, count: 0, count_at, starts: None })
    }
}

// Floats are written by their bits: members must not differ even in the sign of a zero.
macro_rules! numbers {
    ($($name:ident: $number:ty),* $(,)?) => {$(
        #[inline]
        fn $name(self, number: $number) -> Encoded<()> {
            match self.format {
                EncodingForm::Plain | EncodingForm::Canonical => self.postcard().$name(number)?,
                EncodingForm::Digest => self.out.extend_from_slice(&number.to_le_bytes()),
            }
            Ok(())
        }
    )*};
}

impl<'a> Serializer for ValueEncoder<'a> {
    type Ok = ();
    type Error = PostcardError;
    type SerializeSeq = CompoundEncoder<'a>;
    type SerializeTuple = CompoundEncoder<'a>;
    type SerializeTupleStruct = CompoundEncoder<'a>;
    type SerializeTupleVariant = CompoundEncoder<'a>;
    type SerializeMap = CompoundEncoder<'a>;
    type SerializeStruct = CompoundEncoder<'a>;
    type SerializeStructVariant = CompoundEncoder<'a>;

    numbers! {
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64,
        serialize_i128: i128, serialize_u8: u8, serialize_u16: u16, serialize_u32: u32,
        serialize_u64: u64, serialize_u128: u128, serialize_f32: f32, serialize_f64: f64,
    }

    #[inline]
    fn serialize_bool(self, value: bool) -> Encoded<()> {
        self.serialize_u8(value.into())
    }

    #[inline]
    fn serialize_char(self, value: char) -> Encoded<()> {
        match self.format {
            EncodingForm::Plain | EncodingForm::Canonical => self.postcard().serialize_char(value),
            EncodingForm::Digest => self.serialize_u32(value.into()),
        }
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Encoded<()> {
        self.serialize_bytes(value.as_bytes())
    }

    #[inline]
    fn serialize_bytes(mut self, value: &[u8]) -> Encoded<()> {
        self.put(&(value.len() as u64))?;
        self.out.extend_from_slice(value);
        Ok(())
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Encoded<()> {
        match self.format {
            EncodingForm::Plain | EncodingForm::Canonical => self.postcard().collect_str(value),
            EncodingForm::Digest => self.serialize_str(&value.to_string()),
        }
    }

    #[inline]
    fn serialize_none(self) -> Encoded<()> {
        self.serialize_u8(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Encoded<()> {
        self.out.extend_from_slice(&[1]);
        self.put_inside(value)
    }

    #[inline]
    fn serialize_unit(self) -> Encoded<()> {
        Ok(())
    }

    #[inline]
    fn serialize_unit_struct(self, _: &'static str) -> Encoded<()> {
        Ok(())
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, index: u32, _: &'static str) -> Encoded<()> {
        self.put_inside(&index)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Encoded<()> {
        self.put_inside(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        _: &'static str,
        index: u32,
        _: &'static str,
        value: &T,
    ) -> Encoded<()> {
        self.put(&index)?;
        self.put_inside(value)
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Encoded<CompoundEncoder<'a>> {
        self.collection(len, false)
    }

    /// Serde passes `Vec<u8>` and `[u8]` here, and by default they would be appended byte by byte.
    fn collect_seq<I>(self, elements: I) -> Encoded<()>
    where
        I: IntoIterator<Item: Serialize>,
    {
        let mut elements = elements.into_iter();
        let (least, most) = elements.size_hint();
        let len = most.filter(|most| *most == least);
        let mut sequence = self.collection(len, false)?;

        match len {
            Some(len) if type_name::<I::Item>() == "&u8" && sequence.starts.is_none() => {
                sequence.bytes(len, elements)?;
            }
            _ => elements.try_for_each(|element| sequence.part(&element))?,
        }
        sequence.finish();
        Ok(())
    }

    #[inline]
    fn serialize_tuple(self, _: usize) -> Encoded<CompoundEncoder<'a>> {
        self.compound()
    }

    #[inline]
    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Encoded<CompoundEncoder<'a>> {
        self.compound()
    }

    #[inline]
    fn serialize_tuple_variant(
        mut self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Encoded<CompoundEncoder<'a>> {
        self.put(&index)?;
        self.compound()
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Encoded<CompoundEncoder<'a>> {
        self.collection(len, true)
    }

    #[inline]
    fn serialize_struct(self, _: &'static str, _: usize) -> Encoded<CompoundEncoder<'a>> {
        self.compound()
    }

    #[inline]
    fn serialize_struct_variant(
        mut self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Encoded<CompoundEncoder<'a>> {
        self.put(&index)?;
        self.compound()
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Writes the parts of a compound value.
struct CompoundEncoder<'a> {
    out: &'a mut BytesMut,
    format: EncodingForm,
    /// The levels that are left for its parts.
    levels_left: u8,
    count: u64,
    /// The offset of the eight bytes that are reserved for `count`, if it is written.
    count_at: Option<usize>,
    /// The start offset of each part, if the parts must be sorted.
    starts: Option<Vec<usize>>,
}

impl CompoundEncoder<'_> {
    fn part<T: Serialize + ?Sized>(&mut self, value: &T) -> Encoded<()> {
        self.count += 1;
        if let Some(starts) = &mut self.starts {
            starts.push(self.out.len());
        }
        put_within(self.levels_left, self.out, self.format, value)
    }

    /// Writes `len` parts of one byte each. The compiler turns this loop into a copy.
    fn bytes(&mut self, len: usize, bytes: impl Iterator<Item: Serialize>) -> Encoded<()> {
        let start = self.out.len();
        self.out.resize(start + len, 0);
        for (target, byte) in self.out[start..].iter_mut().zip(bytes) {
            postcard::to_slice(&byte, slice::from_mut(target)).map_err(ser::Error::custom)?;
        }

        self.count += len as u64;
        Ok(())
    }

    #[inline]
    fn finish(self) {
        let Self { out, count, count_at, starts, .. } = self;
        if let Some(at) = count_at {
            out[at..at + 8].copy_from_slice(&count.to_le_bytes());
        }
        if let Some(starts) = starts {
            sort_parts(out, &starts);
        }
    }
}

/// Sorts the last parts of `out`, which begin at `starts`, by their bytes.
fn sort_parts(out: &mut BytesMut, starts: &[usize]) {
    let Some(first) = starts.first() else { return };
    let sorted = sorted_parts(out, starts).concat();
    out[*first..].copy_from_slice(&sorted);
}

fn sorted_parts<'a>(bytes: &'a [u8], starts: &[usize]) -> Vec<&'a [u8]> {
    let ends = starts.iter().skip(1).copied().chain([bytes.len()]);
    let mut parts: Vec<&[u8]> =
        starts.iter().zip(ends).map(|(start, end)| &bytes[*start..end]).collect();
    parts.sort_unstable();
    parts
}

macro_rules! of_parts {
    ($($kind:ident: $name:ident($($key:ty)?)),* $(,)?) => {$(
        impl ser::$kind for CompoundEncoder<'_> {
            type Ok = ();
            type Error = PostcardError;

            fn $name<T: Serialize + ?Sized>(
                &mut self,
                $(_: $key,)?
                value: &T,
            ) -> Encoded<()> {
                self.part(value)
            }

            #[inline]
            fn end(self) -> Encoded<()> {
                self.finish();
                Ok(())
            }
        }
    )*};
}

of_parts! {
    SerializeSeq: serialize_element(),
    SerializeTuple: serialize_element(),
    SerializeTupleStruct: serialize_field(),
    SerializeTupleVariant: serialize_field(),
    SerializeStruct: serialize_field(&'static str),
    SerializeStructVariant: serialize_field(&'static str),
}

/// A part is a key with its value.
impl ser::SerializeMap for CompoundEncoder<'_> {
    type Ok = ();
    type Error = PostcardError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Encoded<()> {
        self.part(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Encoded<()> {
        put_within(self.levels_left, self.out, self.format, value)
    }

    fn end(self) -> Encoded<()> {
        self.finish();
        Ok(())
    }
}

/// Lets postcard append to an existing buffer.
struct Append<'a>(&'a mut BytesMut);

impl Flavor for Append<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.extend_from_slice(&[byte]);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
