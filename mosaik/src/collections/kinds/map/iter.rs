//! Iterators over a map at one version.

use std::iter::FusedIterator;

use super::MapState;
use crate::collections::{
    table::TableIter,
    types::{
        value::{Key, Value},
        version::Version,
    },
};

/// The entries of a map at one version; see [`Map::iter`](super::Map::iter).
#[derive(derive_more::Debug)]
pub struct MapIter<K, V> {
    #[debug(skip)]
    entries: TableIter<K, V>,
    version: Version,
}

impl<K: Key, V: Value> MapIter<K, V> {
    pub(super) fn new((state, version): (MapState<K, V>, Version)) -> Self {
        Self { entries: state.0.into_iter(), version }
    }

    /// Returns the version of the map that this iterator reads.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }
}

impl<K: Key, V: Value> Iterator for MapIter<K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        let entry = self.entries.next()?;
        Some((entry.key.clone(), entry.value().clone()))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.entries.size_hint()
    }
}

impl<K: Key, V: Value> ExactSizeIterator for MapIter<K, V> {}
impl<K: Key, V: Value> FusedIterator for MapIter<K, V> {}

/// The keys of a map at one version; see [`Map::keys`](super::Map::keys).
#[derive(Debug)]
pub struct MapKeys<K, V>(pub(super) MapIter<K, V>);

impl<K: Key, V: Value> Iterator for MapKeys<K, V> {
    type Item = K;

    fn next(&mut self) -> Option<K> {
        self.0.entries.next().map(|entry| entry.key.clone())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<K: Key, V: Value> ExactSizeIterator for MapKeys<K, V> {}
impl<K: Key, V: Value> FusedIterator for MapKeys<K, V> {}

/// The values of a map at one version; see [`Map::values`](super::Map::values).
#[derive(Debug)]
pub struct MapValues<K, V>(pub(super) MapIter<K, V>);

impl<K: Key, V: Value> Iterator for MapValues<K, V> {
    type Item = V;

    fn next(&mut self) -> Option<V> {
        self.0.entries.next().map(|entry| entry.value().clone())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<K: Key, V: Value> ExactSizeIterator for MapValues<K, V> {}
impl<K: Key, V: Value> FusedIterator for MapValues<K, V> {}
