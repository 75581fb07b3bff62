//! Writing the value.

use super::{Once, OnceCommand};
use crate::collections::{
    store::writing::Writing,
    types::{error::Error, value::Value, version::Version},
};

/// The future of a write resolves when the write is committed and visible on this node. Writes are
/// submitted when the method is called, in call order; dropping the future discards the response
/// and does not cancel the write. The exception is when this node has 65,536 writes or 256 MiB
/// pending: the next write is then submitted once its future is polled and capacity is free.
impl<T: Value> Once<T, true> {
    /// Writes the value. **If it was written before, the call succeeds and changes nothing**: to
    /// claim something, use [`Once::write_first`].
    ///
    /// # Errors
    /// See [`Error`].
    pub fn write(&self, value: T) -> Writing<Version, T> {
        self.try_write(value).map(|(version, _)| version)
    }

    /// Writes the value if none was written before.
    ///
    /// # Errors
    /// [`Error::Mismatch`] if there is a value already; otherwise see [`Error`].
    pub fn write_first(&self, value: T) -> Writing<Version, T> {
        let command = self.port.command(&OnceCommand::Write(&value));
        self.port.write_if(value, command, Error::Mismatch)
    }

    /// Like [`Once::write`], and returns true if this write was the first and so set the value.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn try_write(&self, value: T) -> Writing<(Version, bool), T> {
        let command = self.port.command(&OnceCommand::Write(&value));
        self.port.request(value, command)
    }

    /// Like [`Once::write`], and returns the existing value, which stays, or `None` if this write
    /// was the first.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn write_and_get(&self, value: T) -> Writing<(Version, Option<T>), T> {
        let command = self.port.command_returning_previous(&OnceCommand::Write(&value));
        self.port.request(value, command)
    }
}
