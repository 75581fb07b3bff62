//! Writes of a set as values.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use crate::{
    collections::{
        table::{micros, op},
        types::{
            command::Command,
            wire::{put_number, put_value},
        },
    },
    schema::EncodeError,
};

/// A write of a [`Set`](super::Set) as a value. Each variant acts like the method of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SetCommand<T> {
    /// Adds a value.
    Insert(T),
    /// Adds a value with a time to live.
    InsertFor(T, Duration),
    /// Adds a value for as long as the executing node has the collection open.
    InsertWhileMember(T),
    /// Removes a value.
    Remove(T),
    /// Removes all values.
    Clear,
}

/// Appends a set element as a table entry whose value is `()`.
pub(super) fn put_entry<T: Serialize>(out: &mut BytesMut, value: &T) -> Result<(), EncodeError> {
    put_value(out, value)?;
    put_value(out, &())
}

impl<T: Serialize> Command for SetCommand<T> {
    fn put(&self, out: &mut BytesMut, life: u64) -> Result<(), EncodeError> {
        match self {
            Self::Insert(value) => {
                out.put_u8(op::INSERT);
                put_entry(out, value)?;
            }
            Self::InsertFor(value, ttl) => {
                out.put_u8(op::INSERT_FOR);
                put_entry(out, value)?;
                put_number(out, micros(*ttl));
            }
            Self::InsertWhileMember(value) => {
                out.put_u8(op::INSERT_WHILE_MEMBER);
                put_entry(out, value)?;
                put_number(out, life);
            }
            Self::Remove(value) => {
                out.put_u8(op::REMOVE);
                put_value(out, value)?;
            }
            Self::Clear => out.put_u8(op::CLEAR),
        }
        Ok(())
    }
}
