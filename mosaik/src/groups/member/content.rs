//! The entries of a collection as rows of encoded cells, for operators that lack its types.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::full::FullCause;
use crate::{
    groups::{GroupCaller, Index, MemberState},
    id::GroupId,
    schema::{
        self,
        declaration::{Declarations, TypeReport},
    },
};

/// A collection, or one field of a replicated struct.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FieldReport {
    /// The name of the field; empty for a stand-alone collection.
    pub name: String,
    /// Its kind, such as `map`.
    pub kind: String,
    /// The number of its entries.
    pub len: u64,
    /// The parts of an entry, such as `key` and `value`. The first one identifies it.
    pub columns: Vec<TypeReport>,
}

/// Selects entries of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowFilter {
    /// The number of the field; `None` for all.
    pub(crate) field: Option<u32>,
    /// The encoding of the first column.
    pub(crate) key: Option<Bytes>,
    /// True if a change at another key may move an entry to this one, as in a vector.
    pub(crate) is_key_a_position: bool,
    /// The most entries of one field.
    pub(crate) limit: u32,
}

impl RowFilter {
    pub(crate) fn selects_field(&self, field: u32) -> bool {
        self.field.is_none_or(|wanted| wanted == field)
    }

    pub(crate) fn selects_key(&self, key: &[u8]) -> bool {
        self.key.as_ref().is_none_or(|wanted| wanted == key)
    }
}

/// The selected entries of one field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncodedField {
    pub(crate) field: u32,
    /// The number of all its entries.
    pub(crate) len: u64,
    /// The cells of the selected entries, row after row, each with its length in front.
    pub(crate) cells: Bytes,
}

/// One change of a field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncodedChange {
    pub(crate) version: u64,
    pub(crate) field: u32,
    /// The event, such as `inserted`.
    pub(crate) change: String,
    /// The cells that it concerns, by the numbers of their columns.
    pub(crate) cells: Vec<(u8, Bytes)>,
}

/// An operator's write of one entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowWrite {
    pub(crate) field: u32,
    /// True if the entry is removed, and false if it is put.
    pub(crate) is_removal: bool,
    /// The encoded parts of the entry, or those that identify it.
    pub(crate) cells: Vec<Bytes>,
}

impl RowWrite {
    /// The most cells of a write.
    const MAX_CELLS: usize = 8;

    /// Returns `None` if the bytes are malformed.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        // Empty cells take a byte each on the wire, and far more in memory.
        let (_, _, cells): (u32, bool, usize) = schema::decode_prefix(bytes).ok()?;
        if cells > Self::MAX_CELLS {
            return None;
        }

        schema::decode(bytes).ok()
    }
}

/// The command that carries out a [`RowWrite`].
#[derive(Debug)]
pub struct RowCommand {
    pub(crate) encoded: Bytes,
    /// The error if the command responds with `false` or `None`, and so has changed nothing.
    pub(crate) unchanged: Option<&'static str>,
}

/// Returns the changes since its last call up to a version, or `None` if some of them are no longer known.
pub(crate) type ChangeCursor = Box<dyn FnMut(Index) -> Option<Vec<EncodedChange>> + Send>;

/// Returns false for a command that would take a collection beyond its limit, after those that have passed,
/// or that pushes to a full topic.
pub(crate) type GrowthCheck = Box<dyn FnMut(&[u8]) -> bool>;

/// A member's copy of a collection.
pub(crate) trait CollectionContent: Send + Sync {
    fn fields(&self, group: GroupId, declarations: &mut Declarations) -> Vec<FieldReport>;

    /// Returns the current version and its selected entries, up to `bytes` in all. It may visit
    /// every entry, so it is called on a thread that may block.
    fn read(&self, filter: &RowFilter, bytes: usize) -> (Index, Vec<EncodedField>);

    /// Returns the command for a write, or the reason why it does not fit. It runs the user's code, so
    /// it is called on a thread that may block.
    fn command(&self, write: &RowWrite) -> Result<RowCommand, String>;

    /// Returns true if [`Self::evaluate`] takes about constant time for this command.
    fn is_lookup(&self, command: &[u8]) -> bool;

    /// Returns true for a command of a topic's subscriber, also within a transaction.
    fn changes_cursor(&self, command: &[u8]) -> bool;

    /// Runs a command of one field on a copy of the state. Returns the version and the response, or `None`
    /// if it is refused. It may visit every entry.
    fn evaluate(&self, member: &MemberState, command: &[u8]) -> Option<(Index, Bytes)>;

    /// Returns about the encoded size of the state, in constant time.
    fn bytes(&self) -> u64;

    /// Returns the cursors for which its topics take no more items.
    fn full_cause(&self) -> FullCause;

    fn growth_check(&self, core: &GroupCaller, time_us: u64) -> GrowthCheck;

    fn has_deadlines(&self) -> bool;

    /// Returns a cursor over the changes after a version.
    fn changes_after(&self, version: Index) -> ChangeCursor;

    /// Watches the version, which is sent after its changes.
    fn versions(&self) -> watch::Receiver<Index>;
}
