//! Writes of a map as values.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use crate::{
    collections::{
        table::{micros, op},
        types::{
            command::Command,
            wire::{put_number, put_option, put_option_bytes, put_value},
        },
    },
    schema::EncodeError,
};

/// A write of a [`Map`](super::Map) as a value. Each variant acts like the method of the same name.
///
/// ```no_run
/// use mosaik::collections::MapCommand;
///
/// # async fn example(scores: mosaik::collections::Map<String, u64>) -> anyhow::Result<()> {
/// // Both take effect together.
/// let rename = vec![MapCommand::Remove("bob".into()), MapCommand::Insert("robert".into(), 80)];
/// scores.execute_many(rename).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MapCommand<K, V> {
    /// Sets the value of a key.
    Insert(K, V),
    /// Sets the value of a key, with a time to live.
    InsertFor(K, V, Duration),
    /// Sets the value of a key for as long as the executing node has the collection open.
    InsertWhileMember(K, V),
    /// Sets a key to the second value if it has the first. `None` means the key is absent.
    CompareExchange(K, Option<V>, Option<V>),
    /// Removes a key.
    Remove(K),
    /// Removes all keys.
    Clear,
}

pub(super) fn put_entry<K: Serialize, V: Serialize>(
    out: &mut BytesMut,
    key: &K,
    value: &V,
) -> Result<(), EncodeError> {
    put_value(out, key)?;
    put_value(out, value)
}

/// Encodes [`MapCommand::CompareExchange`] with the stored encoding of the expected value.
pub(super) fn put_exchange<K: Serialize, V: Serialize>(
    out: &mut BytesMut,
    key: &K,
    expected: Option<&[u8]>,
    new: Option<&V>,
) -> Result<(), EncodeError> {
    out.put_u8(op::COMPARE_EXCHANGE);
    put_value(out, key)?;
    put_option_bytes(out, expected);
    put_option(out, new)
}

impl<K: Serialize, V: Serialize> Command for MapCommand<K, V> {
    fn put(&self, out: &mut BytesMut, life: u64) -> Result<(), EncodeError> {
        match self {
            Self::Insert(key, value) => {
                out.put_u8(op::INSERT);
                put_entry(out, key, value)?;
            }
            Self::InsertFor(key, value, ttl) => {
                out.put_u8(op::INSERT_FOR);
                put_entry(out, key, value)?;
                put_number(out, micros(*ttl));
            }
            Self::InsertWhileMember(key, value) => {
                out.put_u8(op::INSERT_WHILE_MEMBER);
                put_entry(out, key, value)?;
                put_number(out, life);
            }
            Self::CompareExchange(key, expected, new) => {
                out.put_u8(op::COMPARE_EXCHANGE);
                put_value(out, key)?;
                put_option(out, expected.as_ref())?;
                put_option(out, new.as_ref())?;
            }
            Self::Remove(key) => {
                out.put_u8(op::REMOVE);
                put_value(out, key)?;
            }
            Self::Clear => out.put_u8(op::CLEAR),
        }
        Ok(())
    }
}
