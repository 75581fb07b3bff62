//! What a node replicates.

use bytes::Bytes;

use crate::groups::{
    index::{Index, Term},
    machine::Panicked,
    state::{Item, Step},
};

/// The state that the log is applied to, in the order of the log, by one task.
pub(crate) trait Replicated: Send + Sync + 'static {
    /// Applies an item.
    fn apply(&mut self, term: Term, item: &Item) -> Step;

    /// Shows what was applied since the last time, and what came of it.
    fn publish(&mut self);

    /// The state as it was last published; cheap, since it is called between two items.
    fn freeze(&self) -> Box<dyn Frozen>;

    /// Becomes what an encoded snapshot says.
    fn restore(&mut self, bytes: &[u8]) -> Result<(), StateError>;

    /// Recovers from the panic of a [`Step::Rebuild`]: restores the snapshot, or the start value, and
    /// applies `items`, the last of which has panicked.
    fn rebuild(
        &mut self,
        panicked: Panicked,
        snapshot: Option<&[u8]>,
        items: &[(Term, Item)],
    ) -> Result<(), StateError>;

    /// Becomes the state that the group begins with, which the entry at which [`Step::Begin`] was
    /// returned has completed. On a thread where it may take its time.
    fn begin(&mut self) -> Result<(), StateError> {
        Ok(())
    }

    /// Whether that state is here in part: no snapshot is made until it is complete.
    fn is_beginning(&self) -> bool {
        false
    }

    /// The number of the last command that was applied.
    fn index(&self) -> Index;
}

/// A state that does not change any more.
pub(crate) trait Frozen: Send {
    /// On a thread where it may take its time.
    fn encode(self: Box<Self>) -> Result<Bytes, StateError>;
}

/// A state could not be encoded, or made of what was received.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct StateError(pub(crate) String);
