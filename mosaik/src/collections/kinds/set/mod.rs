//! A replicated set.

mod command;
pub(crate) mod encoding;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod iter;
mod state;
#[cfg(test)]
mod tests;
mod tx;
mod write;

pub use self::{
    command::SetCommand,
    iter::SetIter,
    state::{SetChange, SetKind, SetState},
    tx::SetTx,
};
use crate::collections::{
    handles::handle::handle,
    store::Port,
    types::{value::Key, version::Version},
};

/// A set shared by all nodes that open it.
///
/// Reads are local and never wait: they return this node's replica, even during a partition. The
/// writers agree on each write. When its future resolves, it is visible on this node and on any
/// node that has waited for its [`Version`].
///
/// Values are the same if they are encoded to the same bytes; see [`Key`]. The order of iteration
/// is arbitrary but the same on all nodes; [`iter_sorted`](Set::iter_sorted) sorts.
///
/// ```
/// use mosaik::{Network, collections::Set};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("set-docs").offline().build().await?;
/// let banned = Set::<String>::new(&network, "banned");
/// banned.when().online().await;
/// let version = banned.insert("mallory".into()).await?;
///
/// // Elsewhere:
/// # let there = Network::builder("set-docs").offline().build().await?;
/// let banned = Set::<String>::reader(&there, "banned");
/// banned.when().reaches(version).await;
/// assert!(banned.contains(&"mallory".into()));
/// # Ok(())
/// # }
/// ```
pub struct Set<T: Key, const IS_WRITER: bool = true> {
    pub(super) port: Port<SetKind<T>>,
}

handle!([T: Key] Set [T] of SetKind<T>, SetCommand<T>);

impl<T: Key, const IS_WRITER: bool> Set<T, IS_WRITER> {
    /// Returns the number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.port.read(SetState::len)
    }

    /// Returns true if the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns true if the set contains `value`.
    ///
    /// It takes the set's own type, not a borrowed form of it: values are looked up by their
    /// encodings, so `contains(&"alice".into())` needs no annotation.
    #[must_use]
    pub fn contains(&self, value: &T) -> bool {
        self.port.read(|state| state.contains(value))
    }

    /// Returns true if `other` contains every value of this set, by their current local states.
    #[must_use]
    pub fn is_subset<const W: bool>(&self, other: &Set<T, W>) -> bool {
        self.port.read(|state| other.port.read(|other| state.is_subset(other)))
    }

    /// Iterates over a snapshot of the values. Later writes do not affect it.
    #[must_use]
    pub fn iter(&self) -> SetIter<T> {
        SetIter::new(self.port.keep())
    }

    /// Iterates over a snapshot of the values, in ascending order.
    pub fn iter_sorted(
        &self,
    ) -> impl DoubleEndedIterator<Item = T> + ExactSizeIterator + use<T, IS_WRITER>
    where
        T: Ord,
    {
        let mut values: Vec<T> = self.iter().collect();
        values.sort_unstable();
        values.into_iter()
    }

    /// Returns the current state as a plain value, with its version.
    #[must_use]
    pub fn snapshot(&self) -> (SetState<T>, Version) {
        self.port.keep()
    }
}
