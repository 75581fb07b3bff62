//! The types that a replicated struct accepts as fields.

use serde::{Serialize, de::DeserializeOwned};

use super::{CollectionKind, Port, TxCore};
use crate::collections::Command;

/// A field of a replicated struct: a collection, or any value, which is kept in a cell.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a field of a replicated struct",
    label = "neither a collection nor a value that can be replicated",
    note = "a field is a collection (`Map`, `Vec`, `Set`, `Cell`, `Once`, `PriorityQueue`, \
            `WorkQueue`, `Topic`, `Locks`) or a value with `Clone` and serde's `Serialize` and `Deserialize`, which is kept in a \
            `Cell`; `#[mosaik::data]` adds the serde part"
)]
pub trait Collection {
    /// The collection kind that implements the field.
    type Kind: CollectionKind;
    /// The handle that writes.
    type Writer;
    /// The handle that reads.
    type Reader;
    /// The view of the field within a transaction.
    type Tx<'a>;
    /// The type that represents a write to the field.
    type Command: Command + Clone + Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Creates the writing handle of a field.
    fn writer_on(port: Port<Self::Kind>) -> Self::Writer;

    /// Creates the reading handle of a field.
    fn reader_on(port: Port<Self::Kind>) -> Self::Reader;

    /// The field in a transaction.
    fn tx(core: &TxCore, field: u32) -> Self::Tx<'_>;
}

/// The state type of a field.
pub type StateOf<C> = <<C as Collection>::Kind as CollectionKind>::State;

/// The type of a field with `#[topic]`.
#[diagnostic::on_unimplemented(
    message = "`#[topic]` goes on a field of the type `mosaik::collections::Topic<T>`, not `{Self}`"
)]
pub trait TopicField {}
