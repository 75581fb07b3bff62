//! Iterators over a queue at one version.

use std::{collections::VecDeque, iter::FusedIterator, ops::Bound, sync::Arc};

use super::{
    QueueState,
    entries::Order,
    entry::QueueEntry,
    range::{QueuePosition, QueuePositionRange},
};
use crate::collections::types::{
    value::{Key, OrderedKey, Value},
    version::Version,
};

/// The number of entries fetched at once.
const CHUNK: usize = 32;

/// A cursor over a snapshot of a queue, in ascending or descending order.
struct QueueCursor<P, K, V> {
    order: Order<P, K, V>,
    fetched: VecDeque<Arc<QueueEntry<P, K, V>>>,
    /// The range of positions not yet fetched.
    positions: QueuePositionRange<P>,
    /// When descending, the last position fetched, if more entries may have its priority.
    after: Option<QueuePosition<P>>,
    is_descending: bool,
    /// An upper bound on the remaining entries, so that an inconsistent `Ord` cannot cause an
    /// endless loop.
    left: usize,
}

impl<P: OrderedKey, K: Key, V: Value> QueueCursor<P, K, V> {
    fn new(order: Order<P, K, V>, positions: QueuePositionRange<P>, is_descending: bool) -> Self {
        let left = order.len();
        Self { order, fetched: VecDeque::new(), positions, after: None, is_descending, left }
    }

    fn next(&mut self) -> Option<(P, K, V)> {
        if self.left == 0 {
            return None;
        }

        if self.fetched.is_empty() {
            if self.is_descending { self.fetch_descending() } else { self.fetch_ascending() }
        }

        let entry = self.fetched.pop_front();
        self.left = if entry.is_some() { self.left - 1 } else { 0 };
        entry.map(|entry| entry.triple())
    }

    fn fetch_ascending(&mut self) {
        let found = self.order.range(self.positions.clone()).take(CHUNK);
        self.fetched.extend(found.map(|(_, entry)| entry.clone()));
        if let Some(last) = self.fetched.back() {
            self.positions.0 = Bound::Excluded((last.priority.clone(), last.seq));
        }
    }

    /// Fetches by descending priority. Equal priorities come oldest first, as when ascending.
    fn fetch_descending(&mut self) {
        while self.fetched.len() < CHUNK && self.left > self.fetched.len() {
            let after = self.after.take();
            let is_new = after.is_none();
            let (priority, start) = match after {
                Some(after) => (after.0.clone(), Bound::Excluded(after)),
                None => {
                    let highest = self.order.range(self.positions.clone()).next_back();
                    let Some(((priority, _), _)) = highest else { return };
                    (priority.clone(), Bound::Included((priority.clone(), 0)))
                }
            };

            let same = (start, Bound::Included((priority.clone(), u64::MAX)));
            let found = self.order.range(same).take(CHUNK);
            let before = self.fetched.len();
            self.fetched.extend(found.map(|(_, entry)| entry.clone()));
            let count = self.fetched.len() - before;

            match self.fetched.back() {
                // The `Ord` of the priorities is inconsistent.
                _ if is_new && count == 0 => return,
                Some(last) if count == CHUNK => self.after = Some((priority, last.seq)),
                _ => self.positions.1 = Bound::Excluded((priority, 0)),
            }
        }
    }
}

/// The entries of a queue at one version; see
/// [`PriorityQueue::iter`](super::PriorityQueue::iter).
#[derive(derive_more::Debug)]
pub struct QueueIter<P, K, V> {
    #[debug(skip)]
    cursor: QueueCursor<P, K, V>,
    version: Version,
}

impl<P: OrderedKey, K: Key, V: Value> QueueIter<P, K, V> {
    pub(super) fn new(
        (state, version): (QueueState<P, K, V>, Version),
        is_descending: bool,
    ) -> Self {
        let all = (Bound::Unbounded, Bound::Unbounded);
        Self { cursor: QueueCursor::new(state.0.into_order(), all, is_descending), version }
    }

    /// Returns the version of the queue that this iterator reads.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }
}

impl<P: OrderedKey, K: Key, V: Value> Iterator for QueueIter<P, K, V> {
    type Item = (P, K, V);

    fn next(&mut self) -> Option<(P, K, V)> {
        self.cursor.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.cursor.left, Some(self.cursor.left))
    }
}

impl<P: OrderedKey, K: Key, V: Value> ExactSizeIterator for QueueIter<P, K, V> {}
impl<P: OrderedKey, K: Key, V: Value> FusedIterator for QueueIter<P, K, V> {}

/// The entries of a queue in a range of priorities, at one version; see
/// [`PriorityQueue::range`](super::PriorityQueue::range).
#[derive(derive_more::Debug)]
pub struct QueueRange<P, K, V> {
    #[debug(skip)]
    cursor: Option<QueueCursor<P, K, V>>,
    version: Version,
}

impl<P: OrderedKey, K: Key, V: Value> QueueRange<P, K, V> {
    pub(super) fn new(
        (state, version): (QueueState<P, K, V>, Version),
        positions: Option<QueuePositionRange<P>>,
    ) -> Self {
        let cursor =
            positions.map(|positions| QueueCursor::new(state.0.into_order(), positions, false));
        Self { cursor, version }
    }

    /// Returns the version of the queue that this iterator reads.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }
}

impl<P: OrderedKey, K: Key, V: Value> Iterator for QueueRange<P, K, V> {
    type Item = (P, K, V);

    fn next(&mut self) -> Option<(P, K, V)> {
        self.cursor.as_mut()?.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.cursor.as_ref().map_or(0, |cursor| cursor.left)))
    }
}

impl<P: OrderedKey, K: Key, V: Value> FusedIterator for QueueRange<P, K, V> {}
