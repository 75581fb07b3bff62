//! A replicated priority queue.

mod command;
pub(crate) mod encoding;
mod entries;
mod entry;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod iter;
mod range;
mod replay;
mod state;
mod step;
#[cfg(test)]
mod tests;
mod tx;
mod write;

use std::ops::RangeBounds;

use crate::collections::{
    handles::handle::handle,
    store::Port,
    types::{
        value::{Key, OrderedKey, Value},
        version::Version,
    },
};

pub(super) use self::step::op;
pub use self::{
    command::QueueCommand,
    iter::{QueueIter, QueueRange},
    state::{QueueChange, QueueKind, QueueState},
    tx::QueueTx,
};

/// A priority queue shared by all nodes that open it. Its entries have unique keys and are ordered
/// by priority.
///
/// Among entries of equal priority, the one that has had it longest comes first, in both
/// directions. Inserting a key again or updating its priority moves it behind the others, even if
/// the priority is unchanged. Updating its value does not.
///
/// The queue holds at most `CAP` entries. Inserting more evicts those with the lowest priority,
/// oldest first, which may include the new one. Queues with different bounds are different
/// collections, even with the same id.
///
/// Reads are local and never wait: they return this node's replica, even during a partition. The
/// writers agree on each write. When its future resolves, it is visible on this node and on any
/// node that has waited for its [`Version`].
///
/// Keys are the same if they are encoded to the same bytes; see [`Key`]. Priorities are compared by
/// their `Ord`, which must be the same on all nodes.
///
/// ```
/// use mosaik::{Network, collections::PriorityQueue};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("queue-docs").offline().build().await?;
/// let jobs = PriorityQueue::<u32, String, Vec<u8>>::new(&network, "jobs");
/// jobs.when().online().await;
/// jobs.insert(5, "resize".into(), vec![1]).await?;
/// jobs.insert(9, "alert".into(), vec![2]).await?;
///
/// // Of several nodes that do so at once each gets another one.
/// let (_, job) = jobs.pop_max_and_get().await?;
/// assert_eq!(job, Some((9, "alert".into(), vec![2])));
/// assert_eq!(jobs.max_priority(), Some(5));
/// # Ok(())
/// # }
/// ```
pub struct PriorityQueue<
    P: OrderedKey,
    K: Key,
    V: Value,
    const CAP: u64 = { u64::MAX },
    const IS_WRITER: bool = true,
> {
    pub(super) port: Port<QueueKind<P, K, V, CAP>>,
}

handle! {
    [P: OrderedKey, K: Key, V: Value, const CAP: u64] PriorityQueue [P, K, V, CAP]
    of QueueKind<P, K, V, CAP>, QueueCommand<P, K, V>
}

impl<P: OrderedKey, K: Key, V: Value, const CAP: u64, const IS_WRITER: bool>
    PriorityQueue<P, K, V, CAP, IS_WRITER>
{
    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.port.read(QueueState::len)
    }

    /// Returns true if the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the maximum number of entries, `CAP`.
    #[must_use]
    pub const fn capacity(&self) -> u64 {
        CAP
    }

    /// Returns true if the key is present.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.port.read(|state| state.contains_key(key))
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<V> {
        self.port.read(|state| state.get(key))
    }

    /// The priority of a key.
    #[must_use]
    pub fn get_priority(&self, key: &K) -> Option<P> {
        self.port.read(|state| state.get_priority(key))
    }

    /// The oldest entry with the lowest priority.
    #[must_use]
    pub fn get_min(&self) -> Option<(P, K, V)> {
        self.port.read(QueueState::get_min)
    }

    /// The oldest entry with the highest priority.
    #[must_use]
    pub fn get_max(&self) -> Option<(P, K, V)> {
        self.port.read(QueueState::get_max)
    }

    /// The lowest priority.
    #[must_use]
    pub fn min_priority(&self) -> Option<P> {
        self.port.read(QueueState::min_priority)
    }

    /// The highest priority.
    #[must_use]
    pub fn max_priority(&self) -> Option<P> {
        self.port.read(QueueState::max_priority)
    }

    /// Iterates over a snapshot of the entries, lowest priority first and oldest first among
    /// equals. Later writes do not affect it.
    #[must_use]
    pub fn iter(&self) -> QueueIter<P, K, V> {
        QueueIter::new(self.port.keep(), false)
    }

    /// Iterates over a snapshot of the entries, highest priority first and oldest first among
    /// equals.
    #[must_use]
    pub fn iter_desc(&self) -> QueueIter<P, K, V> {
        QueueIter::new(self.port.keep(), true)
    }

    /// Iterates over a snapshot of the entries with these priorities, in the order of
    /// [`PriorityQueue::iter`]. A range that ends before it begins is empty.
    #[must_use]
    pub fn range(&self, priorities: impl RangeBounds<P>) -> QueueRange<P, K, V> {
        QueueRange::new(self.port.keep(), range::positions(&priorities))
    }

    /// Returns the current state as a plain value, with its version.
    #[must_use]
    pub fn snapshot(&self) -> (QueueState<P, K, V>, Version) {
        self.port.keep()
    }
}
