//! Iterators over a set at one version.

use std::iter::FusedIterator;

use super::SetState;
use crate::collections::{
    table::TableIter,
    types::{value::Key, version::Version},
};

/// The values of a set at one version; see [`Set::iter`](super::Set::iter).
#[derive(derive_more::Debug)]
pub struct SetIter<T> {
    #[debug(skip)]
    entries: TableIter<T, ()>,
    version: Version,
}

impl<T: Key> SetIter<T> {
    pub(super) fn new((state, version): (SetState<T>, Version)) -> Self {
        Self { entries: state.0.into_iter(), version }
    }

    /// Returns the version of the set that this iterator reads.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }
}

impl<T: Key> Iterator for SetIter<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.entries.next().map(|entry| entry.key.clone())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.entries.size_hint()
    }
}

impl<T: Key> ExactSizeIterator for SetIter<T> {}
impl<T: Key> FusedIterator for SetIter<T> {}
