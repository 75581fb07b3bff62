//! Writes of a work queue as values.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use super::{options::JobOptions, step::op};
use crate::{
    collections::types::{
        command::Command,
        wire::{put_number, put_value},
    },
    schema::EncodeError,
};

/// A write of a [`WorkQueue`](super::WorkQueue) as a value. Each variant acts like the method of
/// the same name. There is none for `take`, since only workers take jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WorkCommand<T> {
    /// Adds a job.
    Push(T, JobOptions),
    /// Requeues a dead job.
    PushAgain(u64),
    /// Removes a job.
    Remove(u64),
    /// Removes all jobs.
    Clear,
}

impl<T: Serialize> Command for WorkCommand<T> {
    fn put(&self, out: &mut BytesMut, _: u64) -> Result<(), EncodeError> {
        match self {
            Self::Push(value, options) => {
                out.put_u8(op::PUSH);
                options.put(out);
                put_value(out, value)?;
            }
            Self::PushAgain(id) => {
                out.put_u8(op::PUSH_AGAIN);
                put_number(out, *id);
            }
            Self::Remove(id) => {
                out.put_u8(op::REMOVE);
                put_number(out, *id);
            }
            Self::Clear => out.put_u8(op::CLEAR),
        }
        Ok(())
    }
}
