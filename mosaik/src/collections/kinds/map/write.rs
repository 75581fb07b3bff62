//! The write methods of a map.

use std::time::Duration;

use super::{Map, MapCommand, MapEntry, command::put_entry};
use crate::collections::{
    handles::{
        extend::{Extending, extend},
        renew::renew,
    },
    store::writing::Writing,
    table::op,
    types::{
        error::Error,
        value::{Key, Value},
        version::Version,
        wire::put_value,
    },
};

/// The future of a write resolves when the write is committed and visible on this node. Writes are
/// submitted when the method is called, in call order; dropping the future discards the response
/// and does not cancel the write. The exception is when this node has 65,536 writes or 256 MiB
/// pending: the next write is then submitted once its future is polled and capacity is free.
impl<K: Key, V: Value> Map<K, V, true> {
    /// Sets the value of a key, replacing any previous one.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn insert(&self, key: K, value: V) -> Writing<Version, (K, V)> {
        let command = self.port.command(&MapCommand::Insert(&key, &value));
        self.port.write((key, value), command)
    }

    /// Sets the value of a key and returns the previous one.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn insert_and_get(&self, key: K, value: V) -> Writing<(Version, Option<V>), (K, V)> {
        let command = self.port.command_returning_previous(&MapCommand::Insert(&key, &value));
        self.port.request((key, value), command)
    }

    /// Inserts an entry that expires after `ttl`, by the group's time. The leader removes it shortly
    /// after the deadline. [`Map::renew`] extends the time, and writing the key again cancels the expiry.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn insert_for(&self, key: K, value: V, ttl: Duration) -> Writing<Version, (K, V)> {
        let command = self.port.command(&MapCommand::InsertFor(&key, &value, ttl));
        self.port.write((key, value), command)
    }

    /// Sets the entry of `key` to expire `ttl` from now, replacing any earlier expiry. Returns
    /// whether the entry exists; if not, nothing changes. The value stays the same, and listeners
    /// see no change.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> anyhow::Result<()> {
    /// # use std::time::Duration;
    /// # use mosaik::{Network, collections::Map};
    /// # let network = Network::builder("renew-docs").offline().build().await?;
    /// let jobs = Map::<u64, String>::new(&network, "jobs");
    /// jobs.when().online().await;
    /// let minute = Duration::from_secs(60);
    /// jobs.insert_for(7, "worker 1".into(), minute).await?;
    /// // While the work goes on, each 20 s or so:
    /// let (_, is_there) = jobs.renew(&7, minute).await?;
    /// assert!(is_there, "somebody else may have the job");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Conflict`] if other writes changed the value during each of 8 attempts; otherwise
    /// see [`Error`].
    pub fn renew(
        &self,
        key: &K,
        ttl: Duration,
    ) -> impl Future<Output = Result<(Version, bool), Error<K>>> + Send + Sync + 'static + use<K, V>
    {
        renew(&self.port, key.clone(), ttl, super::MapState::value_of)
    }

    /// Inserts an entry that lasts as long as this node has the collection open, for presence and
    /// leases. The leader removes it when this node has left the network, has restarted, or has
    /// been silent for 10 s (configurable with
    /// [`with_member_timeout`](crate::collections::CollectionConfig::with_member_timeout)). Writing
    /// the key again cancels the expiry.
    ///
    /// A node that returns from such a silence inserts it again if it is absent, and emits
    /// [`MemberEntriesExpired`](crate::collections::CollectionEvent::MemberEntriesExpired).
    ///
    /// It does not repeat a transaction or an `execute_many`, whose conditions may no longer hold. It
    /// may bring back an entry that another node has removed while this one was cut off or far behind,
    /// because a snapshot does not show whether the entry was removed or expired.
    ///
    /// The entry survives if this node closes and reopens the collection within the member timeout. If
    /// the node restarts with its clock set back, peers cannot tell which run is the later, and the
    /// entry may stay until the clock is corrected.
    ///
    /// ```no_run
    /// # async fn example(workers: mosaik::collections::Map<String, String>) -> anyhow::Result<()> {
    /// // The other nodes see this entry for as long as this node runs.
    /// workers.insert_while_member("worker-7".into(), "10.0.0.7:8080".into()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Error`].
    pub fn insert_while_member(&self, key: K, value: V) -> Writing<Version, (K, V)> {
        let command = self.port.command(&MapCommand::InsertWhileMember(&key, &value));
        self.port.write((key, value), command)
    }

    /// Inserts entries in order. For a repeated key, the last entry wins. Empty input returns the
    /// current version and creates no log entry.
    ///
    /// Up to 4 MiB form one atomic write. Larger input is split into consecutive writes, and the
    /// version of the last is returned.
    ///
    /// ```no_run
    /// # async fn example(scores: mosaik::collections::Map<String, u64>) -> anyhow::Result<()> {
    /// scores.extend([("alice".into(), 100), ("bob".into(), 80)]).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Error`]; the entries that were not written are returned in the error.
    pub fn extend<I>(&self, entries: I) -> Extending<(K, V)>
    where
        I: IntoIterator<Item = (K, V)>,
    {
        extend(&self.port, op::EXTEND, entries, |out, (key, value)| put_entry(out, key, value))
    }

    /// Sets `key` to `new` if its value is `expected`; `None` means the key is absent. Values are
    /// compared by their encodings.
    ///
    /// ```no_run
    /// use mosaik::collections::Error;
    ///
    /// # async fn example(scores: mosaik::collections::Map<String, u64>) -> anyhow::Result<()> {
    /// match scores.compare_and_set("alice".into(), Some(100), Some(120)).await {
    ///     Ok(version) => println!("written at {version}"),
    ///     Err(Error::Mismatch(_)) => println!("the score is not 100"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Mismatch`] if it has another value; otherwise see [`Error`].
    pub fn compare_and_set(
        &self,
        key: K,
        expected: Option<V>,
        new: Option<V>,
    ) -> Writing<Version, (K, Option<V>, Option<V>)> {
        let command =
            self.port.command(&MapCommand::CompareExchange(&key, expected.as_ref(), new.as_ref()));
        self.port.write_if((key, expected, new), command, Error::Mismatch)
    }

    /// Like [`Map::compare_and_set`], and returns false instead of a mismatch.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn try_exchange(
        &self,
        key: K,
        expected: Option<V>,
        new: Option<V>,
    ) -> Writing<(Version, bool), (K, Option<V>, Option<V>)> {
        let command =
            self.port.command(&MapCommand::CompareExchange(&key, expected.as_ref(), new.as_ref()));
        self.port.request((key, expected, new), command)
    }

    /// Removes a key, if it is there.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove(&self, key: &K) -> Writing<Version, K> {
        let command = self.port.command(&MapCommand::<_, V>::Remove(key));
        self.port.write(key.clone(), command)
    }

    /// Removes a key and returns its value.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove_and_get(&self, key: &K) -> Writing<(Version, Option<V>), K> {
        let command = self.port.command_returning_previous(&MapCommand::<_, V>::Remove(key));
        self.port.request(key.clone(), command)
    }

    /// Removes the given keys, ignoring absent ones. Otherwise as [`Map::extend`].
    ///
    /// # Errors
    /// See [`Error`]; the keys that were not removed are returned in the error.
    pub fn remove_many<I>(&self, keys: I) -> Extending<K>
    where
        I: IntoIterator<Item = K>,
    {
        extend(&self.port, op::REMOVE_MANY, keys, put_value)
    }

    /// Removes all keys.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn clear(&self) -> Writing<Version, ()> {
        let command = self.port.command(&MapCommand::<K, V>::Clear);
        self.port.write((), command)
    }

    /// Returns the entry of `key`, for an update that depends on its current value.
    #[must_use]
    pub fn entry(&self, key: K) -> MapEntry<'_, K, V> {
        MapEntry::new(self, key)
    }
}
