//! The shape that deserialization expects at the position being serialized.

use super::self_describing::is_self_describing;
use crate::schema::{
    difference::name,
    shape::{Content, Field, Leaf, Parts, Shape, Variant, VariantContent},
};

static BYTE: Shape = Shape::Leaf(Leaf::U8);

/// The shape that is read at one position, with newtypes unwrapped.
#[derive(Clone, Copy)]
pub(super) enum ExpectedShape<'a> {
    /// The shape is unknown, or an enclosing value already mismatches.
    Anything,
    Leaf(Leaf),
    Option(&'a Shape),
    Seq(&'a Shape),
    Map(&'a Shape, &'a Shape),
    Fixed(MemberShapes<'a>),
    Enum(&'a [Variant]),
}

/// The members of a tuple, array or struct, whose number the type fixes.
#[derive(Clone, Copy)]
pub(super) enum MemberShapes<'a> {
    Tuple(&'a [Shape]),
    Array(u32, &'a Shape),
    Fields(&'a [Field]),
}

impl<'a> MemberShapes<'a> {
    pub(super) fn len(self) -> usize {
        match self {
            Self::Tuple(shapes) => shapes.len(),
            Self::Array(len, _) => len as usize,
            Self::Fields(fields) => fields.len(),
        }
    }

    pub(super) fn get(self, index: usize) -> Option<&'a Shape> {
        match self {
            Self::Tuple(shapes) => shapes.get(index),
            Self::Array(len, shape) => (index < len as usize).then_some(shape),
            Self::Fields(fields) => fields.get(index).map(|field| &field.shape),
        }
    }

    /// The names of fields; empty if there are none.
    pub(super) fn names(self) -> impl Iterator<Item = &'a str> {
        let fields = if let Self::Fields(fields) = self { fields } else { &[] };
        fields.iter().map(|field| field.name.as_str())
    }

    pub(super) fn of_variant(content: &'a VariantContent) -> Option<Self> {
        match content {
            VariantContent::Unknown => None,
            VariantContent::Unit => Some(Self::Tuple(&[])),
            VariantContent::Newtype(shape) => Some(Self::Tuple(std::slice::from_ref(shape))),
            VariantContent::Tuple(shapes) => Some(Self::Tuple(shapes)),
            VariantContent::Struct(fields) => Some(Self::Fields(fields)),
        }
    }
}

impl<'a> ExpectedShape<'a> {
    /// Returns `None` if only a self-describing format could be read here.
    pub(super) fn at(parts: &'a Parts, mut shape: &'a Shape) -> Option<Self> {
        // A newtype may hold itself; it has no values then.
        for _ in 0..=parts.types.len() {
            if is_self_describing(parts, shape) {
                return None;
            }
            let Shape::Named(ty) = shape else { break };
            match &parts.types[*ty as usize].content {
                Content::Newtype(inner) => shape = inner,
                Content::Tuple(shapes) => return Some(Self::Fixed(MemberShapes::Tuple(shapes))),
                Content::Struct(fields) => return Some(Self::Fixed(MemberShapes::Fields(fields))),
                Content::Enum(variants) => return Some(Self::Enum(variants)),
            }
        }

        Some(match shape {
            Shape::Unknown | Shape::Dynamic | Shape::Named(_) => Self::Anything,
            Shape::Leaf(Leaf::Unit) => Self::Fixed(MemberShapes::Tuple(&[])),
            Shape::Leaf(leaf) => Self::Leaf(*leaf),
            Shape::Option(inner) => Self::Option(inner),
            Shape::Seq(inner) => Self::Seq(inner),
            Shape::Map(key, value) => Self::Map(key, value),
            Shape::Tuple(shapes) => Self::Fixed(MemberShapes::Tuple(shapes)),
            Shape::Array(len, shape) => Self::Fixed(MemberShapes::Array(*len, shape)),
        })
    }

    /// Returns true if the `written` leaf has the encoding that is expected here.
    pub(super) fn takes(self, written: Leaf) -> bool {
        match self {
            Self::Anything => true,
            Self::Leaf(read) => encoding(read) == encoding(written),
            // Bytes and strings are encoded like a sequence of `u8`.
            Self::Seq(Shape::Leaf(inner)) => {
                encoding(*inner) == encoding(Leaf::U8) && encoding(written) == encoding(Leaf::Bytes)
            }
            _ => false,
        }
    }

    /// The expected element shape, if a sequence is read here.
    pub(super) fn elements(self) -> Option<&'a Shape> {
        match self {
            Self::Seq(inner) => Some(inner),
            Self::Leaf(leaf) if encoding(leaf) == encoding(Leaf::Bytes) => Some(&BYTE),
            _ => None,
        }
    }

    pub(super) fn describe(self) -> String {
        match self {
            Self::Anything => "anything".into(),
            Self::Leaf(leaf) => name(leaf).into(),
            Self::Option(_) => "an option".into(),
            Self::Seq(_) => "a sequence".into(),
            Self::Map(..) => "a map".into(),
            Self::Fixed(MemberShapes::Fields(_)) => "a struct".into(),
            Self::Fixed(members) => format!("a tuple of {}", members.len()),
            Self::Enum(_) => "an enum".into(),
        }
    }
}

/// Leaves with the same number are encoded in the same way.
fn encoding(leaf: Leaf) -> u8 {
    match leaf {
        Leaf::Unit => 0,
        Leaf::Bool | Leaf::I8 | Leaf::U8 => 1,
        Leaf::U16 | Leaf::U32 | Leaf::U64 | Leaf::U128 => 2,
        Leaf::I16 | Leaf::I32 | Leaf::I64 | Leaf::I128 => 3,
        Leaf::F32 => 4,
        Leaf::F64 => 5,
        Leaf::Char | Leaf::Str | Leaf::Bytes => 6,
    }
}
