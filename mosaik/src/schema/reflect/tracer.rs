//! The deserializer that supplies sample values and records the shapes requested.

use std::{any::type_name, cell::RefCell};

use serde::de::{DeserializeSeed, Deserializer, Visitor};

use super::{
    access::{SampleElements, SamplePairs, SampleVariant, read_fields},
    plan::{Form, Plan, PositionGroup, PositionId, RequestedShape, TypeId, TypeKey},
    samples::{BYTE_STRINGS, TEXTS, count_for_schema, integers},
    stop::TraceError,
};
use crate::schema::{dynamic::TextForm, shape::Leaf};

/// Maximum nesting depth of a sample. A type that needs more is treated as having no finite value.
const MAX_DEPTH: u8 = 64;

type Result<T> = std::result::Result<T, TraceError>;

/// The deserializer for one position in a type.
#[derive(Clone, Copy)]
pub(in crate::schema) struct Tracer<'a> {
    plan: &'a RefCell<Plan>,
    position: PositionId,
    explore: bool,
    depth: u8,
}

/// The positions inside a shape during one pass.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) plan: &'a RefCell<Plan>,
    pub(super) group: PositionGroup,
    /// True to explore all content, false to supply the smallest value.
    pub(super) explore: bool,
    depth: u8,
}

impl<'a> Scope<'a> {
    pub(super) fn child(&self, index: u32) -> Result<Tracer<'a>> {
        let mut plan = self.plan.borrow_mut();
        if self.depth >= MAX_DEPTH || !plan.tick() {
            return Err(TraceError::Incomplete);
        }
        let position = plan.position(self.group, index);
        let explore = self.explore && plan.explores(position);
        Ok(Tracer { plan: self.plan, position, explore, depth: self.depth + 1 })
    }

    /// Builds the value at `index` with `read`. A refusal is blamed on the last sample supplied.
    pub(super) fn read<T>(
        &self,
        index: u32,
        read: impl FnOnce(Tracer<'a>) -> Result<T>,
    ) -> Result<T> {
        let since = self.plan.borrow().now();
        let result = read(self.child(index)?.building::<T>());
        if let Err(TraceError::Refused) = result {
            self.plan.borrow_mut().blame_value_since(since);
        }
        result
    }

    pub(super) fn seed<'de, S: DeserializeSeed<'de>>(
        &self,
        index: u32,
        seed: S,
    ) -> Result<S::Value> {
        self.read(index, |tracer| seed.deserialize(tracer))
    }

    fn choose_variant(&self, ty: TypeId) -> Result<u32> {
        self.plan.borrow_mut().choose_variant(ty, self.explore).ok_or(TraceError::Incomplete)
    }

    fn record_variant(&self, ty: TypeId, index: u32, is_built: bool) {
        if !self.explore {
            return;
        }
        match is_built {
            true => self.plan.borrow_mut().variant_built(ty, index),
            false => self.plan.borrow_mut().variant_failed(ty, index),
        }
    }

    pub(super) fn with_group(&self, group: PositionGroup) -> Self {
        Self { group, ..*self }
    }
}

impl<'a> Tracer<'a> {
    pub(super) fn at_root(plan: &'a RefCell<Plan>) -> Self {
        let position = plan.borrow_mut().position(PositionGroup::Root, 0);
        Self { plan, position, explore: true, depth: 0 }
    }

    /// Records the text form of the type that is built from this position, if it has one.
    pub(in crate::schema) fn building<T>(self) -> Self {
        self.building_named(type_name::<T>())
    }

    fn building_named(self, rust_name: &'static str) -> Self {
        if let Some(names) = &mut self.plan.borrow_mut().rust_names {
            names.push(rust_name);
        }
        if let Some(form) = TextForm::of(rust_name) {
            self.plan.borrow_mut().positions[self.position].form = Some(form);
        }
        self
    }

    fn note(&self, requested: RequestedShape) {
        self.plan.borrow_mut().note(self.position, requested);
    }

    fn inside(&self) -> Scope<'a> {
        let group = PositionGroup::Inside(self.position);
        Scope { plan: self.plan, group, explore: self.explore, depth: self.depth }
    }

    fn leaf<'de, V: Visitor<'de>, S: Copy>(
        self,
        leaf: Leaf,
        samples: &[S],
        visitor: V,
        visit: impl FnOnce(V, S) -> Result<V::Value>,
    ) -> Result<V::Value> {
        self.note(RequestedShape::Leaf(leaf));

        let rust_name = type_name::<V::Value>();
        let count = match self.plan.borrow().takes_all_samples {
            true => samples.len(),
            false => count_for_schema(leaf, samples.len()),
        };
        let chosen = self.plan.borrow_mut().choose_sample(self.position, rust_name, count);
        let mut sample = chosen.ok_or(TraceError::Incomplete)?;
        if leaf == Leaf::Bool && self.explore && self.plan.borrow_mut().is_other_now(self.position)
        {
            sample = 1;
        }

        let result = visit(visitor, samples[sample]);
        let mut plan = self.plan.borrow_mut();
        match &result {
            Ok(_) => plan.sample_accepted(rust_name, sample),
            Err(_) => plan.sample_refused(self.position, sample),
        }
        result
    }

    /// Enters a struct or an enum, which `V` is about to build.
    fn named<'de, V: Visitor<'de>>(
        self,
        name: &'static str,
        form: Form,
        read: impl FnOnce(Scope<'a>, TypeId) -> Result<V::Value>,
    ) -> Result<V::Value> {
        let key = TypeKey { rust_name: type_name::<V::Value>(), name, form };
        let (scope, ty) = self.enter(key);
        read(scope, ty)
    }

    fn enter(self, key: TypeKey) -> (Scope<'a>, TypeId) {
        let rust_name = key.rust_name;
        let (ty, explore) = self.plan.borrow_mut().enter_type(key, self.explore);
        self.building_named(rust_name).note(RequestedShape::Named(ty));
        (Scope { plan: self.plan, group: PositionGroup::Type(ty), explore, depth: self.depth }, ty)
    }

    /// Builds an option, sequence or map: with content if the plan allows it, else empty.
    fn optional<T>(
        self,
        requested: RequestedShape,
        read: impl FnOnce(Option<Scope<'a>>) -> Result<T>,
    ) -> Result<T> {
        self.note(requested);
        if !self.explore || self.plan.borrow_mut().is_empty_now(self.position) {
            return read(None);
        }

        let result = read(Some(self.inside()));
        if result.is_err() {
            self.plan.borrow_mut().leave_empty(self.position);
        }
        result
    }
}

macro_rules! leaves {
    ($($method:ident $visit:ident $leaf:ident $samples:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.leaf(Leaf::$leaf, $samples, visitor, |visitor, value| visitor.$visit(value))
        }
    )*};
}

macro_rules! self_describing {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value> {
            self.note(RequestedShape::Dynamic);
            Err(TraceError::Incomplete)
        }
    )*};
}

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = TraceError;

    fn is_human_readable(&self) -> bool {
        false
    }

    self_describing! { deserialize_any deserialize_identifier deserialize_ignored_any }

    leaves! {
        deserialize_bool visit_bool Bool &[false, true];
        deserialize_i8 visit_i8 I8 integers!();
        deserialize_i16 visit_i16 I16 integers!(long);
        deserialize_i32 visit_i32 I32 integers!(long);
        deserialize_i64 visit_i64 I64 integers!(long);
        deserialize_i128 visit_i128 I128 integers!(long);
        deserialize_u8 visit_u8 U8 integers!();
        deserialize_u16 visit_u16 U16 integers!(long);
        deserialize_u32 visit_u32 U32 integers!(long);
        deserialize_u64 visit_u64 U64 integers!(long);
        deserialize_u128 visit_u128 U128 integers!(long);
        deserialize_f32 visit_f32 F32 &[0.0, 1.0];
        deserialize_f64 visit_f64 F64 &[0.0, 1.0];
        deserialize_char visit_char Char &['a'];
        deserialize_str visit_borrowed_str Str TEXTS;
        deserialize_string visit_borrowed_str Str TEXTS;
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.building::<V::Value>().leaf(Leaf::Bytes, BYTE_STRINGS, visitor, |visitor, len| {
            visitor.visit_byte_buf(vec![0; len])
        })
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.note(RequestedShape::Leaf(Leaf::Unit));
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.optional(RequestedShape::Option, |content| match content {
            Some(scope) => scope.read(0, |tracer| visitor.visit_some(tracer)),
            None => visitor.visit_none(),
        })
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.plan.borrow_mut().note_sequence(self.position, type_name::<V::Value>());
        let empty = SampleElements::new(self.inside(), 0);
        self.optional(RequestedShape::Seq, |content| {
            visitor.visit_seq(content.map_or(empty, |scope| SampleElements::new(scope, 1)))
        })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.optional(RequestedShape::Map, |content| visitor.visit_map(SamplePairs::new(content)))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        self.note(RequestedShape::Tuple(len as u32));
        visitor.visit_seq(SampleElements::new(self.inside(), len as u32))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        self.named::<V>(name, Form::Newtype, |scope, _| {
            scope.read(0, |tracer| visitor.visit_newtype_struct(tracer))
        })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.named::<V>(name, Form::Tuple(len as u32), |scope, _| {
            visitor.visit_seq(SampleElements::new(scope, len as u32))
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.named::<V>(name, Form::Struct(fields), |scope, _| read_fields(scope, fields, visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.named::<V>(name, Form::Enum(variants), |scope, ty| {
            let index = scope.choose_variant(ty)?;
            let result = visitor.visit_enum(SampleVariant::new(scope, ty, index));
            scope.record_variant(ty, index, result.is_ok());
            result
        })
    }
}
