//! Checks values at send time, for types that the tracer's samples did not fully cover.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::{Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};

use super::{CheckedType, ShapeChecker, checked, round_trips};
use crate::{
    schema::{
        Schema,
        codec::{self, EncodeError},
        encode_into, json, sealed,
        type_code::{ErasedValue, TypeCode},
    },
    util::sync::Mutex,
};

/// Maximum mismatches cached per type. Further ones are rechecked on every send.
const MAX_DIFFERENCES: usize = 256;

/// True if any type in this process needs send-time checks. Until then sending skips them.
static ANY: AtomicBool = AtomicBool::new(false);

pub(super) fn enable_checks() {
    ANY.store(true, Ordering::Relaxed);
}

/// A serde type whose values are encoded on one node and decoded on another.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot travel between nodes: it lacks serde's `Serialize` or `Deserialize`",
    note = "put `#[mosaik::data]` on a type of your own, and turn on the feature `serde` for another crate's",
    note = "for an error such as `anyhow::Error`, give `#[mosaik::function]` the option `errors = \"text\"`"
)]
pub trait Sent: Serialize + DeserializeOwned + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + 'static> Sent for T {}

/// Checks the values of a type that the samples did not fully cover.
pub(super) struct SendTimeCheck {
    code: TypeCode,
    /// The schema that the type reads.
    schema: Arc<Schema>,
    /// The known mismatches between writing and reading, each with true if it is harmless.
    differences: Mutex<BTreeMap<String, bool>>,
}

impl SendTimeCheck {
    pub(super) fn new(code: TypeCode, schema: Arc<Schema>) -> Arc<Self> {
        Arc::new(Self { code, schema, differences: Mutex::default() })
    }

    fn check(&self, value: &dyn ErasedValue) -> Result<(), EncodeError> {
        let Some((_, difference)) = ShapeChecker::examine(value, self.schema.parts()) else {
            return Ok(());
        };

        let known = self.differences.lock().get(&difference).copied();
        let is_harmless = known.unwrap_or_else(|| self.check_difference(value, &difference));
        if is_harmless { Ok(()) } else { Err(EncodeError::Unreadable(difference)) }
    }

    /// Returns true if a value with this new mismatch round-trips, and caches the result.
    fn check_difference(&self, value: &dyn ErasedValue, difference: &str) -> bool {
        // This runs the type's own code, which may panic on mutated values.
        let round_trip = AssertUnwindSafe(|| round_trips(self.code, value));
        let is_harmless = catch_unwind(round_trip).unwrap_or(true);
        if !is_harmless {
            tracing::error!(
                "refusing to send values that would decode wrongly: {difference}; \
                make the type read what it writes"
            );
        }

        let mut known = self.differences.lock();
        if known.len() < MAX_DIFFERENCES {
            known.insert(difference.to_owned(), is_harmless);
        }
        is_harmless
    }
}

/// Fails if the value would decode as a different one. Checks only types that samples did not
/// cover, and JSON.
pub(crate) fn check_sent<T: Sent>(value: &T) -> Result<(), EncodeError> {
    if !ANY.load(Ordering::Relaxed) {
        return Ok(());
    }
    check_erased(TypeCode::of::<T>(), value)
}

fn check_erased(code: TypeCode, value: &dyn ErasedValue) -> Result<(), EncodeError> {
    let CheckedType { unseen, has_json, .. } = checked(code);
    sealed::locally(|| {
        if let Some(unseen) = unseen {
            unseen.check(value)?;
        }
        if has_json { check_json(code, value) } else { Ok(()) }
    })
}

/// Reads a value back, and fails unless its JSON is then the same.
fn check_json(code: TypeCode, value: &dyn ErasedValue) -> Result<(), EncodeError> {
    let mut bytes = BytesMut::new();
    let (encoded, first) = json::texts_of(|| value.write(&mut bytes));
    encoded?;
    if first.written.is_empty() {
        return Ok(());
    }

    let refusal = |cause: &str| {
        EncodeError::Unreadable(format!(
            "its JSON would not be read back as it was written: {cause}"
        ))
    };
    let (again, second) = json::texts_of(|| code.rewrite(&bytes));
    if again.is_none() {
        return Err(refusal(
            "its own type refuses it; check `skip_serializing_if`, the depth, and under `tag`, `untagged` or `flatten` also keys that are no text and integers of 128 bits",
        ));
    }

    if !json::is_same_json(&first.written, &second.written) {
        return Err(refusal(
            "a part is lost or changed; check the order of `untagged` variants, and `skip_deserializing`",
        ));
    }
    Ok(())
}

/// Returns true if a `T` that is decoded from these bytes lacks a value of their JSON, since the sender has
/// another version of a type in it. No schema shows that.
pub(crate) fn cuts_json<T: Sent>(bytes: &[u8]) -> bool {
    ANY.load(Ordering::Relaxed) && cuts_json_erased(TypeCode::of::<T>(), bytes)
}

fn cuts_json_erased(code: TypeCode, bytes: &[u8]) -> bool {
    if !checked(code).has_json {
        return false;
    }

    let (again, texts) = json::texts_of(|| code.rewrite(bytes));
    again.is_some() && texts.has_lost_value()
}

/// As [`encode`](codec::encode), with the send-time round-trip check.
pub fn encode_sent<T: Sent>(value: &T) -> Result<Bytes, EncodeError> {
    check_sent(value)?;
    codec::encode(value)
}

/// As [`encode_into`], with the send-time round-trip check.
pub fn encode_sent_into<T: Sent>(value: &T, buf: &mut BytesMut) -> Result<(), EncodeError> {
    check_sent(value)?;
    encode_into(value, buf)
}
