//! Read-modify-write of a map entry.

use bytes::BytesMut;

use super::{Map, command::put_exchange};
use crate::collections::{
    store::writing::update,
    table::op,
    types::{
        error::Error,
        scratch::with_encoded,
        value::{Key, Value},
        version::Version,
        wire::put_bytes,
    },
};

/// A key of a map; see [`Map::entry`].
#[derive(derive_more::Debug)]
pub struct MapEntry<'m, K: Key, V: Value> {
    map: &'m Map<K, V, true>,
    #[debug(skip)]
    key: K,
}

impl<'m, K: Key, V: Value> MapEntry<'m, K, V> {
    pub(super) fn new(map: &'m Map<K, V, true>, key: K) -> Self {
        Self { map, key }
    }

    /// Replaces the value with the result of `change` and returns the new value. `None` means no
    /// value, as both argument and result.
    ///
    /// `change` receives the local value. If the value has changed by the time the write is
    /// applied, `change` is called again with the new one, for up to 8 attempts.
    ///
    /// Dropping the future does not cancel an attempt that has been submitted. A panic in `change`
    /// propagates to the caller and leaves the map unchanged.
    ///
    /// Updates and transactions of one node wait for each other once they conflict, for as long as
    /// those in front keep succeeding. A contended value changes once per round trip.
    ///
    /// # Errors
    /// [`Error::Conflict`] if every attempt conflicted with another write; otherwise see [`Error`].
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> anyhow::Result<()> {
    /// # use mosaik::{Network, collections::Map};
    /// # let network = Network::builder("entry-docs").offline().build().await?;
    /// let visits = Map::<String, u64>::new(&network, "visits");
    /// visits.when().online().await;
    /// let visit = || visits.entry("alice".into()).update(|seen| Some(seen.unwrap_or(0) + 1));
    /// visit().await?;
    /// let (_, count) = visit().await?;
    /// assert_eq!(count, Some(2));
    /// # Ok(())
    /// # }
    /// ```
    pub fn update(
        self,
        change: impl Fn(Option<V>) -> Option<V>,
    ) -> impl Future<Output = Result<(Version, Option<V>), Error<K>>> + Unpin {
        let Self { map, key } = self;
        let read = with_encoded(&key, |key| {
            let mut get = BytesMut::from(&[op::GET][..]);
            put_bytes(&mut get, key);
            map.port.read_id(&get)
        });

        update(map.port.store().clone(), read, None, move || {
            // Compare the stored bytes: encoding a hash map again could change its order.
            let (before, kept) = map.port.read(|state| state.keep(&key)).unzip();
            let after = change(before);

            let command =
                map.port.encode(|out| put_exchange(out, &key, kept.as_deref(), after.as_ref()));
            let command = map.port.store().check_sent(&after).and(command);
            (after, map.port.write_if(key.clone(), command, Error::Mismatch))
        })
    }
}
