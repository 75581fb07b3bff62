//! A canonical encoding: equal states give equal bytes, regardless of the iteration order of hash
//! maps. It is only hashed, never decoded.

use std::{any::type_name, fmt::Display, ops::Range};

use serde::{Serialize, Serializer, ser};

use crate::schema::{EncodeError, own_name};

/// The canonical encoding of a value.
pub(super) fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut out = Vec::new();
    put(&mut out, value).map_err(|CanonicalError| EncodeError::Refused)?;
    Ok(out)
}

fn put<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<(), CanonicalError> {
    let unordered = own_name(type_name::<T>()).ends_with("HashSet");
    value.serialize(CanonicalSerializer { out, unordered })
}

/// The type's `Serialize` implementation returned an error.
#[derive(Debug, thiserror::Error)]
#[error("the type refused to be encoded")]
pub(super) struct CanonicalError;

impl ser::Error for CanonicalError {
    fn custom<T: Display>(_: T) -> Self {
        Self
    }
}

/// Writes one value.
struct CanonicalSerializer<'a> {
    out: &'a mut Vec<u8>,
    /// True if the value is a hash set, whose elements must be sorted.
    unordered: bool,
}

impl<'a> CanonicalSerializer<'a> {
    fn bytes(self, bytes: &[u8]) {
        self.out.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
        self.out.extend_from_slice(bytes);
    }

    fn several(self, sorted: bool) -> CompoundWriter<'a> {
        // Reserves space for the number of parts, which not every type knows in advance.
        self.out.extend_from_slice(&[0; 8]);
        let start = self.out.len();
        CompoundWriter { out: self.out, start, count: 0, begun: sorted.then(Vec::new) }
    }
}

/// Writes the parts of a sequence, tuple, map or struct.
struct CompoundWriter<'a> {
    out: &'a mut Vec<u8>,
    start: usize,
    count: u64,
    /// The start offset of each part, if the parts are to be sorted.
    begun: Option<Vec<usize>>,
}

impl CompoundWriter<'_> {
    fn begin(&mut self) {
        self.count += 1;
        if let Some(begun) = &mut self.begun {
            begun.push(self.out.len());
        }
    }

    fn part<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), CanonicalError> {
        self.begin();
        put(self.out, value)
    }

    fn finish(self) {
        let Self { out, start, count, begun } = self;
        out[start - 8..start].copy_from_slice(&count.to_le_bytes());
        let Some(begun) = begun else { return };
        let ends = begun.iter().skip(1).copied().chain([out.len()]);
        let mut parts: Vec<Range<usize>> = begun.iter().zip(ends).map(|(b, e)| *b..e).collect();
        parts.sort_unstable_by(|a, b| out[a.clone()].cmp(&out[b.clone()]));
        let mut sorted = Vec::with_capacity(out.len() - start);
        for part in parts {
            sorted.extend_from_slice(&out[part]);
        }
        out.truncate(start);
        out.extend_from_slice(&sorted);
    }
}

macro_rules! fixed {
    ($($name:ident: $number:ty),* $(,)?) => {$(
        fn $name(self, number: $number) -> Result<(), CanonicalError> {
            self.out.extend_from_slice(&number.to_le_bytes());
            Ok(())
        }
    )*};
}

impl<'a> Serializer for CanonicalSerializer<'a> {
    type Ok = ();
    type Error = CanonicalError;
    type SerializeSeq = CompoundWriter<'a>;
    type SerializeTuple = CompoundWriter<'a>;
    type SerializeTupleStruct = CompoundWriter<'a>;
    type SerializeTupleVariant = CompoundWriter<'a>;
    type SerializeMap = CompoundWriter<'a>;
    type SerializeStruct = CompoundWriter<'a>;
    type SerializeStructVariant = CompoundWriter<'a>;

    fixed! {
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64,
        serialize_i128: i128, serialize_u8: u8, serialize_u16: u16, serialize_u32: u32,
        serialize_u64: u64, serialize_u128: u128,
    }

    fn serialize_bool(self, value: bool) -> Result<(), CanonicalError> {
        self.serialize_u8(value.into())
    }

    // By bits: members must not differ even in the sign of a zero.
    fn serialize_f32(self, value: f32) -> Result<(), CanonicalError> {
        self.serialize_u32(value.to_bits())
    }

    fn serialize_f64(self, value: f64) -> Result<(), CanonicalError> {
        self.serialize_u64(value.to_bits())
    }

    fn serialize_char(self, value: char) -> Result<(), CanonicalError> {
        self.serialize_u32(value.into())
    }

    fn serialize_str(self, value: &str) -> Result<(), CanonicalError> {
        self.bytes(value.as_bytes());
        Ok(())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), CanonicalError> {
        self.bytes(value);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), CanonicalError> {
        self.serialize_u8(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), CanonicalError> {
        self.out.push(1);
        put(self.out, value)
    }

    fn serialize_unit(self) -> Result<(), CanonicalError> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), CanonicalError> {
        Ok(())
    }

    fn serialize_unit_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
    ) -> Result<(), CanonicalError> {
        self.serialize_u32(index)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), CanonicalError> {
        put(self.out, value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), CanonicalError> {
        self.out.extend_from_slice(&index.to_le_bytes());
        put(self.out, value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<CompoundWriter<'a>, CanonicalError> {
        let sorted = self.unordered;
        Ok(self.several(sorted))
    }

    fn serialize_tuple(self, _: usize) -> Result<CompoundWriter<'a>, CanonicalError> {
        Ok(self.several(false))
    }

    fn serialize_tuple_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> Result<CompoundWriter<'a>, CanonicalError> {
        Ok(self.several(false))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<CompoundWriter<'a>, CanonicalError> {
        self.out.extend_from_slice(&index.to_le_bytes());
        Ok(self.several(false))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<CompoundWriter<'a>, CanonicalError> {
        Ok(self.several(true))
    }

    fn serialize_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> Result<CompoundWriter<'a>, CanonicalError> {
        Ok(self.several(false))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<CompoundWriter<'a>, CanonicalError> {
        self.out.extend_from_slice(&index.to_le_bytes());
        Ok(self.several(false))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! of_parts {
    ($($kind:ident: $name:ident),* $(,)?) => {$(
        impl ser::$kind for CompoundWriter<'_> {
            type Ok = ();
            type Error = CanonicalError;

            fn $name<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), CanonicalError> {
                self.part(value)
            }

            fn end(self) -> Result<(), CanonicalError> {
                self.finish();
                Ok(())
            }
        }
    )*};
}

of_parts! {
    SerializeSeq: serialize_element,
    SerializeTuple: serialize_element,
    SerializeTupleStruct: serialize_field,
    SerializeTupleVariant: serialize_field,
}

macro_rules! of_fields {
    ($($kind:ident),*) => {$(
        impl ser::$kind for CompoundWriter<'_> {
            type Ok = ();
            type Error = CanonicalError;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                _: &'static str,
                value: &T,
            ) -> Result<(), CanonicalError> {
                self.part(value)
            }

            fn end(self) -> Result<(), CanonicalError> {
                self.finish();
                Ok(())
            }
        }
    )*};
}

of_fields!(SerializeStruct, SerializeStructVariant);

/// A part is a key with its value.
impl ser::SerializeMap for CompoundWriter<'_> {
    type Ok = ();
    type Error = CanonicalError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), CanonicalError> {
        self.part(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), CanonicalError> {
        put(self.out, value)
    }

    fn end(self) -> Result<(), CanonicalError> {
        self.finish();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use super::*;

    #[derive(Serialize)]
    struct State {
        maps: HashMap<String, HashMap<u64, Vec<u8>>>,
        set: HashSet<u64>,
        shared: Option<HashSet<u64>>,
        list: Vec<u64>,
    }

    fn state(numbers: impl Iterator<Item = u64> + Clone, list: [u64; 2]) -> Vec<u8> {
        let inner: HashMap<_, _> = numbers.clone().map(|n| (n, vec![n as u8; 3])).collect();
        let state = State {
            maps: numbers.clone().map(|n| (n.to_string(), inner.clone())).collect(),
            set: numbers.clone().collect(),
            shared: Some(numbers.collect()),
            list: list.into(),
        };
        encode(&state).unwrap()
    }

    #[test]
    fn the_order_counts_where_there_is_one() {
        let encoded = state(0..50, [1, 2]);
        assert_eq!(encoded, state((0..50).rev(), [1, 2]));
        assert_ne!(encoded, state(0..50, [2, 1]));
        assert_ne!(encoded, state(0..51, [1, 2]));
    }

    #[test]
    fn where_a_part_ends_counts() {
        assert_ne!(encode(&("ab", "c")).unwrap(), encode(&("a", "bc")).unwrap());
        assert_ne!(encode(&[vec![1_u8], vec![]]).unwrap(), encode(&[vec![], vec![1_u8]]).unwrap());
        assert_ne!(encode(&Some(0_u8)).unwrap(), encode(&None::<u8>).unwrap());
    }
}
