//! The write of a `Once` as a value.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use crate::{
    collections::types::{command::Command, wire::put_value},
    schema::EncodeError,
};

/// Opcodes: the first byte of a command.
pub(in crate::collections) mod op {
    pub(in crate::collections) const WRITE: u8 = 0;
    /// This and the following opcodes are read-only.
    pub(in crate::collections) const GET: u8 = 1;
    pub(in crate::collections) const IS_SOME: u8 = 2;
    /// Opcode flag that makes a write return the previous value, not just whether it was first.
    pub(in crate::collections) use crate::collections::types::command::RETURN_PREVIOUS;
}

/// A write of a [`Once`](super::Once) as a value. Each variant acts like the method of the same
/// name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OnceCommand<T> {
    /// Sets the value, if there is none yet.
    Write(T),
}

impl<T: Serialize> Command for OnceCommand<T> {
    fn put(&self, out: &mut BytesMut, _: u64) -> Result<(), EncodeError> {
        let Self::Write(value) = self;
        out.put_u8(op::WRITE);
        put_value(out, value)
    }
}
