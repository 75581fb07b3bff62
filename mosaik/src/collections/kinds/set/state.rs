//! A set's state: a plain value.

use std::{fmt, sync::Arc};

use super::{command::SetCommand, encoding::SET};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::{
            CollectionKind, Columns, CommandContext, ExpiryIndex, ExpiryTrigger, KeyWrite,
            KindEncoding, MAX_EVENTS, OwnedEntry, Owner, Redo, RowChange, RowInput, RowSink,
            StateWriter, row_command, row_removal,
        },
        table::{EntryTable, TableEvent, op, written_keys},
        types::{slot::Keyed, value::Key, wire::Malformed},
    },
    groups::member::content::RowCommand,
    id::PeerId,
    schema::{DecodeError, Schema, checked_schema_of},
    util::blob::BlobSlice,
};

/// The contents of a set at one version: a plain value that is cheap to clone.
pub struct SetState<T>(pub(super) EntryTable<T, ()>);

/// A change of a set. Inserting a present value or removing an absent one is not a change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SetChange<T> {
    /// A value was added.
    Inserted(T),
    /// A value was removed or has expired.
    Removed(T),
    /// All values are gone.
    Cleared,
}

#[doc(hidden)]
#[derive(Debug)]
pub struct SetKind<T>(std::marker::PhantomData<fn() -> T>);

impl<T: Key> CollectionKind for SetKind<T> {
    type State = SetState<T>;
    type Event = TableEvent<T, ()>;

    const REDO: Option<Redo<Self::State, Self::Event>> = Some(|state, events| state.0.redo(events));

    const LOOKUPS: &[u8] = &[op::CONTAINS, op::LEN];
    const METHODS: &[&str] = op::METHODS;
    const BULK_REMOVALS: &[u8] = &[op::CLEAR];

    fn encoding() -> &'static KindEncoding {
        &SET
    }

    fn schemas() -> Vec<Arc<Schema>> {
        vec![checked_schema_of::<T>()]
    }

    fn columns() -> Columns {
        vec![("value", checked_schema_of::<T>())]
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        state.0.iter().all(|entry| row(&[entry.key_bytes()]));
    }

    fn row_change(event: &Self::Event) -> RowChange {
        event.row_change(1)
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        match row.is_removal {
            false => row_command(&SetCommand::<T>::Insert(row.cell()?)),
            true => row_removal(&SetCommand::<T>::Remove(row.cell()?)),
        }
    }

    fn step(
        state: &mut SetState<T>,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        state.0.step(step)
    }

    fn adopt(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        state.0.adopt(step)
    }

    fn restate_owned(state: &Self::State, owner: PeerId, out: &mut dyn StateWriter) {
        state.0.encode_owned(owner, out);
    }

    fn owned_entries(state: &Self::State, owner: &Owner) -> Vec<OwnedEntry> {
        state.0.owned_entries(owner)
    }

    fn written_keys(
        command: &[u8],
        on_write: &mut dyn FnMut(KeyWrite<'_>),
    ) -> Result<(), Malformed> {
        written_keys(command, on_write)
    }

    fn len(state: &SetState<T>) -> usize {
        state.0.len()
    }

    fn stored_len(state: &Self::State) -> usize {
        state.0.stored_len()
    }

    fn size(state: &SetState<T>) -> usize {
        state.0.size()
    }

    fn stored_size(state: &Self::State) -> usize {
        state.0.stored_size()
    }

    fn encode(state: &SetState<T>, out: &mut dyn StateWriter) {
        state.0.encode(out);
    }

    fn decode(bytes: BlobSlice<'_>) -> Result<SetState<T>, DecodeError> {
        EntryTable::decode(bytes).map(SetState)
    }

    fn decode_over(bytes: BlobSlice<'_>, old: &SetState<T>) -> Result<SetState<T>, DecodeError> {
        EntryTable::decode_over(bytes, &old.0).map(SetState)
    }

    /// Listeners do not receive a change of expiry alone.
    fn is_emitted(event: &Self::Event) -> bool {
        !matches!(
            event,
            TableEvent::Inserted { before: Some(_), .. }
                | TableEvent::Hidden { count: ..=MAX_EVENTS, .. }
        )
    }

    fn event_bytes(event: &Self::Event) -> usize {
        event.bytes()
    }

    fn expiries(state: &SetState<T>) -> Option<&ExpiryIndex> {
        Some(state.0.expiries())
    }

    fn end(state: &mut SetState<T>, trigger: &ExpiryTrigger, events: &mut dyn FnMut(Self::Event)) {
        state.0.end(trigger, events);
    }
}

impl<T: Key> ChangeSource for SetKind<T> {
    type Change = SetChange<T>;

    fn to_change(event: TableEvent<T, ()>) -> SetChange<T> {
        match event {
            TableEvent::Inserted { entry, .. } => SetChange::Inserted(entry.0.key.clone()),
            TableEvent::Removed(entry) | TableEvent::Expired(entry) => {
                SetChange::Removed(entry.0.key.clone())
            }
            TableEvent::Cleared => SetChange::Cleared,
            TableEvent::Hidden { .. } => unreachable!("the change buffer drops it"),
        }
    }
}

impl<T: Key> SetState<T> {
    /// Returns the table value of an encoded element: empty bytes if it is present, else `None`.
    pub(super) fn value_of(&self, value: &[u8]) -> Option<Vec<u8>> {
        self.0.value_of(value).map(<[u8]>::to_vec)
    }

    /// Returns the number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns true if the set contains `value`.
    #[must_use]
    pub fn contains(&self, value: &T) -> bool {
        self.0.get(value).is_some()
    }

    /// Returns true if `other` contains every value of this set.
    #[must_use]
    pub fn is_subset(&self, other: &Self) -> bool {
        self.0.is_subset(&other.0)
    }

    /// All values, in the order in which every member has them.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + '_ {
        self.0.iter().map(|entry| &entry.key)
    }

    /// Converts each value, for a [migration](crate::guide::upgrading). Values keep their expiry.
    ///
    /// # Panics
    /// If two values become one, or a new one cannot be encoded. That fails the migration.
    #[must_use]
    pub fn map<U: Key>(&self, mut convert: impl FnMut(&T) -> U) -> SetState<U> {
        SetState(self.0.map(|value, ()| (convert(value), ())))
    }
}

/// For a migration. No value expires.
impl<T: Key> FromIterator<T> for SetState<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        let mut table = EntryTable::default();
        values.into_iter().for_each(|value| table.set_migrated((value, ()), None));
        Self(table)
    }
}

impl<T> Clone for SetState<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// States are equal if they hold the same values, compared by encoding.
impl<T> PartialEq for SetState<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T> Eq for SetState<T> {}

impl<T> Default for SetState<T> {
    fn default() -> Self {
        Self(EntryTable::default())
    }
}

impl<T: Key + fmt::Debug> fmt::Debug for SetState<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
