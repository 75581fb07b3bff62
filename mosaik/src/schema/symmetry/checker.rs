//! A serializer that compares what a value writes with what its type reads.

use std::{
    cell::RefCell,
    fmt::{self, Display},
};

use serde::{Serialize, Serializer, ser};

use super::{
    differences::{AsymmetryKind, AsymmetryReport, fields, variant},
    expected::{ExpectedShape, MemberShapes},
    self_describing,
};
use crate::schema::{
    difference::name,
    shape::{Leaf, Parts, Shape},
    type_code::ErasedValue,
};

type Result<T> = std::result::Result<T, SerializeFailure>;

/// A serializer that writes nothing and records mismatches between a value and the schema.
#[derive(Clone, Copy)]
pub(in crate::schema) struct ShapeChecker<'a> {
    parts: &'a Parts,
    found: &'a RefCell<AsymmetryReport>,
    expected: ExpectedShape<'a>,
    location: ValueLocation,
}

/// The location of a value for error messages: a type and one of its members.
#[derive(Clone, Copy)]
struct ValueLocation {
    ty: &'static str,
    member: MemberName,
}

#[derive(Clone, Copy)]
enum MemberName {
    Whole,
    Field(&'static str),
    Index(usize),
}

impl ValueLocation {
    const fn whole(ty: &'static str) -> Self {
        Self { ty, member: MemberName::Whole }
    }
}

impl Display for ValueLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.member {
            MemberName::Whole => write!(f, "`{}`", self.ty),
            MemberName::Field(name) => write!(f, "`{}.{name}`", self.ty),
            MemberName::Index(index) => write!(f, "`{}.{index}`", self.ty),
        }
    }
}

impl<'a> ShapeChecker<'a> {
    /// Describes the most informative mismatch, if there is one.
    pub(super) fn examine(
        value: &dyn ErasedValue,
        parts: &'a Parts,
    ) -> Option<(AsymmetryKind, String)> {
        Self::report(value, parts)?.into_first()
    }

    pub(super) fn report(value: &dyn ErasedValue, parts: &'a Parts) -> Option<AsymmetryReport> {
        let found = RefCell::default();
        let location = ValueLocation::whole("the type");
        let outside =
            ShapeChecker { parts, found: &found, expected: ExpectedShape::Anything, location };
        let is_written = value.check(outside.at(Some(&parts.root), location));
        // A value that fails to serialize is never sent.
        is_written.then(|| found.into_inner())
    }

    /// Checks the value at this location.
    pub(in crate::schema) fn check<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }

    /// Records that `written` is not the shape that is read here.
    fn differs(&self, written: &str) {
        let location = self.location;
        let read = self.expected.describe();
        self.found.borrow_mut().add(
            AsymmetryKind::OtherEncoding,
            format!(
                "{location} is written as {written} and read as {read}: what writes it and what reads \
                 it (`with`, `into` and `from`, or the impls of serde's traits) must be a pair"
            ),
        );
    }

    fn leaf(self, leaf: Leaf) -> Result<()> {
        if !self.expected.takes(leaf) {
            self.differs(name(leaf));
        }
        Ok(())
    }

    fn at(self, shape: Option<&'a Shape>, location: ValueLocation) -> Self {
        let expected = match shape {
            Some(shape) => ExpectedShape::at(self.parts, shape),
            None => Some(ExpectedShape::Anything),
        };
        let expected = expected.unwrap_or_else(|| {
            let text = self_describing::describe(location);
            self.found.borrow_mut().add(AsymmetryKind::SelfDescribing, text);
            ExpectedShape::Anything
        });
        Self { expected, location, ..self }
    }

    /// Returns the expected members of a tuple or struct; records a mismatch for any other shape.
    fn members(self, written: &str) -> Option<MemberShapes<'a>> {
        match self.expected {
            ExpectedShape::Fixed(members) => Some(members),
            ExpectedShape::Anything => None,
            _ => {
                self.differs(written);
                None
            }
        }
    }

    fn tuple(self, len: usize, ty: Option<&'static str>) -> CompoundChecker<'a> {
        let checker = Self { location: ty.map_or(self.location, ValueLocation::whole), ..self };
        let contents = match checker.members("a tuple") {
            Some(members) if members.len() == len => ExpectedContents::Members(members),
            Some(_) => {
                checker.differs(&format!("a tuple of {len}"));
                ExpectedContents::Anything
            }
            None => ExpectedContents::Anything,
        };
        CompoundChecker::new(checker, contents)
    }

    fn structure(self, ty: &'static str) -> CompoundChecker<'a> {
        let checker = Self { location: ValueLocation::whole(ty), ..self };
        let members = checker.members("a struct");
        CompoundChecker::new(
            checker,
            members.map_or(ExpectedContents::Anything, ExpectedContents::Members),
        )
    }

    /// Checks a variant's index and returns the checker for its content.
    fn variant(self, ty: &'static str, index: u32, written: &'static str) -> CompoundChecker<'a> {
        let checker = Self { location: ValueLocation::whole(ty), ..self };
        let contents = match self.expected {
            ExpectedShape::Enum(variants) => match variants.get(index as usize) {
                Some(read) if read.name == written => MemberShapes::of_variant(&read.content),
                read => {
                    let (kind, text) = variant(ty, written, read, variants);
                    self.found.borrow_mut().add(kind, text);

                    match read {
                        Some(read) if read.name == index.to_string() => {
                            self.found.borrow_mut().numbered_variants.push((ty, index, written));
                            MemberShapes::of_variant(&read.content)
                        }
                        _ => None,
                    }
                }
            },
            ExpectedShape::Anything => None,
            _ => {
                checker.differs("an enum");
                None
            }
        };

        CompoundChecker::new(
            checker,
            contents.map_or(ExpectedContents::Anything, ExpectedContents::Members),
        )
    }
}

/// The expected shapes of a compound value's members.
#[derive(Clone, Copy)]
enum ExpectedContents<'a> {
    Anything,
    Elements(&'a Shape),
    Pairs(&'a Shape, &'a Shape),
    Members(MemberShapes<'a>),
}

/// Checks the members of a compound value as they are written.
pub(in crate::schema) struct CompoundChecker<'a> {
    checker: ShapeChecker<'a>,
    contents: ExpectedContents<'a>,
    /// The number of members written.
    count: usize,
    /// Their names, if they have any.
    names: Vec<&'static str>,
}

impl<'a> CompoundChecker<'a> {
    fn new(checker: ShapeChecker<'a>, contents: ExpectedContents<'a>) -> Self {
        Self { checker, contents, count: 0, names: Vec::new() }
    }

    /// Returns the checker of the next element or field.
    fn next(&mut self, name: Option<&'static str>) -> ShapeChecker<'a> {
        let index = self.count;
        self.count += 1;
        self.names.extend(name);

        let location = self.checker.location;
        let (shape, location) = match self.contents {
            ExpectedContents::Anything => (None, location),
            ExpectedContents::Elements(shape) => (Some(shape), location),
            ExpectedContents::Pairs(key, _) if index.is_multiple_of(2) => (Some(key), location),
            ExpectedContents::Pairs(_, value) => (Some(value), location),
            ExpectedContents::Members(members) => {
                // Match fields by name, so that a shifted field is still compared with itself.
                let same = name.and_then(|name| members.names().position(|read| read == name));
                let member = name.map_or(MemberName::Index(index), MemberName::Field);
                (members.get(same.unwrap_or(index)), ValueLocation { member, ..location })
            }
        };
        self.checker.at(shape, location)
    }

    /// Compares the written field names with those that are read.
    fn finish_struct(self) {
        if let ExpectedContents::Members(members) = self.contents
            && let Some((kind, text)) = fields(self.checker.location.ty, &self.names, members)
        {
            self.checker.found.borrow_mut().add(kind, text);
        }
    }
}

macro_rules! leaves {
    ($($method:ident $ty:ty = $leaf:ident;)*) => {$(
        fn $method(self, _: $ty) -> Result<()> {
            self.leaf(Leaf::$leaf)
        }
    )*};
}

impl<'a> Serializer for ShapeChecker<'a> {
    type Ok = ();
    type Error = SerializeFailure;
    type SerializeSeq = CompoundChecker<'a>;
    type SerializeTuple = CompoundChecker<'a>;
    type SerializeTupleStruct = CompoundChecker<'a>;
    type SerializeTupleVariant = CompoundChecker<'a>;
    type SerializeMap = CompoundChecker<'a>;
    type SerializeStruct = CompoundChecker<'a>;
    type SerializeStructVariant = CompoundChecker<'a>;

    fn is_human_readable(&self) -> bool {
        false
    }

    leaves! {
        serialize_bool bool = Bool;
        serialize_i8 i8 = I8;
        serialize_i16 i16 = I16;
        serialize_i32 i32 = I32;
        serialize_i64 i64 = I64;
        serialize_i128 i128 = I128;
        serialize_u8 u8 = U8;
        serialize_u16 u16 = U16;
        serialize_u32 u32 = U32;
        serialize_u64 u64 = U64;
        serialize_u128 u128 = U128;
        serialize_f32 f32 = F32;
        serialize_f64 f64 = F64;
        serialize_char char = Char;
        serialize_str &str = Str;
        serialize_bytes &[u8] = Bytes;
    }

    fn serialize_none(self) -> Result<()> {
        if !matches!(self.expected, ExpectedShape::Option(_) | ExpectedShape::Anything) {
            self.differs("an option");
        }
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        self.serialize_none()?;
        let inner =
            if let ExpectedShape::Option(inner) = self.expected { Some(inner) } else { None };
        value.serialize(self.at(inner, self.location))
    }

    fn serialize_unit(self) -> Result<()> {
        self.tuple(0, None);
        Ok(())
    }

    fn serialize_unit_struct(self, ty: &'static str) -> Result<()> {
        self.tuple(0, Some(ty));
        Ok(())
    }

    fn serialize_unit_variant(
        self,
        ty: &'static str,
        index: u32,
        name: &'static str,
    ) -> Result<()> {
        self.serialize_tuple_variant(ty, index, name, 0)?;
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        ty: &'static str,
        value: &T,
    ) -> Result<()> {
        value.serialize(Self { location: ValueLocation::whole(ty), ..self })
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        ty: &'static str,
        index: u32,
        name: &'static str,
        value: &T,
    ) -> Result<()> {
        let mut inside = self.variant(ty, index, name);
        match inside.contents {
            // One compound value has the same bytes as its members read one by one.
            ExpectedContents::Members(members) if members.len() != 1 => {
                let expected = ExpectedShape::Fixed(members);
                value.serialize(ShapeChecker { expected, ..inside.checker })
            }
            _ => value.serialize(inside.next(None)),
        }
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<CompoundChecker<'a>> {
        let elements = self.expected.elements();
        if elements.is_none() && !matches!(self.expected, ExpectedShape::Anything) {
            self.differs("a sequence");
        }
        Ok(CompoundChecker::new(
            self,
            elements.map_or(ExpectedContents::Anything, ExpectedContents::Elements),
        ))
    }

    fn serialize_tuple(self, len: usize) -> Result<CompoundChecker<'a>> {
        Ok(self.tuple(len, None))
    }

    fn serialize_tuple_struct(self, ty: &'static str, len: usize) -> Result<CompoundChecker<'a>> {
        Ok(self.tuple(len, Some(ty)))
    }

    fn serialize_tuple_variant(
        self,
        ty: &'static str,
        index: u32,
        name: &'static str,
        len: usize,
    ) -> Result<CompoundChecker<'a>> {
        let inside = self.variant(ty, index, name);
        match inside.contents {
            ExpectedContents::Members(members) => {
                let expected = ExpectedShape::Fixed(members);
                Ok(ShapeChecker { expected, ..inside.checker }.tuple(len, Some(name)))
            }
            _ => Ok(inside),
        }
    }

    fn serialize_map(self, _: Option<usize>) -> Result<CompoundChecker<'a>> {
        let contents = match self.expected {
            ExpectedShape::Map(key, value) => ExpectedContents::Pairs(key, value),
            ExpectedShape::Anything => ExpectedContents::Anything,
            _ => {
                self.differs("a map");
                ExpectedContents::Anything
            }
        };
        Ok(CompoundChecker::new(self, contents))
    }

    fn serialize_struct(self, ty: &'static str, _: usize) -> Result<CompoundChecker<'a>> {
        Ok(self.structure(ty))
    }

    fn serialize_struct_variant(
        self,
        ty: &'static str,
        index: u32,
        name: &'static str,
        _: usize,
    ) -> Result<CompoundChecker<'a>> {
        Ok(self.variant(ty, index, name))
    }
}

macro_rules! inside {
    ($($name:ident $method:ident;)*) => {$(
        impl ser::$name for CompoundChecker<'_> {
            type Ok = ();
            type Error = SerializeFailure;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.next(None).check(value)
            }

            fn end(self) -> Result<()> {
                Ok(())
            }
        }
    )*};
}

inside! {
    SerializeSeq serialize_element;
    SerializeTuple serialize_element;
    SerializeTupleStruct serialize_field;
    SerializeTupleVariant serialize_field;
}

impl ser::SerializeMap for CompoundChecker<'_> {
    type Ok = ();
    type Error = SerializeFailure;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        key.serialize(self.next(None))
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        value.serialize(self.next(None))
    }

    fn end(self) -> Result<()> {
        Ok(())
    }
}

macro_rules! inside_structs {
    ($($name:ident)*) => {$(
        impl ser::$name for CompoundChecker<'_> {
            type Ok = ();
            type Error = SerializeFailure;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<()> {
                self.next(Some(name)).check(value)
            }

            fn end(self) -> Result<()> {
                self.finish_struct();
                Ok(())
            }
        }
    )*};
}

inside_structs! { SerializeStruct SerializeStructVariant }

/// The value's `Serialize` returned an error.
#[derive(Debug)]
pub(in crate::schema) struct SerializeFailure;

impl Display for SerializeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the value refused to be written")
    }
}

impl std::error::Error for SerializeFailure {}

impl ser::Error for SerializeFailure {
    fn custom<T: Display>(_: T) -> Self {
        Self
    }
}
