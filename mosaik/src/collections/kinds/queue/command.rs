//! Writes of a priority queue as values.

use std::ops::Bound;

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use super::{range::put_range, step::op};
use crate::{
    collections::types::{
        command::Command,
        wire::{put_option, put_value},
    },
    schema::EncodeError,
};

/// A write of a [`PriorityQueue`](super::PriorityQueue) as a value. Each variant acts like the
/// method of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum QueueCommand<P, K, V> {
    /// Sets the priority and value of a key.
    Insert(P, K, V),
    /// Changes the priority of a key, if it is present.
    UpdatePriority(K, P),
    /// Changes the value of a key, if it is present.
    UpdateValue(K, V),
    /// Sets a key to the second value if it has the first. `None` removes the key.
    CompareExchangeValue(K, V, Option<V>),
    /// Removes a key.
    Remove(K),
    /// Removes all keys whose priorities are between these.
    RemoveRange(Bound<P>, Bound<P>),
    /// Removes the first entry of those with the lowest priority.
    PopMin,
    /// Removes the first entry of those with the highest priority.
    PopMax,
    /// Removes all keys.
    Clear,
}

pub(super) fn put_entry<P: Serialize, K: Serialize, V: Serialize>(
    out: &mut BytesMut,
    priority: &P,
    key: &K,
    value: &V,
) -> Result<(), EncodeError> {
    put_value(out, priority)?;
    put_value(out, key)?;
    put_value(out, value)
}

impl<P: Serialize, K: Serialize, V: Serialize> Command for QueueCommand<P, K, V> {
    fn put(&self, out: &mut BytesMut, _: u64) -> Result<(), EncodeError> {
        match self {
            Self::Insert(priority, key, value) => {
                out.put_u8(op::INSERT);
                put_entry(out, priority, key, value)?;
            }
            Self::UpdatePriority(key, priority) => {
                out.put_u8(op::UPDATE_PRIORITY);
                put_value(out, key)?;
                put_value(out, priority)?;
            }
            Self::UpdateValue(key, value) => {
                out.put_u8(op::UPDATE_VALUE);
                put_value(out, key)?;
                put_value(out, value)?;
            }
            Self::CompareExchangeValue(key, expected, new) => {
                out.put_u8(op::COMPARE_EXCHANGE);
                put_value(out, key)?;
                put_value(out, expected)?;
                put_option(out, new.as_ref())?;
            }
            Self::Remove(key) => {
                out.put_u8(op::REMOVE);
                put_value(out, key)?;
            }
            Self::RemoveRange(start, end) => {
                out.put_u8(op::REMOVE_RANGE);
                put_range::<P>(out, &(start.as_ref(), end.as_ref()))?;
            }
            Self::PopMin => out.put_u8(op::POP_MIN),
            Self::PopMax => out.put_u8(op::POP_MAX),
            Self::Clear => out.put_u8(op::CLEAR),
        }
        Ok(())
    }
}
