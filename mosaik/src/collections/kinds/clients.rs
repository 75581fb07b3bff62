//! The methods that each kind has on a client, and with a key of `once`.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use serde::de::DeserializeOwned;

use super::{cell, locks, once, queue, vec, work};
use crate::{
    collections::{
        Cell, Error, Extending, JobOptions, Key, LockError, LockGuard, Locks, Map, Once,
        OrderedKey, PriorityQueue, Set, Topic, Value, Vec, Version, WorkCounts, WorkQueue, Writing,
        handles::client::{CollectionClient, Writes},
        store::{CollectionKind, Port},
        table,
        types::wire::{CommandReader, put_number, put_value},
    },
    groups::{Offset, OutboxError, OutboxHandle, Subscription, services::clients::ReadOptions},
    schema::{self, EncodeError},
};

/// Forwards methods to the writer's handle.
macro_rules! forward {
    ($name:ident; $($method:ident($($argument:ident: $ty:ty),*) -> $output:ty;)*) => {$(
        #[doc = concat!("Like [`", stringify!($name), "::", stringify!($method), "`].")]
        pub fn $method(&self, $($argument: $ty),*) -> $output {
            self.writer().$method($($argument),*)
        }
    )*};
}

/// Defines reads whose response is one value: the opcode, and the argument if there is one.
macro_rules! reads {
    ($($(#[$doc:meta])* $method:ident($($argument:ident: $ty:ty)?) -> $output:ty = $op:expr;)*) => {$(
        $(#[$doc])*
        pub async fn $method(&self, $($argument: $ty)?) -> Result<$output, Error<()>> {
            read(&self.writer().port, $op, |_out| { $(put_value(_out, $argument)?;)? Ok(()) }).await
        }
    )*};
}

async fn read_encoded<K: CollectionKind>(
    port: &Port<K>,
    op: u8,
    rest: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<Bytes, Error<()>> {
    let command = port.encode(|out| {
        out.put_u8(op);
        rest(out)
    });

    let options = ReadOptions { weak: port.weak.as_ref(), may_be_slow: !K::LOOKUPS.contains(&op) };
    port.store().read_remote(command, options, port.options().timeout).await
}

async fn read<K: CollectionKind, R: DeserializeOwned>(
    port: &Port<K>,
    op: u8,
    rest: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
) -> Result<R, Error<()>> {
    let response = read_encoded(port, op, rest).await?;
    port.store().within_zone(|| schema::decode(&response)).or(Err(Error::Refused(())))
}

/// Reads all entries. `entry` takes the parts of one from the response.
async fn read_all<K: CollectionKind, R>(
    port: &Port<K>,
    op: u8,
    entry: fn(&mut CommandReader<'_>) -> Option<R>,
) -> Result<std::vec::Vec<R>, Error<()>> {
    let response = read_encoded(port, op, |_| Ok(())).await?;
    let mut input = CommandReader(&response);
    let entries = std::iter::from_fn(|| (!input.is_empty()).then(|| entry(&mut input)));
    port.store().within_zone(|| entries.collect::<Option<_>>()).ok_or(Error::Refused(()))
}

fn part<T: DeserializeOwned>(input: &mut CommandReader<'_>) -> Option<T> {
    schema::decode(input.bytes().ok()?).ok()
}

impl<K: Key, V: Value> Writes<Map<K, V>> {
    forward! { Map;
        insert(key: K, value: V) -> Writing<Version, (K, V)>;
        insert_and_get(key: K, value: V) -> Writing<(Version, Option<V>), (K, V)>;
        insert_for(key: K, value: V, ttl: Duration) -> Writing<Version, (K, V)>;
        try_exchange(key: K, expected: Option<V>, new: Option<V>) -> Writing<(Version, bool), (K, Option<V>, Option<V>)>;
        remove(key: &K) -> Writing<Version, K>;
        remove_and_get(key: &K) -> Writing<(Version, Option<V>), K>;
        clear() -> Writing<Version, ()>;
    }
}

#[expect(clippy::len_without_is_empty, reason = "each is a request")]
impl<K: Key, V: Value> CollectionClient<Map<K, V>> {
    forward! { Map;
        extend(entries: impl IntoIterator<Item = (K, V)>) -> Extending<(K, V)>;
        remove_many(keys: impl IntoIterator<Item = K>) -> Extending<K>;
    }

    reads! {
        /// Returns the value of a key.
        get(key: &K) -> Option<V> = table::op::GET;
        /// Returns true if the key is present.
        contains_key(key: &K) -> bool = table::op::CONTAINS;
        /// Returns the number of keys.
        len() -> usize = table::op::LEN;
    }

    /// Returns all entries, if they take at most 64 MiB.
    pub async fn entries(&self) -> Result<std::vec::Vec<(K, V)>, Error<()>> {
        read_all(&self.writer().port, table::op::ALL, |input| part(input).zip(part(input))).await
    }
}

impl<T: Key> Writes<Set<T>> {
    forward! { Set;
        insert(value: T) -> Writing<Version, T>;
        try_insert(value: T) -> Writing<(Version, bool), T>;
        insert_for(value: T, ttl: Duration) -> Writing<Version, T>;
        remove(value: &T) -> Writing<Version, T>;
        try_remove(value: &T) -> Writing<(Version, bool), T>;
        clear() -> Writing<Version, ()>;
    }
}

#[expect(clippy::len_without_is_empty, reason = "each is a request")]
impl<T: Key> CollectionClient<Set<T>> {
    forward! { Set;
        extend(values: impl IntoIterator<Item = T>) -> Extending<T>;
        remove_many(values: impl IntoIterator<Item = T>) -> Extending<T>;
    }

    reads! {
        /// Returns true if the value is present.
        contains(value: &T) -> bool = table::op::CONTAINS;
        /// Returns the number of values.
        len() -> usize = table::op::LEN;
    }

    /// Returns all values, if they take at most 64 MiB.
    pub async fn elements(&self) -> Result<std::vec::Vec<T>, Error<()>> {
        read_all(&self.writer().port, table::op::ALL, |input| {
            let element = part(input)?;
            // A set is stored as a map with empty values.
            input.bytes().ok()?;
            Some(element)
        })
        .await
    }
}

impl<T: Value> Writes<Vec<T>> {
    forward! { Vec;
        push_back(value: T) -> Writing<Version, T>;
        push_front(value: T) -> Writing<Version, T>;
        insert(index: u64, value: T) -> Writing<Version, T>;
        remove(index: u64) -> Writing<Version, u64>;
        remove_and_get(index: u64) -> Writing<(Version, Option<T>), u64>;
        swap(one: u64, other: u64) -> Writing<Version, ()>;
        truncate(len: usize) -> Writing<Version, ()>;
        pop_back_and_get() -> Writing<(Version, Option<T>), ()>;
        pop_front_and_get() -> Writing<(Version, Option<T>), ()>;
        clear() -> Writing<Version, ()>;
    }
}

#[expect(clippy::len_without_is_empty, reason = "each is a request")]
impl<T: Value> CollectionClient<Vec<T>> {
    forward! { Vec;
        extend(values: impl IntoIterator<Item = T>) -> Extending<T>;
    }

    reads! {
        /// Returns the last element.
        back() -> Option<T> = vec::op::BACK;
        /// Returns the number of elements.
        len() -> usize = vec::op::LEN;
    }

    /// Returns the element at an index.
    pub async fn get(&self, index: u64) -> Result<Option<T>, Error<()>> {
        read(&self.writer().port, vec::op::GET, |out| {
            put_number(out, index);
            Ok(())
        })
        .await
    }

    /// Returns all elements, if they take at most 64 MiB.
    pub async fn elements(&self) -> Result<std::vec::Vec<T>, Error<()>> {
        read_all(&self.writer().port, vec::op::ALL, part).await
    }
}

impl<T: Value> Writes<Cell<T>> {
    forward! { Cell;
        write(value: T) -> Writing<Version, T>;
        write_and_get(value: T) -> Writing<(Version, Option<T>), T>;
        try_exchange(current: Option<T>, new: Option<T>) -> Writing<(Version, bool), (Option<T>, Option<T>)>;
        clear() -> Writing<Version, ()>;
        clear_and_get() -> Writing<(Version, Option<T>), ()>;
    }
}

impl<T: Value> CollectionClient<Cell<T>> {
    reads! {
        /// Returns the value, if there is one.
        get() -> Option<T> = cell::op::GET;
    }
}

impl<T: Value> Writes<Once<T>> {
    forward! { Once;
        try_write(value: T) -> Writing<(Version, bool), T>;
        write_and_get(value: T) -> Writing<(Version, Option<T>), T>;
    }
}

impl<T: Value> CollectionClient<Once<T>> {
    reads! {
        /// Returns the value, if it was written.
        get() -> Option<T> = once::op::GET;
    }
}

impl<P: OrderedKey, K: Key, V: Value, const CAP: u64> Writes<PriorityQueue<P, K, V, CAP>> {
    forward! { PriorityQueue;
        insert(priority: P, key: K, value: V) -> Writing<Version, (P, K, V)>;
        update_priority(key: &K, priority: P) -> Writing<Version, K>;
        update_value(key: &K, value: V) -> Writing<Version, K>;
        try_exchange_value(key: &K, expected: V, new: Option<V>) -> Writing<(Version, bool), K>;
        pop_min_and_get() -> Writing<(Version, Option<(P, K, V)>), ()>;
        pop_max_and_get() -> Writing<(Version, Option<(P, K, V)>), ()>;
        remove(key: &K) -> Writing<Version, K>;
        remove_and_get(key: &K) -> Writing<(Version, Option<(P, V)>), K>;
        clear() -> Writing<Version, ()>;
    }
}

#[expect(clippy::len_without_is_empty, reason = "each is a request")]
impl<P: OrderedKey, K: Key, V: Value, const CAP: u64>
    CollectionClient<PriorityQueue<P, K, V, CAP>>
{
    forward! { PriorityQueue;
        extend(entries: impl IntoIterator<Item = (P, K, V)>) -> Extending<(P, K, V)>;
    }

    reads! {
        /// Returns the value of a key.
        get(key: &K) -> Option<V> = queue::op::GET;
        /// Returns the entry with the lowest priority.
        get_min() -> Option<(P, K, V)> = queue::op::MIN;
        /// Returns the entry with the highest priority.
        get_max() -> Option<(P, K, V)> = queue::op::MAX;
        /// Returns the number of entries.
        len() -> usize = queue::op::LEN;
    }
}

impl<T: Value> Writes<WorkQueue<T>> {
    forward! { WorkQueue;
        push(job: T) -> Writing<u64, T>;
        push_with(job: T, options: JobOptions) -> Writing<u64, T>;
        push_again(id: u64) -> Writing<bool, ()>;
        remove(id: u64) -> Writing<bool, ()>;
        clear() -> Writing<Version, ()>;
    }
}

impl<T: Value> CollectionClient<WorkQueue<T>> {
    forward! { WorkQueue;
        extend(jobs: impl IntoIterator<Item = T>) -> Extending<T>;
    }

    /// Returns the numbers of jobs by their state.
    pub async fn counts(&self) -> Result<WorkCounts, Error<()>> {
        let (waiting, delayed, taken, dead) =
            read(&self.writer().port, work::op::COUNTS, |_| Ok(())).await?;
        Ok(WorkCounts { waiting, delayed, taken, dead })
    }
}

impl<T: Value> Writes<Topic<T>> {
    forward! { Topic;
        push(item: T) -> Writing<Offset, T>;
    }
}

impl<T: Value> From<&CollectionClient<Topic<T>>> for OutboxHandle<T> {
    fn from(topic: &CollectionClient<Topic<T>>) -> Self {
        topic.writer().into()
    }
}

impl<T: Value> CollectionClient<Topic<T>> {
    forward! { Topic;
        extend(items: impl IntoIterator<Item = T>) -> Extending<T>;
        subscribe(name: impl Into<String>) -> Subscription<T>;
        subscribe_or_wait(name: impl Into<String>) -> Subscription<T>;
        after(offset: Offset) -> Subscription<T>;
        end() -> impl Future<Output = Result<Offset, OutboxError>>;
        unsubscribe(name: impl Into<String>) -> impl Future<Output = Result<(), OutboxError>>;
    }
}

impl<K: Key> Writes<Locks<K>> {
    forward! { Locks;
        revoke(key: K) -> Writing<bool, K>;
    }
}

impl<K: Key> CollectionClient<Locks<K>> {
    forward! { Locks;
        lock(key: K) -> impl Future<Output = Result<LockGuard<K>, LockError>>;
        try_lock(key: K) -> impl Future<Output = Result<Option<LockGuard<K>>, LockError>>;
    }

    reads! {
        /// Returns the fencing token of the key's holder, if it has one.
        token(key: &K) -> Option<u64> = locks::op::TOKEN;
    }

    /// Like [`Locks::while_holding`].
    pub async fn while_holding<F: Future>(
        &self,
        key: K,
        work: impl FnOnce(u64) -> F,
    ) -> Result<F::Output, LockError> {
        self.writer().while_holding(key, work).await
    }
}

/// Gives weak reads to the clients of these kinds.
macro_rules! weak_reads {
    ($([$($generics:tt)*] $kind:ty;)*) => {$(
        impl<$($generics)*> CollectionClient<$kind> {
            /// Returns a handle whose reads a member answers without asking the others. They may miss the latest
            /// writes of other nodes. They see this client's acknowledged writes, except across the split of an
            /// elastic group.
            #[must_use]
            pub fn weak(&self) -> Self {
                let mut writer = self.writer().clone();
                writer.port.weak = Some(Default::default());
                Self(Writes(writer))
            }

            /// Returns the version that the latest weak read through this handle has seen. Give concurrent
            /// reads a handle each. It may be `None` during a rollout, and means nothing after an error.
            #[must_use]
            pub fn version_seen(&self) -> Option<Version> {
                self.writer().port.weak.as_ref()?.lock().map(Version)
            }
        }
    )*};
}

weak_reads! {
    [K: Key, V: Value] Map<K, V>;
    [T: Key] Set<T>;
    [T: Value] Vec<T>;
    [T: Value] Cell<T>;
    [T: Value] Once<T>;
    [P: OrderedKey, K: Key, V: Value, const CAP: u64] PriorityQueue<P, K, V, CAP>;
    [T: Value] WorkQueue<T>;
}
