//! The interface of a collection kind: a state, encoded commands and events.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use bytes::{Bytes, BytesMut};

use super::{
    KindEncoding, StateWriter,
    expiry::{ExpiryIndex, ExpiryTrigger, Owner},
    jobs::WorkCounts,
    rows::{Columns, RowChange, RowInput, RowSink},
};
use crate::{
    collections::types::wire::{CommandReader, Malformed},
    groups::{Keep, MemberState, member::content::RowCommand, services::clients::ClientAccess},
    id::PeerId,
    schema::{DecodeError, Schema},
    util::blob::BlobSlice,
};

/// A kind of collection with its element types.
///
/// The state depends only on the log: [`Self::step`] must do the same on every member.
pub trait CollectionKind: Sized + 'static {
    /// The contents: a plain value that is cheap to clone.
    type State: Clone + Default + Send + Sync + 'static;
    /// A change of the state.
    type Event: Clone + Send + Sync + 'static;

    /// Replays events on a state equal to the one they came from. Set by kinds whose state is cheap
    /// to clone but expensive to change after cloning.
    const REDO: Option<Redo<Self::State, Self::Event>> = None;

    /// The name of the method that sends each opcode, for the report of a replay.
    const METHODS: &[&str];

    /// The opcodes of the reads that take about constant time, and so need no thread of their own.
    const LOOKUPS: &[u8] = &[];

    /// The opcodes that remove entries without naming them, and have no response.
    const BULK_REMOVALS: &[u8] = &[];

    /// True if its writes cannot be replayed, so that it needs a strict quorum.
    const IS_STRICT: bool = false;

    /// False if its writes are accepted beyond the limit of the state, since removals may need them.
    const IS_LIMITED: bool = true;

    /// Returns the name of the kind, which is part of the group id.
    fn name() -> Cow<'static, str> {
        Self::encoding().name.into()
    }

    /// Returns each place where one of its encodings holds a value.
    fn encoding() -> &'static KindEncoding;

    /// Returns the wire schemas of the element types.
    fn schemas() -> Vec<Arc<Schema>>;

    /// Returns the parts of an entry, as operators see it. The first identifies the entry.
    fn columns() -> Columns;

    /// Passes the cells of each entry to `row`, until that returns false.
    fn rows(state: &Self::State, row: RowSink<'_>);

    /// Describes an event by the cells that it concerns.
    fn row_change(event: &Self::Event) -> RowChange;

    /// Returns the command that puts or removes an operator's entry.
    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String>;

    /// Returns true if a panic in user code can leave the state half changed. A backup is then kept
    /// while a command is applied. Other kinds run user code before they change anything.
    fn is_fragile() -> bool {
        false
    }

    /// Applies a command. A malformed command changes nothing.
    fn step(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed>;

    /// Before a command: appends what [`Self::replay`] needs to act on the same element. It appends
    /// nothing if the command will change nothing.
    fn note(_: &Self::State, _: &CommandContext<'_, Self::Event>, _note: &mut BytesMut) {}

    /// Applies a command that has changed the state of another half.
    fn replay(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
        _note: &[u8],
        _: &mut ElementSearch,
    ) -> Result<(), Malformed> {
        Self::step(state, step)
    }

    /// Appends the entries for [`Self::adopt`].
    fn restate(state: &Self::State, out: &mut dyn StateWriter) {
        if !Self::IS_STRICT {
            Self::encode(state, out);
        }
    }

    /// Like [`Self::restate`], for the entries that last while `owner` is a member.
    fn restate_owned(_: &Self::State, _owner: PeerId, _: &mut dyn StateWriter) {}

    /// Returns the entries that last while this run of a node is a member.
    fn owned_entries(_: &Self::State, _: &Owner) -> Vec<OwnedEntry> {
        Vec::new()
    }

    /// Reports the keys that a command may write, if the kind has such entries.
    fn written_keys(_command: &[u8], _: &mut dyn FnMut(KeyWrite<'_>)) -> Result<(), Malformed> {
        Ok(())
    }

    /// Adds those of another state's entries that are missing. A strict kind has no other state.
    fn adopt(_: &mut Self::State, _: CommandContext<'_, Self::Event>) -> Result<(), Malformed> {
        Err(Malformed)
    }

    /// Returns the number of entries.
    fn len(state: &Self::State) -> usize;

    /// Like [`Self::len`], with the entries that have expired and still take memory.
    fn stored_len(state: &Self::State) -> usize {
        Self::len(state)
    }

    /// Returns the number of bytes that [`Self::encode`] appends.
    fn size(state: &Self::State) -> usize;

    /// Returns about [`Self::size`], in constant time. Leases and deadlines do not count, so that they can
    /// change at the limit of the state.
    fn stored_size(state: &Self::State) -> usize {
        Self::size(state)
    }

    /// Appends a state. Equal states yield equal bytes.
    fn encode(state: &Self::State, out: &mut dyn StateWriter);

    /// Reads a state from all of these bytes.
    fn decode(bytes: BlobSlice<'_>) -> Result<Self::State, DecodeError>;

    /// Like [`Self::decode`], for a state that replaces another. Readers keep that meanwhile, so the two
    /// should share the entries that are equal.
    fn decode_over(bytes: BlobSlice<'_>, _old: &Self::State) -> Result<Self::State, DecodeError> {
        Self::decode(bytes)
    }

    /// Returns true if listeners receive this event.
    fn is_emitted(_: &Self::Event) -> bool {
        true
    }

    /// Returns true if the event replaces a value with another, or removes that of a key.
    fn is_overwrite(_: &Self::Event) -> bool {
        false
    }

    /// Returns the number of bytes that an event keeps in memory.
    fn event_bytes(event: &Self::Event) -> usize;

    /// Returns the job counts of a work queue.
    fn jobs(_: &Self::State) -> Option<WorkCounts> {
        None
    }

    /// Returns the deadlines that must not pass early, since a holder relies on them.
    fn leases(_: &Self::State) -> Vec<u64> {
        Vec::new()
    }

    /// Returns a topic's slowest cursor, if that is so far behind that a topic without `keep` is full.
    fn lagging_cursor(_: &Self::State) -> Option<&str> {
        None
    }

    /// Returns the index of expiring entries, if the kind has one.
    fn expiries(_: &Self::State) -> Option<&ExpiryIndex> {
        None
    }

    /// Expires the entries of [`Self::expiries`] that the trigger selects.
    fn end(_: &mut Self::State, _: &ExpiryTrigger, _: &mut dyn FnMut(Self::Event)) {}

    /// Starts the tasks of a new member, and the functions that it serves to clients.
    fn start(_: FieldServices<'_>, _: CurrentState<Self::State>) {}
}

/// Returns the published state of a field. It does not keep the member alive.
pub(crate) type CurrentState<S> = Arc<dyn Fn() -> S + Send + Sync>;

/// The arguments of [`CollectionKind::start`].
#[allow(missing_debug_implementations, reason = "it is taken apart at once")]
pub struct FieldServices<'a> {
    pub(crate) core: &'a Arc<MemberState>,
    pub(crate) access: &'a Arc<ClientAccess>,
    pub(crate) name: &'static str,
    pub(crate) number: u32,
    /// The number of fields in the store.
    pub(crate) fields: u64,
    pub(crate) keep: Vec<Keep>,
}

/// The input and outputs of a command that is being applied.
#[allow(missing_debug_implementations, reason = "it borrows a closure")]
pub struct CommandContext<'a, E> {
    pub(crate) input: CommandReader<'a>,
    pub(crate) at: &'a CommandOrigin,
    /// The buffer for the response.
    pub(crate) response: &'a mut BytesMut,
    /// The callback that receives each change.
    pub(crate) events: &'a mut dyn FnMut(E),
}

/// The log index, time and caller of a command.
#[derive(Clone, Copy, Debug)]
pub struct CommandOrigin {
    pub(crate) index: u64,
    /// The group's time, in microseconds since 1970.
    pub(crate) time_us: u64,
    pub(crate) caller: PeerId,
}

impl CommandOrigin {
    /// Returns the time `span_us` microseconds after the command, or `None` for a span of zero.
    pub(crate) fn later(&self, span_us: u64) -> Option<u64> {
        (span_us > 0).then(|| self.time_us.saturating_add(span_us))
    }
}

/// See [`CollectionKind::REDO`].
pub(crate) type Redo<S, E> = fn(&mut S, &[E]);

/// Speeds up the search for elements that have moved. It lasts for one log entry, so that it is equal on
/// all members, whichever snapshot they started from.
#[derive(Debug, Default)]
pub struct ElementSearch {
    pub(crate) entry: ReplayEntry,
    /// The distance from its first position to the last element that was found.
    pub(crate) shift: isize,
    /// The hashes of all values, and of some that are gone. Built when a search first fails.
    pub(crate) present: Option<HashSet<u64>>,
    /// The identity and id of each job, and of some that are gone. Built by the first search.
    pub(crate) jobs: Option<BTreeSet<(u64, u64)>>,
}

/// The log entry that replays a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplayEntry {
    pub(super) last_index: u64,
    pub(crate) has_distinct_jobs: bool,
}

/// An entry of `insert_while_member`.
#[derive(Debug)]
pub struct OwnedEntry {
    pub(crate) key: Box<[u8]>,
    /// The whole entry, for [`CollectionKind::adopt`].
    pub(crate) encoded: Bytes,
}

/// A command's write of an encoded key, or of all keys.
#[derive(Clone, Copy, Debug)]
pub enum KeyWrite<'a> {
    WhileMember(&'a [u8]),
    Other(&'a [u8]),
    Clear,
}
