//! Derives a type's schema by tracing its serde `Deserialize`.
//!
//! `T::deserialize` runs against a deserializer that supplies a sample for every request and
//! records the requested shape. One run sees only one variant of an enum, and nothing after a
//! refused value, so there are several *passes*. A [`Plan`] accumulates the shapes and the refused
//! samples until a pass learns nothing new. Types, including nested and foreign ones, need only
//! `Deserialize`, and serde's attributes are respected by construction.
//!
//! - Types are identified by [`std::any::type_name`], which distinguishes generic types where
//!   serde's names do not. That name is used only within a trace.
//! - In each pass a type is *explored* at its first occurrence. Elsewhere, in particular within
//!   itself, it gets the smallest value that is known to work: `None`, an empty list, or the enum's
//!   first variant that could be built.
//! - Structs are fed as maps, field by field, so that a field whose value is refused can be left
//!   out and does not hide those after it.

mod access;
mod build;
mod json_sample;
mod layout;
mod plan;
mod samples;
mod stop;
mod tracer;

#[cfg(test)]
mod tests;

use std::{
    any::{TypeId, type_name},
    cell::RefCell,
    collections::HashMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, LazyLock},
};

use bytes::Bytes;
use serde::{Deserializer, de::DeserializeOwned};

use super::{
    Schema,
    type_code::{ErasedValue, TypeCode, written},
};
use crate::{schema::sealed, util::sync::RwLock};
pub(super) use json_sample::json_sample;
pub(super) use layout::trace_layout;
use plan::Plan;
pub(super) use stop::TraceError;
pub(super) use tracer::Tracer;

/// Builds one value of a type from samples.
type BuildSample<'a> = &'a mut dyn FnMut(Tracer<'_>) -> Result<(), TraceError>;

static TRACED: LazyLock<RwLock<HashMap<TypeId, Arc<Schema>>>> = LazyLock::new(RwLock::default);

/// Returns the wire schema of `T`. It is traced once per process and then cached.
///
/// The first call for a type takes some microseconds, or a millisecond for large types. It runs the
/// type's `Deserialize` on sample values. A panic there is caught (the panic hook still reports it)
/// and treated as a refusal.
pub fn schema_of<T: DeserializeOwned + 'static>() -> Arc<Schema> {
    cached(TypeId::of::<T>(), &mut |tracer| T::deserialize(tracer.building::<T>()).map(drop))
}

pub(super) fn schema_of_code(code: TypeCode) -> Arc<Schema> {
    cached(code.id, &mut |tracer| (code.sample)(tracer, &mut |_| {}))
}

fn cached(id: TypeId, build: BuildSample<'_>) -> Arc<Schema> {
    if let Some(schema) = TRACED.read().get(&id) {
        return Arc::clone(schema);
    }

    // Traced without the lock, since this runs user code. Two threads may trace at once; they get
    // the same result.
    let schema = Arc::new(learn(Plan::default(), build));
    let mut traced = TRACED.write();
    Arc::clone(traced.entry(id).or_insert(schema))
}

/// Returns true if this deserializer supplies samples, and no real value.
pub(super) fn is_tracer<'de, D: Deserializer<'de>>() -> bool {
    type_name::<D::Error>() == type_name::<TraceError>()
}

/// As [`schema_of`], with the extended samples, which may reveal parts hidden by a refusal. The
/// fingerprint is not the one that peers compute.
pub(super) fn schema_by_all_samples(code: TypeCode) -> Schema {
    learn(Plan::with_all_samples(), &mut |tracer| (code.sample)(tracer, &mut |_| {}))
}

/// Returns the names of the Rust types that serde shows inside a type.
pub(super) fn rust_names(code: TypeCode) -> Vec<&'static str> {
    let plan = RefCell::new(Plan::with_all_samples());
    plan.borrow_mut().rust_names = Some(Vec::new());
    while plan.borrow_mut().begin_pass() {
        pass(&plan, &mut |tracer| (code.sample)(tracer, &mut |_| {}));
    }
    plan.into_inner().rust_names.unwrap_or_default()
}

fn learn(plan: Plan, build: BuildSample<'_>) -> Schema {
    let plan = RefCell::new(plan);
    while plan.borrow_mut().begin_pass() {
        pass(&plan, build);
    }
    build::schema(&plan.into_inner())
}

/// Builds values of a type that together have every variant that can be built, every option and list
/// of a type once with content and once without, and every `bool` once `true`, until `see` returns
/// `false`.
///
/// Returns true if the values covered the whole type: no part of it refused all samples.
pub(super) fn each_value(code: TypeCode, see: &mut dyn FnMut(&dyn ErasedValue) -> bool) -> bool {
    let plan = RefCell::new(Plan::with_all_samples());
    let mut goes_on = true;
    let mut any = false;
    while goes_on && plan.borrow_mut().begin_value() {
        pass(&plan, &mut |tracer| {
            (code.sample)(tracer, &mut |value| {
                any = true;
                goes_on = see(value);
            })
        });
    }
    any && goes_on && plan.into_inner().has_built_all()
}

/// Runs one pass over a type, and returns the encoding of the value that it has built.
fn encoding_pass(code: TypeCode, plan: &RefCell<Plan>) -> Option<Bytes> {
    let mut encoded = None;
    pass(plan, &mut |tracer| (code.sample)(tracer, &mut |value| encoded = written(value)));
    encoded.map(Bytes::from)
}

fn pass(plan: &RefCell<Plan>, build: BuildSample<'_>) {
    let pass = AssertUnwindSafe(|| build(Tracer::at_root(plan)));
    match catch_unwind(|| sealed::locally(pass)) {
        Ok(Err(TraceError::Refused)) => plan.borrow_mut().blame_value_since(0),
        Ok(_) => {}
        Err(_panic) => plan.borrow_mut().panicked(),
    }
}
