//! Encodes a large value without holding its encoding. The bytes are those of [`ValueEncoder`], which goes
//! back in its buffer to count and to sort.

use std::{any::type_name, fmt::Display};

use bytes::BufMut;
use serde::{Serialize, Serializer, ser};

use super::{
    Encoded, EncodingForm, MAX_DEPTH, PostcardError, ValueEncoder, encode_for_digest, inside, put,
    sorter::PartSorter,
};
use crate::{
    schema::{EncodeError, varint},
    util::{
        hasher::BackgroundHasher,
        state_writer::{StateWriter, in_batches},
    },
};

/// Appends a value in postcard's format. After an error, a part of it has been written.
pub(crate) fn encode_in_pieces<T: Serialize + ?Sized>(
    value: &T,
    out: &mut dyn StateWriter,
) -> Result<(), EncodeError> {
    Ok(PieceWriter::new(out, EncodingForm::Plain).put(value)?)
}

/// Returns the blake3 hash of a value's form for digests.
pub(crate) fn hash_for_digest<T: Serialize + ?Sized>(value: &T) -> Result<[u8; 32], EncodeError> {
    let mut hasher = BackgroundHasher::new();
    let encode = |out: &mut dyn StateWriter| PieceWriter::new(out, EncodingForm::Digest).put(value);
    match in_batches(encode, |batch| hasher.update(batch)) {
        Ok(()) => Ok(hasher.finish()),
        // The value may only have failed to declare how many parts it has.
        Err(_) => Ok(blake3::hash(&encode_for_digest(value)?).into()),
    }
}

struct PieceWriter<'a> {
    out: &'a mut dyn StateWriter,
    format: EncodingForm,
    sorter: PartSorter,
    /// The levels that are left for the value that is written.
    levels_left: u8,
}

impl<'a> PieceWriter<'a> {
    fn new(out: &'a mut dyn StateWriter, format: EncodingForm) -> Self {
        Self { out, format, sorter: PartSorter::default(), levels_left: MAX_DEPTH }
    }

    /// A map that must be sorted is serialized once for each pass of the sorter. Its parts never come here,
    /// so the value that leaves the sorter busy is that map.
    fn put<T: Serialize + ?Sized>(&mut self, value: &T) -> Encoded<()> {
        for _ in 0..PartSorter::MAX_PASSES {
            value.serialize(PieceEncoder { writer: self, name: type_name::<T> })?;
            if self.sorter.is_idle() {
                self.out.end_entry();
                return Ok(());
            }
        }
        Err(ser::Error::custom("the value changes between passes"))
    }

    /// Writes a part of the present value.
    fn put_inside<T: Serialize + ?Sized>(&mut self, value: &T) -> Encoded<()> {
        self.levels_left = inside(self.levels_left)?;
        self.put(value)?;
        self.levels_left += 1;
        Ok(())
    }
}

/// Writes one value.
struct PieceEncoder<'a, 'w> {
    writer: &'a mut PieceWriter<'w>,
    /// Returns the name of the value's type.
    name: fn() -> &'static str,
}

impl<'a, 'w> PieceEncoder<'a, 'w> {
    /// Returns the encoder for a value that is written as one piece.
    fn whole(self) -> ValueEncoder<'a> {
        ValueEncoder {
            out: self.writer.out.buffer(),
            format: self.writer.format,
            levels_left: self.writer.levels_left,
            name: self.name,
        }
    }

    fn variant(self, index: u32) -> Encoded<Self> {
        put(self.writer.out.buffer(), self.writer.format, &index).map(|()| self)
    }

    /// Begins a sequence or map.
    fn collection(self, len: Option<usize>, is_map: bool) -> Encoded<PieceCompound<'a, 'w>> {
        let len = len.ok_or(PostcardError::SeqLengthUnknown)?;
        if self.writer.format == EncodingForm::Plain {
            varint::put(self.writer.out.buffer(), len as u64);
        }
        if !self.writer.format.sorts(self.name, is_map) {
            return self.compound(len);
        }

        if self.writer.sorter.is_idle() {
            self.writer.out.buffer().put_u64_le(len as u64);
            self.writer.sorter.begin(len);
        }
        Ok(PieceCompound { writer: self.writer, declared: len, count: 0, is_sorted: true })
    }

    /// Begins a compound value whose parts stay in order.
    fn compound(self, len: usize) -> Encoded<PieceCompound<'a, 'w>> {
        if self.writer.format == EncodingForm::Digest {
            self.writer.out.buffer().put_u64_le(len as u64);
        }
        Ok(PieceCompound { writer: self.writer, declared: len, count: 0, is_sorted: false })
    }
}

macro_rules! whole {
    ($($name:ident($($argument:ident: $type:ty),*)),* $(,)?) => {$(
        fn $name(self, $($argument: $type),*) -> Encoded<()> {
            self.whole().$name($($argument),*)
        }
    )*};
}

impl<'a, 'w> Serializer for PieceEncoder<'a, 'w> {
    type Ok = ();
    type Error = PostcardError;
    type SerializeSeq = PieceCompound<'a, 'w>;
    type SerializeTuple = PieceCompound<'a, 'w>;
    type SerializeTupleStruct = PieceCompound<'a, 'w>;
    type SerializeTupleVariant = PieceCompound<'a, 'w>;
    type SerializeMap = PieceCompound<'a, 'w>;
    type SerializeStruct = PieceCompound<'a, 'w>;
    type SerializeStructVariant = PieceCompound<'a, 'w>;

    whole! {
        serialize_i8(value: i8), serialize_i16(value: i16), serialize_i32(value: i32),
        serialize_i64(value: i64), serialize_i128(value: i128), serialize_u8(value: u8),
        serialize_u16(value: u16), serialize_u32(value: u32), serialize_u64(value: u64),
        serialize_u128(value: u128), serialize_f32(value: f32), serialize_f64(value: f64),
        serialize_bool(value: bool), serialize_char(value: char), serialize_str(value: &str),
        serialize_bytes(value: &[u8]), serialize_none(), serialize_unit(),
        serialize_unit_struct(name: &'static str),
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str),
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Encoded<()> {
        self.whole().collect_str(value)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Encoded<()> {
        self.writer.out.buffer().put_u8(1);
        self.writer.put_inside(value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Encoded<()> {
        self.writer.put_inside(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        value: &T,
    ) -> Encoded<()> {
        self.variant(index)?.writer.put_inside(value)
    }

    fn serialize_seq(self, len: Option<usize>) -> Encoded<PieceCompound<'a, 'w>> {
        self.collection(len, false)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Encoded<()> {
        if type_name::<I::Item>() == "&u8" {
            return self.whole().collect_seq(elements);
        }

        let mut elements = elements.into_iter();
        let (least, most) = elements.size_hint();
        let mut sequence = self.collection(most.filter(|most| *most == least), false)?;
        elements.try_for_each(|element| sequence.part(&element))?;
        sequence.finish()
    }

    fn serialize_tuple(self, len: usize) -> Encoded<PieceCompound<'a, 'w>> {
        self.compound(len)
    }

    fn serialize_tuple_struct(self, _: &'static str, len: usize) -> Encoded<PieceCompound<'a, 'w>> {
        self.compound(len)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        len: usize,
    ) -> Encoded<PieceCompound<'a, 'w>> {
        self.variant(index)?.compound(len)
    }

    fn serialize_map(self, len: Option<usize>) -> Encoded<PieceCompound<'a, 'w>> {
        self.collection(len, true)
    }

    fn serialize_struct(self, _: &'static str, len: usize) -> Encoded<PieceCompound<'a, 'w>> {
        self.compound(len)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        len: usize,
    ) -> Encoded<PieceCompound<'a, 'w>> {
        self.variant(index)?.compound(len)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Writes the parts of a compound value.
struct PieceCompound<'a, 'w> {
    writer: &'a mut PieceWriter<'w>,
    /// The number of parts that is written before them.
    declared: usize,
    count: usize,
    is_sorted: bool,
}

impl PieceCompound<'_, '_> {
    fn part<T: Serialize + ?Sized>(&mut self, value: &T) -> Encoded<()> {
        self.count += 1;
        if !self.is_sorted {
            return self.writer.put_inside(value);
        }
        self.writer.sorter.add_key(self.count - 1, &|out| put(out, EncodingForm::Digest, value))
    }

    fn finish(self) -> Encoded<()> {
        if self.writer.format == EncodingForm::Digest && self.count != self.declared {
            return Err(PostcardError::SeqLengthUnknown);
        }
        if self.is_sorted { self.writer.sorter.end_pass(self.writer.out) } else { Ok(()) }
    }
}

macro_rules! of_parts {
    ($($kind:ident: $name:ident($($key:ty)?)),* $(,)?) => {$(
        impl ser::$kind for PieceCompound<'_, '_> {
            type Ok = ();
            type Error = PostcardError;

            fn $name<T: Serialize + ?Sized>(&mut self, $(_: $key,)? value: &T) -> Encoded<()> {
                self.part(value)
            }

            fn end(self) -> Encoded<()> {
                self.finish()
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
impl ser::SerializeMap for PieceCompound<'_, '_> {
    type Ok = ();
    type Error = PostcardError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Encoded<()> {
        self.part(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Encoded<()> {
        if !self.is_sorted {
            return self.writer.put_inside(value);
        }
        self.writer.sorter.add_value(&|out| put(out, EncodingForm::Digest, value))
    }

    fn end(self) -> Encoded<()> {
        self.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap, HashSet};

    use bytes::BytesMut;
    use proptest::{collection::vec, prelude::*};
    use serde::ser::SerializeSeq;

    use super::*;
    use crate::{schema::encode, util::state_writer::BATCH_BYTES};

    #[derive(Clone, Debug, Serialize)]
    enum Node {
        Empty,
        Number(i64),
        Pair(char, Option<Box<Node>>),
        Named { text: String, bytes: Vec<u8> },
        List(Vec<Node>),
        Ordered(BTreeMap<u16, Node>),
        Hashed(HashMap<String, Node>),
        Set(HashSet<u32>),
    }

    fn nodes() -> impl Strategy<Value = Node> {
        let leaf = prop_oneof![
            Just(Node::Empty),
            any::<i64>().prop_map(Node::Number),
            (".{0,9}", vec(any::<u8>(), 0..9))
                .prop_map(|(text, bytes)| Node::Named { text, bytes }),
            vec(any::<u32>(), 0..99).prop_map(|numbers| Node::Set(numbers.into_iter().collect())),
        ];
        leaf.prop_recursive(2, 100, 30, |inner| {
            prop_oneof![
                inner.clone().prop_map(|node| Node::Pair('é', Some(Box::new(node)))),
                vec(inner.clone(), 0..5).prop_map(Node::List),
                vec((any::<u16>(), inner.clone()), 0..40)
                    .prop_map(|entries| Node::Ordered(entries.into_iter().collect())),
                vec(("[a-c]{0,4}", inner), 0..40)
                    .prop_map(|entries| Node::Hashed(entries.into_iter().collect())),
            ]
        })
    }

    fn in_pieces<T: Serialize>(value: &T, format: EncodingForm) -> Encoded<BytesMut> {
        let mut out = BytesMut::new();
        PieceWriter::new(&mut out, format).put(value).map(|()| out)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn pieces_are_the_bytes_of_the_whole_encoding(node in nodes()) {
            prop_assert_eq!(in_pieces(&node, EncodingForm::Plain).unwrap(), encode(&node).unwrap());
            prop_assert_eq!(in_pieces(&node, EncodingForm::Digest).unwrap(), encode_for_digest(&node).unwrap());
        }
    }

    #[test]
    fn no_batch_of_a_large_map_is_much_longer_than_the_limit() {
        let rows: BTreeMap<u32, String> = (0..4096).map(|key| (key, "x".repeat(100))).collect();
        for format in [EncodingForm::Plain, EncodingForm::Digest] {
            let mut batches = Vec::new();
            let encode = |out: &mut dyn StateWriter| PieceWriter::new(out, format).put(&rows);
            in_batches(encode, |batch| batches.push(batch.len())).unwrap();
            assert!(batches.len() > 5 && batches.iter().all(|len| *len < BATCH_BYTES + 200));
        }
    }

    /// A sequence of two numbers that declares this length.
    struct Declaring(Option<usize>);

    impl Serialize for Declaring {
        fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
            let mut sequence = out.serialize_seq(self.0)?;
            [1_u8, 2].iter().try_for_each(|number| sequence.serialize_element(number))?;
            sequence.end()
        }
    }

    #[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
    #[serde(untagged)]
    enum Untagged {
        Short(u8),
        Long(u16),
    }

    #[test]
    fn hash_is_that_of_the_whole_encoding_even_if_pieces_cannot_give_it() {
        fn check(value: &impl Serialize) {
            let whole = blake3::hash(&encode_for_digest(value).unwrap());
            assert_eq!(whole, hash_for_digest(value).unwrap());
        }
        [None, Some(1), Some(2), Some(3)].into_iter().for_each(|len| check(&Declaring(len)));

        // Keys that begin with other keys are not in the order of their entries.
        let short = (0..=u8::MAX).map(Untagged::Short);
        let keys = short.chain((0..1024).map(Untagged::Long));
        check(&keys.map(|key| (key, u8::MAX)).collect::<BTreeMap<_, _>>());
    }
}
