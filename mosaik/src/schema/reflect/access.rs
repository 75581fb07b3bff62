//! The tracer's serde accessors, which fill sequences, maps, structs and enums with samples.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use serde::de::{
    DeserializeSeed, EnumAccess, IntoDeserializer, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::{
    plan::{PositionGroup, ProbeKind, RequestedVariant, TypeId},
    stop::TraceError,
    tracer::Scope,
};

type Result<T> = std::result::Result<T, TraceError>;

/// Yields samples for the first `end` positions of a scope, in order.
pub(super) struct SampleElements<'a> {
    scope: Scope<'a>,
    next: u32,
    end: u32,
}

impl<'a> SampleElements<'a> {
    pub(super) fn new(scope: Scope<'a>, count: u32) -> Self {
        Self { scope, next: 0, end: count }
    }
}

impl<'de> SeqAccess<'de> for SampleElements<'_> {
    type Error = TraceError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.next == self.end {
            return Ok(None);
        }
        self.next += 1;
        self.scope.seed(self.next - 1, seed).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some((self.end - self.next) as usize)
    }
}

/// A map of one pair, or of none.
pub(super) struct SamplePairs<'a> {
    /// Taken by the key.
    ahead: Option<Scope<'a>>,
    /// Taken by the value.
    current: Option<Scope<'a>>,
}

impl<'a> SamplePairs<'a> {
    pub(super) fn new(pair: Option<Scope<'a>>) -> Self {
        Self { ahead: pair, current: None }
    }
}

impl<'de> MapAccess<'de> for SamplePairs<'_> {
    type Error = TraceError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(scope) = self.ahead.take() else { return Ok(None) };
        self.current = Some(scope);
        scope.seed(0, seed).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.current.take().ok_or(TraceError::Incomplete)?.seed(1, seed)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(usize::from(self.ahead.is_some()))
    }
}

/// Gives a visitor the fields of a struct, as a map unless it insists on a sequence.
pub(super) fn read_fields<'de, V: Visitor<'de>>(
    scope: Scope<'_>,
    names: &'static [&'static str],
    visitor: V,
) -> Result<V::Value> {
    let count = names.len() as u32;
    let (as_seq, order) = plan_fields(scope, count);
    if as_seq {
        return visitor.visit_seq(SampleElements::new(scope, count));
    }

    let mut fields =
        SampleFields { scope, names, ahead: order.into_iter(), given: None, requested: false };
    let result = visitor.visit_map(&mut fields);
    if let Err(error) = &result {
        fields.record_refusal(error);
    }
    result
}

/// Returns true if the struct is fed as a sequence, and else the fields to supply.
fn plan_fields(scope: Scope<'_>, count: u32) -> (bool, Vec<u32>) {
    let mut plan = scope.plan.borrow_mut();
    let omitted = match plan.probe_kind() {
        Some(ProbeKind::Omit { group, field, .. }) if group == scope.group => field,
        _ => None,
    };
    let fields = plan.fields(scope.group);
    let mut order = fields.order(count);
    order.retain(|field| Some(*field) != omitted);
    // A sequence cannot leave a field out, so the probe fails, as it does for a required field.
    (fields.as_seq && omitted.is_none(), order)
}

/// Records the result of a probe, and ends its pass. Serde's types for names are private enums, of
/// which only the discriminants can be compared.
fn end_probe<T>(scope: Scope<'_>, taken: Result<T>) -> TraceError {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    let accepted = taken.ok().map(|taken| hasher.hash_one(std::mem::discriminant(&taken)));
    scope.plan.borrow_mut().accept_probe(accepted);
    TraceError::Incomplete
}

/// The fields of a struct as a map from names.
struct SampleFields<'a> {
    scope: Scope<'a>,
    names: &'static [&'static str],
    ahead: std::vec::IntoIter<u32>,
    /// The field whose name was supplied and whose value has not been requested yet.
    given: Option<u32>,
    /// True once the visitor has requested a name.
    requested: bool,
}

impl SampleFields<'_> {
    fn record_refusal(&self, error: &TraceError) {
        let group = self.scope.group;
        let mut plan = self.scope.plan.borrow_mut();
        match (error, self.given) {
            (TraceError::DuplicateField(name), Some(field)) => {
                plan.field_given_before(group, field, (self.names[field as usize], name));
            }
            _ if !self.requested => plan.feed_as_seq(group),
            _ => {}
        }
    }
}

impl<'de> MapAccess<'de> for SampleFields<'_> {
    type Error = TraceError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.requested = true;
        let probe = self.scope.plan.borrow().probe_kind();
        if probe == Some(ProbeKind::UnknownField(self.scope.group)) {
            return Err(end_probe(self.scope, seed.deserialize("\0".into_deserializer())));
        }

        let Some(field) = self.ahead.next() else { return Ok(None) };
        self.given = Some(field);
        let name = self.names[field as usize];
        seed.deserialize(IntoDeserializer::<TraceError>::into_deserializer(name)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        let field = self.given.take().ok_or(TraceError::Incomplete)?;
        let result = self.scope.seed(field, seed);
        if result.is_err() && self.scope.explore {
            self.scope.plan.borrow_mut().field_refused(self.scope.group, field);
        }
        result
    }
}

/// A variant of an enum, given by its number.
pub(super) struct SampleVariant<'a> {
    scope: Scope<'a>,
    ty: TypeId,
    index: u32,
}

impl<'a> SampleVariant<'a> {
    pub(super) fn new(scope: Scope<'a>, ty: TypeId, index: u32) -> Self {
        Self { scope: scope.with_group(PositionGroup::Variant(ty, index)), ty, index }
    }

    fn note(&self, requested: RequestedVariant) {
        self.scope.plan.borrow_mut().note_variant(self.ty, self.index, requested);
    }
}

impl<'de> EnumAccess<'de> for SampleVariant<'_> {
    type Error = TraceError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        let probe = self.scope.plan.borrow().probe_kind();
        match probe {
            Some(ProbeKind::VariantAt(ty, index)) if ty == self.ty => {
                return Err(end_probe(self.scope, seed.deserialize(index.into_deserializer())));
            }
            Some(ProbeKind::VariantNamed(ty, name)) if ty == self.ty => {
                return Err(end_probe(self.scope, seed.deserialize(name.into_deserializer())));
            }
            _ => {}
        }

        let index = IntoDeserializer::<TraceError>::into_deserializer(self.index);
        match seed.deserialize(index) {
            Ok(variant) => Ok((variant, self)),
            Err(_) => {
                self.scope.plan.borrow_mut().variant_absent(self.ty, self.index);
                Err(TraceError::Incomplete)
            }
        }
    }
}

impl<'de> VariantAccess<'de> for SampleVariant<'_> {
    type Error = TraceError;

    fn unit_variant(self) -> Result<()> {
        self.note(RequestedVariant::Unit);
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        self.note(RequestedVariant::Newtype);
        self.scope.seed(0, seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        self.note(RequestedVariant::Tuple(len as u32));
        visitor.visit_seq(SampleElements::new(self.scope, len as u32))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.note(RequestedVariant::Struct(fields));
        read_fields(self.scope, fields, visitor)
    }
}
