//! A map's state: a plain value.

use std::{fmt, sync::Arc};

use super::{command::MapCommand, encoding::MAP};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::{
            CollectionKind, Columns, CommandContext, ExpiryIndex, ExpiryTrigger, KeyWrite,
            KindEncoding, MAX_EVENTS, OwnedEntry, Owner, Redo, RowChange, RowInput, RowSink,
            StateWriter, row_command, row_removal,
        },
        table::{EntryTable, TableEvent, op, written_keys},
        types::{
            slot::Keyed,
            value::{Key, Value},
            wire::Malformed,
        },
    },
    groups::member::content::RowCommand,
    id::PeerId,
    schema::{DecodeError, Schema, checked_schema_of},
    util::blob::BlobSlice,
};

/// The contents of a map at one version: a plain value that is cheap to clone.
pub struct MapState<K, V>(pub(super) EntryTable<K, V>);

/// A change of a map.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapChange<K, V> {
    /// A key was inserted or overwritten, possibly with an equal value.
    Inserted {
        /// The key.
        key: K,
        /// Its value now.
        value: V,
        /// Its value before.
        before: Option<V>,
    },
    /// A key was removed or has expired.
    Removed {
        /// The key.
        key: K,
        /// The value that it had.
        value: V,
    },
    /// All keys are gone.
    Cleared,
}

#[doc(hidden)]
#[derive(Debug)]
pub struct MapKind<K, V>(std::marker::PhantomData<fn() -> (K, V)>);

impl<K: Key, V: Value> CollectionKind for MapKind<K, V> {
    type State = MapState<K, V>;
    type Event = TableEvent<K, V>;

    const REDO: Option<Redo<Self::State, Self::Event>> = Some(|state, events| state.0.redo(events));

    const LOOKUPS: &[u8] = &[op::GET, op::CONTAINS, op::LEN];
    const METHODS: &[&str] = op::METHODS;
    const BULK_REMOVALS: &[u8] = &[op::CLEAR];

    fn encoding() -> &'static KindEncoding {
        &MAP
    }

    fn schemas() -> Vec<Arc<Schema>> {
        vec![checked_schema_of::<K>(), checked_schema_of::<V>()]
    }

    fn columns() -> Columns {
        vec![("key", checked_schema_of::<K>()), ("value", checked_schema_of::<V>())]
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        state.0.iter().all(|entry| row(&[entry.key_bytes(), entry.value_bytes()]));
    }

    fn row_change(event: &Self::Event) -> RowChange {
        event.row_change(2)
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        match row.is_removal {
            false => row_command(&MapCommand::<K, V>::Insert(row.cell()?, row.cell()?)),
            true => row_removal(&MapCommand::<K, V>::Remove(row.cell()?)),
        }
    }

    fn step(
        state: &mut MapState<K, V>,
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

    fn len(state: &MapState<K, V>) -> usize {
        state.0.len()
    }

    fn stored_len(state: &Self::State) -> usize {
        state.0.stored_len()
    }

    fn size(state: &MapState<K, V>) -> usize {
        state.0.size()
    }

    fn stored_size(state: &Self::State) -> usize {
        state.0.stored_size()
    }

    fn encode(state: &MapState<K, V>, out: &mut dyn StateWriter) {
        state.0.encode(out);
    }

    fn decode(bytes: BlobSlice<'_>) -> Result<MapState<K, V>, DecodeError> {
        EntryTable::decode(bytes).map(MapState)
    }

    fn decode_over(
        bytes: BlobSlice<'_>,
        old: &MapState<K, V>,
    ) -> Result<MapState<K, V>, DecodeError> {
        EntryTable::decode_over(bytes, &old.0).map(MapState)
    }

    /// Listeners do not receive a change of expiry alone.
    fn is_emitted(event: &Self::Event) -> bool {
        !matches!(
            event,
            TableEvent::Inserted { renews: true, .. }
                | TableEvent::Hidden { count: ..=MAX_EVENTS, .. }
        )
    }

    fn is_overwrite(event: &Self::Event) -> bool {
        match event {
            TableEvent::Inserted { entry, before: Some(before), .. } => {
                entry.0.value_bytes() != before.0.value_bytes()
            }
            TableEvent::Removed(_) => true,
            _ => false,
        }
    }

    fn event_bytes(event: &Self::Event) -> usize {
        event.bytes()
    }

    fn expiries(state: &MapState<K, V>) -> Option<&ExpiryIndex> {
        Some(state.0.expiries())
    }

    fn end(
        state: &mut MapState<K, V>,
        trigger: &ExpiryTrigger,
        events: &mut dyn FnMut(Self::Event),
    ) {
        state.0.end(trigger, events);
    }
}

impl<K: Key, V: Value> ChangeSource for MapKind<K, V> {
    type Change = MapChange<K, V>;

    fn to_change(event: TableEvent<K, V>) -> MapChange<K, V> {
        match event {
            TableEvent::Inserted { entry, before, .. } => MapChange::Inserted {
                key: entry.0.key.clone(),
                value: entry.0.copy(),
                before: before.map(|before| before.0.copy()),
            },
            TableEvent::Removed(entry) | TableEvent::Expired(entry) => {
                MapChange::Removed { key: entry.0.key.clone(), value: entry.0.copy() }
            }
            TableEvent::Cleared => MapChange::Cleared,
            TableEvent::Hidden { .. } => unreachable!("the change buffer drops it"),
        }
    }
}

impl<K: Key, V: Value> MapState<K, V> {
    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if the map is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns true if the key is present.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.0.get(key).is_some()
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<V> {
        self.0.get(key).map(|entry| entry.value().clone())
    }

    /// Returns the encoded value of an encoded key.
    pub(super) fn value_of(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.value_of(key).map(<[u8]>::to_vec)
    }

    /// Returns the value of a key and its stored encoding.
    pub(super) fn keep(&self, key: &K) -> Option<(V, Vec<u8>)> {
        self.0.get(key).map(|entry| (entry.value().clone(), entry.value_bytes().to_vec()))
    }

    /// All entries, in the order in which every member has them.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + '_ {
        self.0.iter().map(|entry| (&entry.key, entry.value()))
    }

    /// Converts each entry, for a [migration](crate::guide::upgrading). Entries keep their expiry.
    ///
    /// # Panics
    /// If two keys become one, or a new entry cannot be encoded. That fails the migration.
    #[must_use]
    pub fn map<L: Key, W: Value>(&self, convert: impl FnMut(&K, &V) -> (L, W)) -> MapState<L, W> {
        MapState(self.0.map(convert))
    }
}

/// For a migration. The last value of a key counts, and no entry expires.
impl<K: Key, V: Value> FromIterator<(K, V)> for MapState<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut table = EntryTable::default();
        entries.into_iter().for_each(|entry| table.set_migrated(entry, None));
        Self(table)
    }
}

impl<K, V> Clone for MapState<K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// States are equal if they hold the same keys and values, compared by encoding.
impl<K, V> PartialEq for MapState<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<K, V> Eq for MapState<K, V> {}

impl<K, V> Default for MapState<K, V> {
    fn default() -> Self {
        Self(EntryTable::default())
    }
}

impl<K: Key + fmt::Debug, V: Value + fmt::Debug> fmt::Debug for MapState<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
