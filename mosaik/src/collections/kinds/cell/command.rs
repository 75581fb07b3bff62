//! Writes of a cell as values.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use crate::{
    collections::types::{
        command::Command,
        wire::{put_option, put_option_bytes, put_value},
    },
    schema::EncodeError,
};

/// Opcodes: the first byte of a command.
pub(in crate::collections) mod op {
    pub(in crate::collections) const WRITE: u8 = 0;
    pub(in crate::collections) const CLEAR: u8 = 1;
    pub(in crate::collections) const COMPARE_EXCHANGE: u8 = 2;
    /// This and the following opcodes are read-only.
    pub(in crate::collections) const GET: u8 = 3;
    pub(in crate::collections) const IS_SOME: u8 = 4;
    /// Opcode flag that requests the previous value in the response.
    pub(in crate::collections) use crate::collections::types::command::RETURN_PREVIOUS;
}

/// A write of a [`Cell`](super::Cell) as a value. Each variant acts like the method of the same
/// name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CellCommand<T> {
    /// Replaces the value.
    Write(T),
    /// Sets the cell to the second value if it holds the first. `None` means an empty cell.
    CompareExchange(Option<T>, Option<T>),
    /// Removes the value.
    Clear,
}

/// Encodes [`CellCommand::CompareExchange`] with the stored encoding of the expected value.
pub(super) fn put_exchange<T: Serialize>(
    out: &mut BytesMut,
    expected: Option<&[u8]>,
    new: Option<&T>,
) -> Result<(), EncodeError> {
    out.put_u8(op::COMPARE_EXCHANGE);
    put_option_bytes(out, expected);
    put_option(out, new)
}

impl<T: Serialize> Command for CellCommand<T> {
    fn put(&self, out: &mut BytesMut, _: u64) -> Result<(), EncodeError> {
        match self {
            Self::Write(value) => {
                out.put_u8(op::WRITE);
                put_value(out, value)?;
            }
            Self::CompareExchange(current, new) => {
                out.put_u8(op::COMPARE_EXCHANGE);
                put_option(out, current.as_ref())?;
                put_option(out, new.as_ref())?;
            }
            Self::Clear => out.put_u8(op::CLEAR),
        }
        Ok(())
    }
}
