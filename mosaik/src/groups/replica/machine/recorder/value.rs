//! Recorded states and responses, and the field in which two of them differ.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;

use crate::{
    groups::replica::machine::{FrozenMachine, StateMachine, digest_state},
    id::Digest,
    schema::{self, DynamicValue, Schema, checked_schema_of, sealed},
    system::panics::guarded,
};

/// A state or a response. The digest decides equality; the rest describes a difference.
pub(in crate::groups::replica::machine) struct RecordedValue {
    digest: Option<Digest>,
    encoded: Bytes,
    schema: Option<Arc<Schema>>,
}

impl RecordedValue {
    pub(in crate::groups::replica::machine) fn of_state<M: StateMachine>(
        state: &dyn FrozenMachine,
    ) -> Self {
        let schema = M::__state_schema();
        let encoded = schema.as_ref().and_then(|_| state.encode().ok()).unwrap_or_default();
        Self { digest: state.digest().ok(), encoded, schema }
    }

    pub(in crate::groups::replica::machine) fn of_response<M: StateMachine>(
        encoded: &[u8],
    ) -> Self {
        let digest = || digest_state(&schema::decode::<M::Response>(encoded).ok()?).ok();
        Self {
            digest: guarded(|| sealed::locally(digest)).ok().flatten(),
            encoded: Bytes::copy_from_slice(encoded),
            schema: Some(checked_schema_of::<M::Response>()),
        }
    }

    pub(super) fn size(&self) -> usize {
        size_of::<Self>() + self.encoded.len()
    }

    /// Describes the first difference. The contents of a trust zone are not shown.
    pub(super) fn difference(&self, other: &Self, name: &str, is_sealed: bool) -> Option<String> {
        if self.digest == other.digest {
            return None;
        }

        let field = match (self.decode(), other.decode()) {
            (Some(one), Some(other)) if !is_sealed => {
                first_difference(name, Some(&one), Some(&other))
            }
            _ => None,
        };
        Some(field.unwrap_or_else(|| format!("the digests of the {name} differ")))
    }

    fn decode(&self) -> Option<DynamicValue> {
        let schema = self.schema.as_ref()?;
        schema.decode(&schema.layout()?.sorted(&self.encoded).ok()?).ok()
    }
}

fn first_difference(
    path: &str,
    one: Option<&DynamicValue>,
    other: Option<&DynamicValue>,
) -> Option<String> {
    match (one, other) {
        _ if one == other => None,
        (Some(DynamicValue::Object(one)), Some(DynamicValue::Object(other))) => {
            let [ones, others]: [HashMap<_, _>; 2] = [one, other]
                .map(|fields| fields.iter().map(|(name, value)| (name, value)).collect());
            one.iter().chain(other).find_map(|(name, _)| {
                let path = format!("{path}.{name}");
                first_difference(&path, ones.get(name).copied(), others.get(name).copied())
            })
        }
        (Some(DynamicValue::List(one)), Some(DynamicValue::List(other))) => {
            let longest = one.len().max(other.len());
            (0..longest).find_map(|at| {
                first_difference(&format!("{path}[{at}]"), one.get(at), other.get(at))
            })
        }
        _ => {
            let [one, other] =
                [one, other].map(|side| side.map_or("absent".into(), |value| value.to_string()));
            Some(format!("`{path}` is {one:.200} on one, and {other:.200} on the other"))
        }
    }
}
