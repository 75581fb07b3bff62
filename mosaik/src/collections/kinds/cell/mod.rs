//! A replicated cell.

mod command;
pub(crate) mod encoding;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod state;
#[cfg(test)]
mod tests;
mod tx;
mod write;

pub use self::{
    command::CellCommand,
    state::{CellChange, CellKind, CellState},
    tx::CellTx,
};
pub(super) use self::{command::op, state::CellEvent};
use crate::collections::{
    handles::handle::handle,
    store::Port,
    types::{value::Value, version::Version},
};

/// A single value shared by all nodes that open it, such as a setting, a flag or a decision.
///
/// Reads are local and never wait: they return this node's replica, even during a partition. The
/// writers agree on each write. When its future resolves, it is visible on this node and on any
/// node that has waited for its [`Version`]. The last write wins;
/// [`compare_and_set`](Cell::compare_and_set) and [`update`](Cell::update) never overwrite a
/// value they have not seen.
///
/// ```
/// use mosaik::{Network, collections::Cell};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("cell-docs").offline().build().await?;
/// let limit = Cell::<u64>::new(&network, "limit");
/// limit.when().online().await;
/// let version = limit.write(100).await?;
///
/// // Elsewhere:
/// # let there = Network::builder("cell-docs").offline().build().await?;
/// let limit = Cell::<u64>::reader(&there, "limit");
/// limit.when().reaches(version).await;
/// assert_eq!(limit.read(), Some(100));
/// # Ok(())
/// # }
/// ```
pub struct Cell<T: Value, const IS_WRITER: bool = true> {
    pub(super) port: Port<CellKind<T>>,
}

handle!([T: Value] Cell [T] of CellKind<T>, CellCommand<T>);

impl<T: Value, const IS_WRITER: bool> Cell<T, IS_WRITER> {
    /// The value, if there is one.
    #[must_use]
    pub fn read(&self) -> Option<T> {
        self.port.read(CellState::get)
    }

    /// Returns true if there is a value.
    #[must_use]
    pub fn is_some(&self) -> bool {
        self.port.read(CellState::is_some)
    }

    /// Returns true if there is no value.
    #[must_use]
    pub fn is_none(&self) -> bool {
        !self.is_some()
    }

    /// Returns the current state as a plain value, with its version.
    #[must_use]
    pub fn snapshot(&self) -> (CellState<T>, Version) {
        self.port.keep()
    }
}
