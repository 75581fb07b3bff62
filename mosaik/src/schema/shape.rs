//! A schema as plain data.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    UnreadablePart, codec,
    evolution::Layout,
    fingerprint,
    json::TEXT_FIELD,
    reflect::{rust_names, trace_layout},
    type_code::TypeCode,
};
use crate::{id::UniqueId, system::panics::is_confidential};

/// Maximum structs and enums in a transmitted schema. A larger schema is not sent, and a receiver
/// refuses it.
const MAX_TYPES: usize = 1024;
/// Maximum encoded size of a transmitted schema. A larger one is not sent, and a receiver refuses
/// it.
const MAX_BYTES: usize = 64 * 1024;

/// A digest that is equal for types with the same wire layout; see [`Schema::fingerprint`].
pub type Fingerprint = UniqueId;

/// The wire layout of a type: the order of its values, and their names.
///
/// It is traced from the type's serde `Deserialize` ([`schema_of`](super::schema_of)) and can be
/// stored and sent. Peers refuse a schema of more than 64 KiB, encoded, or with more than 1,024
/// structs and enums.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Parts", into = "Parts")]
pub struct Schema {
    parts: Parts,
    fingerprint: Fingerprint,
    /// Known only for local types.
    unreadable: Option<Arc<UnreadablePart>>,
    layout: LazyLayout,
}

/// The layout of a local type that is checked, which is traced when it is first needed.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("..")]
struct LazyLayout(Option<(TypeCode, OnceLock<Arc<Layout>>)>);

/// It says nothing about the schema.
impl PartialEq for LazyLayout {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LazyLayout {}

impl Schema {
    /// The parts must be consistent: each [`Shape::Named`] is the index of a type.
    pub(super) fn new(parts: Parts) -> Self {
        Self {
            fingerprint: fingerprint::of(&parts),
            parts,
            unreadable: None,
            layout: LazyLayout(None),
        }
    }

    pub(super) fn with_unreadable(self, part: Option<UnreadablePart>) -> Self {
        Self { unreadable: part.map(Arc::new), ..self }
    }

    /// Returns a copy that has a [layout](Self::layout).
    pub(super) fn with_layout(&self, code: TypeCode) -> Self {
        Self { layout: LazyLayout(Some((code, OnceLock::new()))), ..self.clone() }
    }

    /// Returns the layout by which other versions of the type are read. Only the schemas of
    /// [`checked_schema_of`](super::checked_schema_of) have one. The first call runs the type's code.
    pub(crate) fn layout(&self) -> Option<&Arc<Layout>> {
        let (code, layout) = self.layout.0.as_ref()?;
        Some(layout.get_or_init(|| Arc::new(trace_layout(self, *code))))
    }

    /// Checks that the local type decodes these bytes, and runs its code for that. The error has the
    /// type's message, and the path of the value that it refuses.
    #[inline]
    pub(crate) fn check(&self, bytes: &[u8]) -> Result<(), String> {
        let Some((code, _)) = &self.layout.0 else { return Ok(()) };
        code.decode(bytes).map_err(|(error, read)| match self.path_at(&bytes[..read], &error) {
            Some(path) => format!("`{path}`: {error}"),
            None => error.to_string(),
        })
    }

    /// Returns true if serde shows a lock or an atomic in the local type. It runs the type's code.
    pub(crate) fn has_lock(&self) -> bool {
        const LOCKS: [&str; 4] = ["::Mutex<", "::RwLock<", "::atomic::Atomic", "Arc<dashmap::"];
        let Some((code, _)) = &self.layout.0 else { return false };
        rust_names(*code).iter().any(|name| LOCKS.iter().any(|lock| name.contains(lock)))
    }

    /// Returns true if a value of the type must stay in its trust zone, and so out of messages.
    pub(crate) fn is_sealed(&self) -> bool {
        is_confidential() || self.parts.types.iter().any(|ty| ty.name == "Sealed")
    }

    /// Returns [`Layout::id`], which for most types needs no layout.
    pub(crate) fn layout_id(&self) -> UniqueId {
        let layout = if self.has_numbered_variants() { self.layout() } else { None };
        layout.map_or(self.fingerprint, |layout| layout.id())
    }

    /// Returns true if an enum has aliases, so that the fingerprint lacks the names of its variants.
    pub(super) fn has_numbered_variants(&self) -> bool {
        self.parts.types.iter().any(|ty| match &ty.content {
            Content::Enum(variants) => variants.first().is_some_and(|first| first.name == "0"),
            _ => false,
        })
    }

    /// Returns the reason that the type's values do not round-trip, if any, with advice on what to
    /// change. Callers must refuse to write such values.
    pub(crate) fn fault(&self) -> Option<&str> {
        self.unreadable().filter(|part| part.variants == 0).map(|part| &*part.text)
    }

    /// Like [`Self::fault`], and also a part that only some values have. Sending those fails.
    pub(crate) fn unreadable(&self) -> Option<&UnreadablePart> {
        self.unreadable.as_deref()
    }

    pub(super) fn parts(&self) -> &Parts {
        &self.parts
    }

    /// A digest of all that matters for reading each other's bytes: the kinds of values, the names
    /// and the order of fields and variants. The names of the types and the modules they are in do
    /// not matter, nor does how often a shape is written down: types that are declared apart but
    /// look the same have the same fingerprint, on every platform and with every compiler.
    ///
    /// `Vec` and `HashSet`, or `String` and a date that travels as text, look the same here.
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// Encodes the schema for sending; `None` if it exceeds the size limits.
    pub(crate) fn to_send(&self) -> Option<Bytes> {
        self.parts.check_size().ok()?;
        codec::encode(&self.parts).ok()
    }

    /// Returns true if every part of the type is known. A part is unknown if it follows a value for
    /// which the type refused all samples, or if it is self-describing, which cannot be decoded at
    /// all.
    pub fn is_complete(&self) -> bool {
        self.parts.is_complete()
    }
}

/// The content of a schema: the named types and the outermost shape.
///
/// A type is listed once however often it occurs, also within itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Parts {
    pub(super) root: Shape,
    pub(super) types: Vec<NamedType>,
}

/// A struct or an enum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NamedType {
    /// The type's serde name, for display only.
    pub(super) name: String,
    pub(super) content: Content,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Content {
    Newtype(Shape),
    Tuple(Vec<Shape>),
    Struct(Vec<Field>),
    Enum(Vec<Variant>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) shape: Shape,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Variant {
    pub(super) name: String,
    pub(super) content: VariantContent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum VariantContent {
    /// The tracer never got here.
    Unknown,
    Unit,
    Newtype(Shape),
    Tuple(Vec<Shape>),
    Struct(Vec<Field>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Shape {
    /// The tracer never got here: a value before it was refused.
    Unknown,
    /// Only a self-describing format can carry it.
    Dynamic,
    Leaf(Leaf),
    Option(Box<Shape>),
    Seq(Box<Shape>),
    Map(Box<Shape>, Box<Shape>),
    Tuple(Vec<Shape>),
    /// A tuple of more than two elements that are all the same.
    Array(u32, Box<Shape>),
    /// The type at this index.
    Named(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Leaf {
    Unit,
    Bool,
    I8,
    I16,
    I32,
    I64,
    I128,
    U8,
    U16,
    U32,
    U64,
    U128,
    F32,
    F64,
    Char,
    Str,
    Bytes,
}

impl Parts {
    fn is_complete(&self) -> bool {
        let mut complete = true;
        self.each_shape(&mut |shape| {
            complete &= !matches!(shape, Shape::Unknown | Shape::Dynamic);
        });
        complete && !self.types.iter().any(|ty| ty.content.has_unknown_variant())
    }

    /// Calls `visit` for every shape, at every depth.
    pub(super) fn each_shape(&self, visit: &mut dyn FnMut(&Shape)) {
        self.root.each(visit);
        for ty in &self.types {
            match &ty.content {
                Content::Newtype(shape) => shape.each(visit),
                Content::Tuple(shapes) => shapes.iter().for_each(|shape| shape.each(visit)),
                Content::Struct(fields) => fields.iter().for_each(|field| field.shape.each(visit)),
                Content::Enum(variants) => variants.iter().for_each(|variant| variant.each(visit)),
            }
        }
    }
}

impl Content {
    /// Returns true for a value that travels as [JSON](super::json).
    pub(super) fn is_json(&self) -> bool {
        let is_text =
            |field: &Field| field.name == TEXT_FIELD && field.shape == Shape::Leaf(Leaf::Str);
        matches!(self, Self::Struct(fields) if matches!(&fields[..], [only] if is_text(only)))
    }

    fn has_unknown_variant(&self) -> bool {
        let Self::Enum(variants) = self else { return false };
        variants.iter().any(|variant| variant.content == VariantContent::Unknown)
    }
}

impl Variant {
    fn each(&self, visit: &mut dyn FnMut(&Shape)) {
        match &self.content {
            VariantContent::Unknown | VariantContent::Unit => {}
            VariantContent::Newtype(shape) => shape.each(visit),
            VariantContent::Tuple(shapes) => shapes.iter().for_each(|shape| shape.each(visit)),
            VariantContent::Struct(fields) => {
                fields.iter().for_each(|field| field.shape.each(visit));
            }
        }
    }
}

impl Shape {
    fn each(&self, visit: &mut dyn FnMut(&Self)) {
        visit(self);
        match self {
            Self::Unknown | Self::Dynamic | Self::Leaf(_) | Self::Named(_) => {}
            Self::Option(inner) | Self::Seq(inner) | Self::Array(_, inner) => inner.each(visit),
            Self::Map(key, value) => {
                key.each(visit);
                value.each(visit);
            }
            Self::Tuple(inner) => inner.iter().for_each(|shape| shape.each(visit)),
        }
    }
}

/// A received schema is invalid or too large.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadSchema {
    #[error("the schema refers to type {index} of {count}")]
    MissingType { index: u32, count: usize },
    #[error("the schema has {count} types, more than {MAX_TYPES}")]
    TooManyTypes { count: usize },
    #[error("the schema has {bytes} bytes, more than {MAX_BYTES}")]
    TooLarge { bytes: usize },
}

impl Parts {
    /// Checks the size limits that peers enforce.
    fn check_size(&self) -> Result<(), BadSchema> {
        let count = self.types.len();
        if count > MAX_TYPES {
            return Err(BadSchema::TooManyTypes { count });
        }
        let bytes = codec::encode(self).map_or(usize::MAX, |bytes| bytes.len());
        if bytes > MAX_BYTES { Err(BadSchema::TooLarge { bytes }) } else { Ok(()) }
    }
}

// Schemas also come from peers. The decoder limits their depth; this checks their size and that
// every reference resolves.
impl TryFrom<Parts> for Schema {
    type Error = BadSchema;

    fn try_from(parts: Parts) -> Result<Self, BadSchema> {
        parts.check_size()?;

        let count = parts.types.len();
        let mut missing = None;
        parts.each_shape(&mut |shape| {
            if let Shape::Named(index) = *shape
                && index as usize >= count
            {
                missing = Some(BadSchema::MissingType { index, count });
            }
        });

        match missing {
            Some(error) => Err(error),
            None => Ok(Self::new(parts)),
        }
    }
}

impl From<Schema> for Parts {
    fn from(schema: Schema) -> Self {
        schema.parts
    }
}
