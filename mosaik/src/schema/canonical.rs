//! The canonical encoding, for keys and for values compared by their bytes. It is postcard's
//! format, except that equal hash maps and sets give equal bytes whatever their iteration order.

use std::{any::type_name, fmt::Display, ops::Range};

use bytes::BytesMut;
use serde::{Serialize, Serializer, ser};

use super::codec::{Append, EncodeError};

/// Appends an encoded value to `buf`; on an error `buf` is as it was.
///
/// The output equals that of [`encode_into`](super::encode_into), except for fields, elements and
/// `Option` contents whose type is named `HashMap` or `HashSet`: their entries are sorted by their
/// bytes.
pub(crate) fn encode_canonical_into<T: Serialize + ?Sized>(
    value: &T,
    buf: &mut BytesMut,
) -> Result<(), EncodeError> {
    let start = buf.len();
    put(buf, value).map_err(|error| {
        buf.truncate(start);
        error.into()
    })
}

/// Strips pointers, the module path and parameters from a type name. The name is needed because
/// serde distinguishes neither sets from lists nor ordered from unordered maps.
pub(crate) fn own_name(name: &str) -> &str {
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

fn put<T: Serialize + ?Sized>(out: &mut BytesMut, value: &T) -> postcard::Result<()> {
    value.serialize(CanonicalEncoder { out, name: type_name::<T> })
}

/// Writes one value.
struct CanonicalEncoder<'a> {
    out: &'a mut BytesMut,
    /// Returns the name of the value's type.
    name: fn() -> &'static str,
}

impl<'a> CanonicalEncoder<'a> {
    /// Begins a sequence or map by writing its length.
    fn counted(self, count: Option<usize>) -> postcard::Result<CompoundEncoder<'a>> {
        let count = count.ok_or(postcard::Error::SerializeSeqLengthUnknown)?;
        let begun = is_unordered((self.name)()).then(Vec::new);
        put(self.out, &(count as u64))?;
        Ok(CompoundEncoder { out: self.out, begun })
    }
}

macro_rules! as_postcard {
    ($($name:ident: $value:ty),* $(,)?) => {$(
        fn $name(self, value: $value) -> postcard::Result<()> {
            (&mut postcard::Serializer { output: Append(self.out) }).$name(value)
        }
    )*};
}

impl<'a> Serializer for CanonicalEncoder<'a> {
    type Ok = ();
    type Error = postcard::Error;
    type SerializeSeq = CompoundEncoder<'a>;
    type SerializeTuple = CompoundEncoder<'a>;
    type SerializeTupleStruct = CompoundEncoder<'a>;
    type SerializeTupleVariant = CompoundEncoder<'a>;
    type SerializeMap = CompoundEncoder<'a>;
    type SerializeStruct = CompoundEncoder<'a>;
    type SerializeStructVariant = CompoundEncoder<'a>;

    as_postcard! {
        serialize_bool: bool, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32,
        serialize_i64: i64, serialize_i128: i128, serialize_u8: u8, serialize_u16: u16,
        serialize_u32: u32, serialize_u64: u64, serialize_u128: u128, serialize_f32: f32,
        serialize_f64: f64, serialize_char: char, serialize_str: &str, serialize_bytes: &[u8],
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> postcard::Result<()> {
        (&mut postcard::Serializer { output: Append(self.out) }).collect_str(value)
    }

    fn serialize_none(self) -> postcard::Result<()> {
        self.serialize_u8(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> postcard::Result<()> {
        self.out.extend_from_slice(&[1]);
        put(self.out, value)
    }

    fn serialize_unit(self) -> postcard::Result<()> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> postcard::Result<()> {
        Ok(())
    }

    fn serialize_unit_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
    ) -> postcard::Result<()> {
        self.serialize_u32(index)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> postcard::Result<()> {
        put(self.out, value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        value: &T,
    ) -> postcard::Result<()> {
        put(self.out, &index)?;
        put(self.out, value)
    }

    fn serialize_seq(self, len: Option<usize>) -> postcard::Result<CompoundEncoder<'a>> {
        self.counted(len)
    }

    fn serialize_tuple(self, _: usize) -> postcard::Result<CompoundEncoder<'a>> {
        Ok(CompoundEncoder::in_order(self.out))
    }

    fn serialize_tuple_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> postcard::Result<CompoundEncoder<'a>> {
        Ok(CompoundEncoder::in_order(self.out))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> postcard::Result<CompoundEncoder<'a>> {
        put(self.out, &index)?;
        Ok(CompoundEncoder::in_order(self.out))
    }

    fn serialize_map(self, len: Option<usize>) -> postcard::Result<CompoundEncoder<'a>> {
        self.counted(len)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> postcard::Result<CompoundEncoder<'a>> {
        Ok(CompoundEncoder::in_order(self.out))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> postcard::Result<CompoundEncoder<'a>> {
        put(self.out, &index)?;
        Ok(CompoundEncoder::in_order(self.out))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Writes the parts of a compound value.
struct CompoundEncoder<'a> {
    out: &'a mut BytesMut,
    /// The start offset of each part, if the parts must be sorted.
    begun: Option<Vec<usize>>,
}

impl<'a> CompoundEncoder<'a> {
    fn in_order(out: &'a mut BytesMut) -> Self {
        Self { out, begun: None }
    }

    fn part<T: Serialize + ?Sized>(&mut self, value: &T) -> postcard::Result<()> {
        if let Some(begun) = &mut self.begun {
            begun.push(self.out.len());
        }
        put(self.out, value)
    }

    fn finish(self) {
        let Self { out, begun: Some(begun) } = self else { return };
        let Some(start) = begun.first().copied() else { return };
        let ends = begun.iter().skip(1).copied().chain([out.len()]);
        let mut parts: Vec<Range<usize>> = begun.iter().zip(ends).map(|(b, e)| *b..e).collect();
        parts.sort_unstable_by(|a, b| out[a.clone()].cmp(&out[b.clone()]));
        let sorted: Vec<u8> = parts.into_iter().flat_map(|part| &out[part]).copied().collect();
        out[start..].copy_from_slice(&sorted);
    }
}

macro_rules! of_parts {
    ($($kind:ident: $name:ident($($key:ty)?)),* $(,)?) => {$(
        impl ser::$kind for CompoundEncoder<'_> {
            type Ok = ();
            type Error = postcard::Error;

            fn $name<T: Serialize + ?Sized>(
                &mut self,
                $(_: $key,)?
                value: &T,
            ) -> postcard::Result<()> {
                self.part(value)
            }

            fn end(self) -> postcard::Result<()> {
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
    type Error = postcard::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> postcard::Result<()> {
        self.part(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> postcard::Result<()> {
        put(self.out, value)
    }

    fn end(self) -> postcard::Result<()> {
        self.finish();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap, HashSet};

    use serde::Deserialize;

    use super::*;
    use crate::schema;

    fn canonical<T: Serialize>(value: &T) -> BytesMut {
        let mut out = BytesMut::new();
        encode_canonical_into(value, &mut out).unwrap();
        out
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        One(f64),
        Two(char, i128),
        Named { text: String, more: Option<Box<Shape>> },
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Ordered {
        shapes: Vec<Shape>,
        map: BTreeMap<i64, (u16, f32, bool)>,
        unit: (),
        address: std::net::IpAddr,
    }

    #[test]
    fn what_has_an_order_is_encoded_as_always() {
        let named = Shape::Named { text: "ä".into(), more: Some(Box::new(Shape::Unit)) };
        let value = Ordered {
            shapes: vec![Shape::Unit, Shape::One(-0.5), Shape::Two('ö', i128::MIN), named],
            map: (-300..300).map(|n| (n, (n as u16, 0.5, n > 0))).collect(),
            unit: (),
            address: [127, 0, 0, 1].into(),
        };
        assert_eq!(canonical(&value)[..], schema::encode(&value).unwrap()[..]);
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Hashed {
        maps: HashMap<String, HashMap<u64, Vec<u8>>>,
        set: Option<HashSet<u64>>,
    }

    fn hashed(numbers: impl Iterator<Item = u64> + Clone) -> Hashed {
        let inner: HashMap<_, _> = numbers.clone().map(|n| (n, vec![n as u8; 3])).collect();
        Hashed {
            maps: numbers.clone().map(|n| (n.to_string(), inner.clone())).collect(),
            set: Some(numbers.collect()),
        }
    }

    #[test]
    fn equal_hash_maps_and_sets_are_equal_bytes_which_can_be_read() {
        let (one, other) = (hashed(0..300), hashed((0..300).rev()));
        let encoded = canonical(&one);
        assert_eq!(encoded, canonical(&other));
        assert_ne!(encoded, canonical(&hashed(1..301)));
        assert_eq!(schema::decode::<Hashed>(&encoded).unwrap(), one);
    }

    #[test]
    fn hash_maps_and_sets_are_known_by_their_names() {
        assert!(is_unordered(type_name::<HashSet<Vec<u8>>>()));
        assert!(is_unordered(type_name::<&Box<HashMap<u8, u8>>>()));
        assert!(is_unordered(type_name::<imbl::HashSet<u8>>()));
        assert!(is_unordered(type_name::<imbl::HashMap<u8, u8>>()));
        assert!(!is_unordered(type_name::<Vec<HashSet<u8>>>()));
        assert!(!is_unordered(type_name::<BTreeMap<u8, HashSet<u8>>>()));
        assert!(!is_unordered("linked::LinkedHashMap<u8, u8>"), "its order counts");
    }

    /// A sequence that does not tell its length.
    struct Endless;

    impl Serialize for Endless {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            ser::SerializeSeq::end(serializer.serialize_seq(None)?)
        }
    }

    #[test]
    fn what_cannot_be_encoded_leaves_nothing_behind() {
        let mut out = BytesMut::from("before");
        let refused = encode_canonical_into(&(7, Endless), &mut out);
        assert_eq!(refused, Err(EncodeError::LengthUnknown));
        assert_eq!(&out[..], b"before");
    }
}
