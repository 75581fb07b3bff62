//! Writes of a vector as values.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use super::step::op;
use crate::{
    collections::types::{
        command::Command,
        wire::{put_number, put_value},
    },
    schema::EncodeError,
};

/// A write of a [`Vec`](super::Vec) as a value. Each variant acts like the method of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum VecCommand<T> {
    /// Appends an element.
    PushBack(T),
    /// Puts an element before all others.
    PushFront(T),
    /// Puts an element at an index, if it is not beyond the end.
    Insert(u64, T),
    /// Removes the element at an index, if there is one.
    Remove(u64),
    /// Swaps two elements, if both exist.
    Swap(u64, u64),
    /// Removes all elements from this index on.
    Truncate(u64),
    /// Removes the last element.
    PopBack,
    /// Removes the first element.
    PopFront,
    /// Removes all elements.
    Clear,
}

impl<T: Serialize> Command for VecCommand<T> {
    fn put(&self, out: &mut BytesMut, _: u64) -> Result<(), EncodeError> {
        match self {
            Self::PushBack(value) => {
                out.put_u8(op::PUSH_BACK);
                put_value(out, value)?;
            }
            Self::PushFront(value) => {
                out.put_u8(op::PUSH_FRONT);
                put_value(out, value)?;
            }
            Self::Insert(index, value) => {
                out.put_u8(op::INSERT);
                put_number(out, *index);
                put_value(out, value)?;
            }
            Self::Remove(index) => {
                out.put_u8(op::REMOVE);
                put_number(out, *index);
            }
            Self::Swap(one, other) => {
                out.put_u8(op::SWAP);
                put_number(out, *one);
                put_number(out, *other);
            }
            Self::Truncate(len) => {
                out.put_u8(op::TRUNCATE);
                put_number(out, *len);
            }
            Self::PopBack => out.put_u8(op::POP_BACK),
            Self::PopFront => out.put_u8(op::POP_FRONT),
            Self::Clear => out.put_u8(op::CLEAR),
        }
        Ok(())
    }
}
