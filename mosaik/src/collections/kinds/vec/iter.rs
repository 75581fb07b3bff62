//! Iterators over a vector at one version.

use std::{iter::FusedIterator, sync::Arc};

use imbl::{shared_ptr::DefaultSharedPtr, vector::ConsumingIter};

use super::VecState;
use crate::collections::{
    store::element::Element,
    types::{value::Value, version::Version},
};

/// The elements of a vector at one version; see [`Vec::iter`](super::Vec::iter).
#[derive(derive_more::Debug)]
pub struct VecIter<T> {
    #[debug(skip)]
    elements: ConsumingIter<Arc<Element<T>>, DefaultSharedPtr>,
    version: Version,
}

impl<T: Value> VecIter<T> {
    pub(super) fn new((state, version): (VecState<T>, Version)) -> Self {
        Self { elements: state.elements.into_iter(), version }
    }

    /// Returns the version of the vector that this iterator reads.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }
}

impl<T: Value> Iterator for VecIter<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.elements.next().map(|element| element.value().clone())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.elements.size_hint()
    }
}

impl<T: Value> DoubleEndedIterator for VecIter<T> {
    fn next_back(&mut self) -> Option<T> {
        self.elements.next_back().map(|element| element.value().clone())
    }
}

impl<T: Value> ExactSizeIterator for VecIter<T> {}
impl<T: Value> FusedIterator for VecIter<T> {}
