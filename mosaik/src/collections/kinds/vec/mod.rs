//! A replicated vector.

mod command;
pub(crate) mod encoding;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod iter;
mod replay;
mod state;
mod step;
#[cfg(test)]
mod tests;
mod tx;
mod write;

pub(super) use self::step::op;
pub use self::{
    command::VecCommand,
    iter::VecIter,
    state::{VecChange, VecKind, VecState},
    tx::VecTx,
};
use crate::collections::{
    handles::handle::handle,
    store::Port,
    types::{value::Value, version::Version},
};

/// A vector shared by all nodes that open it.
///
/// Reads are local and never wait: they return this node's replica, even during a partition. The
/// writers agree on each write. When its future resolves, it is visible on this node and on any
/// node that has waited for its [`Version`].
///
/// An index refers to the vector at the time the write is applied, in commit order. With concurrent
/// writers, it may by then refer to a different element.
///
/// ```
/// use mosaik::{Network, collections::Vec};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("vec-docs").offline().build().await?;
/// let jobs = Vec::<String>::new(&network, "jobs");
/// jobs.when().online().await;
/// jobs.push_back("sweep".into()).await?;
/// let version = jobs.push_back("mop".into()).await?;
///
/// // Elsewhere:
/// # let there = Network::builder("vec-docs").offline().build().await?;
/// let there = Vec::<String>::reader(&there, "jobs");
/// there.when().reaches(version).await;
/// assert_eq!(there.get(1), Some("mop".into()));
///
/// // Each job is taken by one only.
/// let (_, first) = jobs.pop_front_and_get().await?;
/// assert_eq!(first, Some("sweep".into()));
/// # Ok(())
/// # }
/// ```
pub struct Vec<T: Value, const IS_WRITER: bool = true> {
    pub(super) port: Port<VecKind<T>>,
}

handle!([T: Value] Vec [T] of VecKind<T>, VecCommand<T>);

impl<T: Value, const IS_WRITER: bool> Vec<T, IS_WRITER> {
    /// Returns the number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        self.port.read(VecState::len)
    }

    /// Returns true if the vector is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The element at this index, counted from 0.
    #[must_use]
    pub fn get(&self, index: u64) -> Option<T> {
        self.port.read(|state| state.get(index))
    }

    /// The first element.
    #[must_use]
    pub fn front(&self) -> Option<T> {
        self.port.read(VecState::front)
    }

    /// The last element.
    #[must_use]
    pub fn back(&self) -> Option<T> {
        self.port.read(VecState::back)
    }

    /// Returns true if an element equals `value`. Takes linear time.
    #[must_use]
    pub fn contains(&self, value: &T) -> bool
    where
        T: PartialEq,
    {
        self.index_of(value).is_some()
    }

    /// Returns the index of the first element that equals `value`. Takes linear time.
    #[must_use]
    pub fn index_of(&self, value: &T) -> Option<u64>
    where
        T: PartialEq,
    {
        // The search may take long, so clone the state instead of holding the read guard.
        self.port.keep().0.index_of(value)
    }

    /// Iterates over a snapshot of the elements. Later writes do not affect it.
    #[must_use]
    pub fn iter(&self) -> VecIter<T> {
        VecIter::new(self.port.keep())
    }

    /// Iterates over a snapshot of the elements, in ascending order.
    pub fn iter_sorted(
        &self,
    ) -> impl DoubleEndedIterator<Item = T> + ExactSizeIterator + use<T, IS_WRITER>
    where
        T: Ord,
    {
        let mut elements: std::vec::Vec<T> = self.iter().collect();
        elements.sort();
        elements.into_iter()
    }

    /// Returns the current state as a plain value, with its version.
    #[must_use]
    pub fn snapshot(&self) -> (VecState<T>, Version) {
        self.port.keep()
    }
}
