//! The write of a `Once` as a value.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use super::state::op;
use crate::{
    collections::{command::Command, wire::put_value},
    schema::EncodeError,
};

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
