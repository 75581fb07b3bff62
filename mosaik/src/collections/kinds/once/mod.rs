//! A replicated value that is written once.

mod command;
pub(crate) mod encoding;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod state;
#[cfg(test)]
mod tests;
mod tx;
mod write;

pub(super) use self::command::op;
pub use self::{
    command::OnceCommand,
    state::{OnceChange, OnceKind, OnceState},
    tx::OnceTx,
};
use crate::{
    collections::{
        handles::handle::handle,
        store::Port,
        types::{value::Value, version::Version},
    },
    groups::GroupFailure,
    lifecycle::Wait,
};

/// A write-once value shared by all nodes that open it, such as a choice, a genesis, or the result
/// of work that several nodes do.
///
/// Reads are local and never wait. The writers agree on each write: the first one committed wins
/// and later writes succeed but change nothing; see [`try_write`](Once::try_write). Each side of a long
/// split can have its own winner, of which one stays, unless the [quorum](crate::guide::quorums) is strict.
///
/// ```
/// use mosaik::{Network, collections::Once};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("once-docs").offline().build().await?;
/// let seed = Once::<u64>::new(&network, "seed");
/// seed.when().online().await;
/// seed.write(4).await?;
/// seed.write(5).await?;
///
/// // Elsewhere:
/// # let there = Network::builder("once-docs").offline().build().await?;
/// let seed = Once::<u64>::reader(&there, "seed");
/// assert_eq!(seed.await_value().await, 4);
/// # Ok(())
/// # }
/// ```
pub struct Once<T: Value, const IS_WRITER: bool = true> {
    pub(super) port: Port<OnceKind<T>>,
}

handle!([T: Value] Once [T] of OnceKind<T>, OnceCommand<T>);

impl<T: Value, const IS_WRITER: bool> Once<T, IS_WRITER> {
    /// The value, if it was written.
    #[must_use]
    pub fn read(&self) -> Option<T> {
        self.port.read(OnceState::get)
    }

    /// Returns true if the value has been written.
    #[must_use]
    pub fn is_some(&self) -> bool {
        self.port.read(OnceState::is_some)
    }

    /// Returns true if the value has not been written yet.
    #[must_use]
    pub fn is_none(&self) -> bool {
        !self.is_some()
    }

    /// Resolves to the value when it is visible on this node; at once if it already is.
    ///
    /// The future keeps the collection open.
    pub fn await_value(&self) -> Wait<T, GroupFailure> {
        let port = self.port.clone();
        // Subscribe before reading, so that no version is missed.
        let mut versions = port.store().published().watch();

        self.port.store().core().wait(async move {
            loop {
                if let Some(value) = port.read(OnceState::get) {
                    return value;
                }
                if versions.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        })
    }

    /// Returns the current state as a plain value, with its version.
    #[must_use]
    pub fn snapshot(&self) -> (OnceState<T>, Version) {
        self.port.keep()
    }
}
