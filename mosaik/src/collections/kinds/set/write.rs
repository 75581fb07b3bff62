//! The write methods of a set.

use std::time::Duration;

use super::{Set, SetCommand, command::put_entry};
use crate::collections::{
    handles::{
        extend::{Extending, extend},
        renew::renew,
    },
    store::writing::Writing,
    table::op,
    types::{error::Error, value::Key, version::Version, wire::put_value},
};

/// The future of a write resolves when the write is committed and visible on this node. Writes are
/// submitted when the method is called, in call order; dropping the future discards the response
/// and does not cancel the write. The exception is when this node has 65,536 writes or 256 MiB
/// pending: the next write is then submitted once its future is polled and capacity is free.
impl<T: Key> Set<T, true> {
    /// Adds a value. This counts as a write even if the value is already present.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn insert(&self, value: T) -> Writing<Version, T> {
        let command = self.port.command(&SetCommand::Insert(&value));
        self.port.write(value, command)
    }

    /// Adds a value and returns true if it is new. Of several concurrent callers, only one gets
    /// true.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn try_insert(&self, value: T) -> Writing<(Version, bool), T> {
        let command = self.port.command_returning_previous(&SetCommand::Insert(&value));
        self.port
            .request::<_, Option<()>>(value, command)
            .map(|(version, before)| (version, before.is_none()))
    }

    /// Adds a value that expires after `ttl`, by the group's time. The leader removes it shortly
    /// after the deadline.
    /// [`Set::renew`] extends the time, and inserting the value again cancels the expiry.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn insert_for(&self, value: T, ttl: Duration) -> Writing<Version, T> {
        let command = self.port.command(&SetCommand::InsertFor(&value, ttl));
        self.port.write(value, command)
    }

    /// Sets a value to expire `ttl` from now, replacing any earlier expiry. Returns whether the
    /// value is present; if not, nothing changes.
    ///
    /// # Errors
    /// [`Error::Conflict`] if other writes removed or inserted the value during each of 8 attempts;
    /// otherwise see [`Error`].
    pub fn renew(
        &self,
        value: &T,
        ttl: Duration,
    ) -> impl Future<Output = Result<(Version, bool), Error<T>>> + Send + Sync + 'static + use<T>
    {
        renew(&self.port, value.clone(), ttl, super::SetState::value_of)
    }

    /// Adds a value that lasts as long as this node has the collection open, for presence and
    /// leases. The leader removes it when this node has left the network, has restarted, or has
    /// been silent for 10 s (configurable with
    /// [`with_member_timeout`](crate::collections::CollectionConfig::with_member_timeout)).
    /// Inserting the value again cancels the expiry.
    ///
    /// A node that returns from such a silence inserts it again if it is absent, and emits
    /// [`MemberEntriesExpired`](crate::collections::CollectionEvent::MemberEntriesExpired).
    ///
    /// The edge cases are those of [a map](crate::collections::Map::insert_while_member).
    ///
    /// # Errors
    /// See [`Error`].
    pub fn insert_while_member(&self, value: T) -> Writing<Version, T> {
        let command = self.port.command(&SetCommand::InsertWhileMember(&value));
        self.port.write(value, command)
    }

    /// Adds values. Empty input returns the current version and creates no log entry.
    ///
    /// Up to 4 MiB form one atomic write. Larger input is split into consecutive writes, and the
    /// version of the last is returned.
    ///
    /// # Errors
    /// See [`Error`]; the values that were not written are returned in the error.
    pub fn extend<I>(&self, values: I) -> Extending<T>
    where
        I: IntoIterator<Item = T>,
    {
        extend(&self.port, op::EXTEND, values, put_entry)
    }

    /// Removes a value, if it is there.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove(&self, value: &T) -> Writing<Version, T> {
        let command = self.port.command(&SetCommand::Remove(value));
        self.port.write(value.clone(), command)
    }

    /// Removes a value and returns true if it was present.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn try_remove(&self, value: &T) -> Writing<(Version, bool), T> {
        let command = self.port.command_returning_previous(&SetCommand::Remove(value));
        self.port
            .request::<_, Option<()>>(value.clone(), command)
            .map(|(version, before)| (version, before.is_some()))
    }

    /// Removes the given values, ignoring absent ones. Otherwise as [`Set::extend`].
    ///
    /// # Errors
    /// See [`Error`]; the values that were not removed are returned in the error.
    pub fn remove_many<I>(&self, values: I) -> Extending<T>
    where
        I: IntoIterator<Item = T>,
    {
        extend(&self.port, op::REMOVE_MANY, values, put_value)
    }

    /// Removes all values.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn clear(&self) -> Writing<Version, ()> {
        let command = self.port.command(&SetCommand::<T>::Clear);
        self.port.write((), command)
    }
}
