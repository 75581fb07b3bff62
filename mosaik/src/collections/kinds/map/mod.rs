//! A replicated map.

mod command;
pub(crate) mod encoding;
mod entry;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod iter;
#[cfg(test)]
mod snapshot_tests;
mod state;
#[cfg(test)]
mod tests;
mod tx;
mod write;

pub use self::{
    command::MapCommand,
    entry::MapEntry,
    iter::{MapIter, MapKeys, MapValues},
    state::{MapChange, MapKind, MapState},
    tx::MapTx,
};
use crate::collections::{
    handles::handle::handle,
    store::Port,
    types::{
        value::{Key, Value},
        version::Version,
    },
};

/// A map shared by all nodes that open it.
///
/// Reads are local and never wait: they return this node's replica, even during a partition. The
/// writers agree on each write. When its future resolves, it is visible on this node and on any
/// node that has waited for its [`Version`].
///
/// Keys are the same if they are encoded to the same bytes; see [`Key`]. The order of iteration is
/// arbitrary but the same on all nodes; [`iter_sorted`](Map::iter_sorted) sorts.
///
/// ```
/// use mosaik::{Network, collections::Map};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("map-docs").offline().build().await?;
/// let scores = Map::<String, u64>::new(&network, "scores");
/// scores.when().online().await;
/// let version = scores.insert("alice".into(), 100).await?;
///
/// // Elsewhere:
/// # let there = Network::builder("map-docs").offline().build().await?;
/// let scores = Map::<String, u64>::reader(&there, "scores");
/// scores.when().reaches(version).await;
/// assert_eq!(scores.get(&"alice".into()), Some(100));
/// # Ok(())
/// # }
/// ```
pub struct Map<K: Key, V: Value, const IS_WRITER: bool = true> {
    pub(super) port: Port<MapKind<K, V>>,
}

handle!([K: Key, V: Value] Map [K, V] of MapKind<K, V>, MapCommand<K, V>);

impl<K: Key, V: Value, const IS_WRITER: bool> Map<K, V, IS_WRITER> {
    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.port.read(MapState::len)
    }

    /// Returns true if the map is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns true if the key is present.
    ///
    /// It takes the key's own type, not a borrowed form of it: keys are looked up by their
    /// encodings, so `get(&"alice".into())` needs no annotation.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.port.read(|state| state.contains_key(key))
    }

    /// Returns the value of a key. Takes the key's own type; see
    /// [`contains_key`](Self::contains_key).
    #[must_use]
    pub fn get(&self, key: &K) -> Option<V> {
        self.port.read(|state| state.get(key))
    }

    /// Iterates over a snapshot of the entries. Later writes do not affect it.
    #[must_use]
    pub fn iter(&self) -> MapIter<K, V> {
        MapIter::new(self.port.keep())
    }

    /// Iterates over a snapshot of the keys.
    #[must_use]
    pub fn keys(&self) -> MapKeys<K, V> {
        MapKeys(self.iter())
    }

    /// Iterates over a snapshot of the values, in the order of [`Map::keys`].
    #[must_use]
    pub fn values(&self) -> MapValues<K, V> {
        MapValues(self.iter())
    }

    /// Iterates over a snapshot of the entries, sorted by key.
    pub fn iter_sorted(
        &self,
    ) -> impl DoubleEndedIterator<Item = (K, V)> + ExactSizeIterator + use<K, V, IS_WRITER>
    where
        K: Ord,
    {
        let mut entries: Vec<(K, V)> = self.iter().collect();
        entries.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        entries.into_iter()
    }

    /// Returns the current state as a plain value, with its version.
    #[must_use]
    pub fn snapshot(&self) -> (MapState<K, V>, Version) {
        self.port.keep()
    }
}
