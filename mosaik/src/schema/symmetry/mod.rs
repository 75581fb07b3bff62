//! Detects types whose values do not round-trip: they decode differently than they were encoded.
//!
//! Values travel without names: variants by number, fields by position. serde numbers variants with
//! `#[serde(skip)]` when it writes and not when it reads, leaves out fields on one side only, and
//! lets `with`, `into` and `from` name two encodings that have nothing in common. A self-describing
//! format says so when it reads; this one gives another value, or an error far from the cause.
//!
//! The tracer builds sample values of the type. [`ShapeChecker`] serializes each and compares it
//! with the schema, which describes what the type reads. A mismatch alone is not a fault, since
//! many encodings give the same bytes. The type is refused only if the value also fails to
//! round-trip.
//!
//! A type may refuse all of the tracer's samples, as an id with a checksum does. Values that
//! contain it are then checked when they are sent ([`sent`]). So are those with JSON, which no sample covers.
//! That roughly doubles the time to encode them.

mod checker;
mod differences;
mod expected;
mod self_describing;
mod sent;

#[cfg(test)]
mod tests;

use std::{
    any::TypeId,
    collections::{BTreeSet, HashMap},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, LazyLock},
};

use super::{
    DecodeError, Schema,
    dynamic::add_variant_names,
    reflect,
    shape::Parts,
    type_code::{ErasedValue, TypeCode, written},
};
pub(super) use checker::ShapeChecker;
use differences::AsymmetryKind;
use sent::SendTimeCheck;

use crate::util::sync::RwLock;
pub(crate) use self_describing::UnreadablePart;
pub use sent::{Sent, encode_sent, encode_sent_into};
pub(crate) use sent::{check_sent, cuts_json};

/// The number of leading bytes of a value that are mutated to test that its parts round-trip.
const MAX_VARIED: usize = 64;

static CHECKED: LazyLock<RwLock<HashMap<TypeId, CheckedType>>> = LazyLock::new(RwLock::default);

/// The cached result of checking a type.
#[derive(Clone)]
struct CheckedType {
    schema: Arc<Schema>,
    /// Set unless the samples show that all values round-trip.
    unseen: Option<Arc<SendTimeCheck>>,
    has_json: bool,
}

/// As [`schema_of`](super::schema_of), and records in the schema if `Serialize` and `Deserialize` disagree.
///
/// It also runs the type's `Serialize` on the sample values, once per process.
pub fn checked_schema_of<T: Sent>() -> Arc<Schema> {
    checked(TypeCode::of::<T>()).schema
}

fn checked(code: TypeCode) -> CheckedType {
    let id = code.id;
    if let Some(checked) = CHECKED.read().get(&id) {
        return checked.clone();
    }

    let schema = reflect::schema_of_code(code);
    let read = match schema.is_complete() {
        true => schema.clone(),
        false => Arc::new(reflect::schema_by_all_samples(code)),
    };

    let failure = fault_of(code, read.parts()).err();
    let part = self_describing::find(read.parts(), || has_self_describing_sample(code));
    let has_json = read.parts().types.iter().any(|ty| ty.content.is_json());
    if has_json || failure.is_some() || part.is_some() {
        sent::enable_checks();
    }
    let unseen = (failure.is_some() || part.is_some()).then(|| SendTimeCheck::new(code, read));
    let fault = match failure {
        Some(SymmetryFailure::Fault(text)) => Some(UnreadablePart { text, variants: 0 }),
        _ => None,
    };
    let part = part.into_iter().chain(fault).min_by_key(|part| part.variants);

    let schema = if schema.has_numbered_variants() {
        Arc::new(with_variant_names(code, &schema))
    } else {
        schema
    };
    let schema = Arc::new(schema.with_layout(code).with_unreadable(part));

    let new = CheckedType { schema, unseen, has_json };
    let mut known = CHECKED.write();
    known.entry(id).or_insert(new).clone()
}

fn has_self_describing_sample(code: TypeCode) -> bool {
    let mut has_failed = false;
    reflect::each_value(code, &mut |value| {
        has_failed = written(value).is_some_and(|bytes| {
            matches!(code.decode(&bytes), Err((DecodeError::SelfDescribing, _)))
        });
        !has_failed
    });
    has_failed
}

/// Learns the names of variants with aliases, which serde reveals only when it writes them.
fn with_variant_names(code: TypeCode, schema: &Schema) -> Schema {
    let mut parts = schema.parts().clone();
    let mut names = BTreeSet::new();
    reflect::each_value(code, &mut |value| {
        names.extend(ShapeChecker::report(value, &parts).unwrap_or_default().numbered_variants);
        true
    });
    add_variant_names(&mut parts, &names);
    Schema::new(parts)
}

/// The reason that a type is not known to round-trip.
enum SymmetryFailure {
    /// A value failed to round-trip. The text is for the type's author.
    Fault(String),
    /// The samples did not cover the whole type.
    Unseen,
}

fn fault_of(code: TypeCode, parts: &Parts) -> Result<(), SymmetryFailure> {
    let mut found = None;
    let is_all = reflect::each_value(code, &mut |value| {
        // This runs the type's own code, which may panic on sample values.
        let examine = AssertUnwindSafe(|| examine(code, value, parts));
        found = catch_unwind(examine).unwrap_or_default();
        found.is_none()
    });
    match found {
        Some(fault) => Err(SymmetryFailure::Fault(fault)),
        None if !is_all => Err(SymmetryFailure::Unseen),
        None => Ok(()),
    }
}

fn examine(code: TypeCode, value: &dyn ErasedValue, parts: &Parts) -> Option<String> {
    let (kind, difference) = ShapeChecker::examine(value, parts)?;
    let is_fault = match kind {
        // That may be in a variant which the program never writes.
        AsymmetryKind::SelfDescribing => false,
        _ => !round_trips(code, value),
    };
    is_fault.then_some(difference)
}

/// Returns true if the value and its mutations round-trip. A value that cannot be encoded passes,
/// because it is never sent.
fn round_trips(code: TypeCode, value: &dyn ErasedValue) -> bool {
    let Some(bytes) = written(value) else { return true };
    if written(value).as_ref() != Some(&bytes) {
        // The encoding changes between calls, so nothing can be compared.
        return true;
    }

    let varied = (0..bytes.len().min(MAX_VARIED)).map(|at| {
        let mut varied = bytes.to_vec();
        varied[at] ^= 1;
        varied
    });
    let is_stable = |bytes: &[u8]| code.rewrite(bytes).is_some_and(|again| again == bytes);
    is_stable(&bytes)
        && varied.into_iter().all(|bytes| {
            code.rewrite(&bytes).is_none_or(|again| again == bytes || is_stable(&again))
        })
}
