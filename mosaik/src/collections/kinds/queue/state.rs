//! A queue's state: a plain value.

use std::{any::TypeId, borrow::Cow, fmt, sync::Arc};

use bytes::BytesMut;

use super::{
    command::QueueCommand,
    encoding::QUEUE,
    entries::Entries,
    entry::{QueueEntry, QueueEvent},
    step::op,
};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::{
            CollectionKind, Columns, CommandContext, ElementSearch, KindEncoding, RowChange,
            RowInput, RowSink, StateWriter, row_command, row_removal,
        },
        types::{
            value::{Key, OrderedKey, Value},
            wire::Malformed,
        },
    },
    groups::member::content::RowCommand,
    schema::{DecodeError, Schema, checked_schema_of},
    util::blob::BlobSlice,
};

/// The contents of a queue at one version: a plain value that is cheap to clone.
pub struct QueueState<P, K, V>(pub(super) Entries<P, K, V>);

/// A change of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueChange<P, K, V> {
    /// A key was inserted or updated, possibly with the same priority and value.
    Inserted {
        /// Its priority now.
        priority: P,
        /// The key.
        key: K,
        /// Its value now.
        value: V,
        /// Its priority and value before.
        before: Option<(P, V)>,
    },
    /// A key was removed.
    Removed {
        /// The priority that it had.
        priority: P,
        /// The key.
        key: K,
        /// The value that it had.
        value: V,
    },
    /// The key with the lowest priority was evicted because the queue exceeded its bound. If it is
    /// the key just inserted, its `Inserted` change comes first.
    Evicted {
        /// The priority that it had.
        priority: P,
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
pub struct QueueKind<P, K, V, const CAP: u64>(std::marker::PhantomData<fn() -> (P, K, V)>);

impl<P: OrderedKey, K: Key, V: Value, const CAP: u64> CollectionKind for QueueKind<P, K, V, CAP> {
    type State = QueueState<P, K, V>;
    type Event = QueueEvent<P, K, V>;

    const METHODS: &[&str] = &[
        "insert",
        "extend",
        "remove",
        "remove_keys",
        "clear",
        "compare_exchange_value",
        "update_priority",
        "update_value",
        "remove_range",
        "pop_min",
        "pop_max",
    ];
    const BULK_REMOVALS: &[u8] = &[op::CLEAR, op::REMOVE_RANGE];

    fn name() -> Cow<'static, str> {
        if CAP == u64::MAX { "queue".into() } else { format!("queue/{CAP}").into() }
    }

    fn encoding() -> &'static KindEncoding {
        &QUEUE
    }

    fn schemas() -> Vec<Arc<Schema>> {
        vec![checked_schema_of::<P>(), checked_schema_of::<K>(), checked_schema_of::<V>()]
    }

    fn columns() -> Columns {
        vec![
            ("key", checked_schema_of::<K>()),
            ("priority", checked_schema_of::<P>()),
            ("value", checked_schema_of::<V>()),
        ]
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        state.0.iter().all(|entry| row(&entry.cells()));
    }

    fn row_change(event: &Self::Event) -> RowChange {
        match event {
            QueueEvent::Inserted { entry, .. } => RowChange::new("inserted", &entry.0.cells()),
            QueueEvent::Removed(entry) => RowChange::new("removed", &entry.0.cells()),
            QueueEvent::Evicted(entry) => RowChange::new("evicted", &entry.0.cells()),
            QueueEvent::Cleared => RowChange::new("cleared", &[]),
        }
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        let key = row.cell()?;
        match row.is_removal {
            false => row_command(&QueueCommand::<P, K, V>::Insert(row.cell()?, key, row.cell()?)),
            true => row_removal(&QueueCommand::<P, K, V>::Remove(key)),
        }
    }

    /// The priority's `Ord` runs while the indexes are being changed.
    fn is_fragile() -> bool {
        !is_plain::<P>()
    }

    fn step(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        state.0.step(step, CAP)
    }

    fn note(state: &Self::State, step: &CommandContext<'_, Self::Event>, note: &mut BytesMut) {
        state.0.note(step.input, note);
    }

    fn replay(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
        note: &[u8],
        _: &mut ElementSearch,
    ) -> Result<(), Malformed> {
        state.0.replay(step, note, CAP)
    }

    fn adopt(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        state.0.adopt(step, CAP)
    }

    fn len(state: &Self::State) -> usize {
        state.0.len()
    }

    fn size(state: &Self::State) -> usize {
        state.0.size()
    }

    fn encode(state: &Self::State, out: &mut dyn StateWriter) {
        state.0.encode(out);
    }

    fn decode(bytes: BlobSlice<'_>) -> Result<Self::State, DecodeError> {
        Entries::decode(bytes, CAP).map(QueueState)
    }

    fn is_overwrite(event: &Self::Event) -> bool {
        matches!(event, QueueEvent::Inserted { entry, before: Some(before) }
            if entry.0.value_bytes() != before.0.value_bytes())
    }

    fn event_bytes(event: &Self::Event) -> usize {
        event.bytes()
    }
}

impl<P: OrderedKey, K: Key, V: Value, const CAP: u64> ChangeSource for QueueKind<P, K, V, CAP> {
    type Change = QueueChange<P, K, V>;

    fn to_change(event: QueueEvent<P, K, V>) -> QueueChange<P, K, V> {
        match event {
            QueueEvent::Inserted { entry, before } => {
                let (priority, key, value) = entry.0.triple();
                let before =
                    before.map(|before| (before.0.priority.clone(), before.0.value.clone()));
                QueueChange::Inserted { priority, key, value, before }
            }
            QueueEvent::Removed(entry) => {
                let (priority, key, value) = entry.0.triple();
                QueueChange::Removed { priority, key, value }
            }
            QueueEvent::Evicted(entry) => {
                let (priority, key, value) = entry.0.triple();
                QueueChange::Evicted { priority, key, value }
            }
            QueueEvent::Cleared => QueueChange::Cleared,
        }
    }
}

/// Returns true if the `Ord` and `Clone` of `P` are known never to panic.
fn is_plain<P: 'static>() -> bool {
    macro_rules! is_one_of {
        ($($plain:ty),*) => { [$(TypeId::of::<$plain>()),*].contains(&TypeId::of::<P>()) };
    }
    is_one_of!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize, char, String)
}

impl<P: OrderedKey, K: Key, V: Value> QueueState<P, K, V> {
    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if the queue is empty.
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
        self.0.get(key).map(|entry| entry.value.clone())
    }

    /// The priority of a key.
    #[must_use]
    pub fn get_priority(&self, key: &K) -> Option<P> {
        self.0.get(key).map(|entry| entry.priority.clone())
    }

    /// The oldest entry with the lowest priority.
    #[must_use]
    pub fn get_min(&self) -> Option<(P, K, V)> {
        self.0.min().map(|entry| entry.triple())
    }

    /// The oldest entry with the highest priority.
    #[must_use]
    pub fn get_max(&self) -> Option<(P, K, V)> {
        self.0.max().map(|entry| entry.triple())
    }

    /// The lowest priority.
    #[must_use]
    pub fn min_priority(&self) -> Option<P> {
        self.0.min().map(|entry| entry.priority.clone())
    }

    /// The highest priority.
    #[must_use]
    pub fn max_priority(&self) -> Option<P> {
        self.0.max().map(|entry| entry.priority.clone())
    }

    /// All entries, the lowest priority first and the oldest first among equals.
    pub fn iter(&self) -> impl Iterator<Item = (&P, &K, &V)> + '_ {
        self.0.iter().map(|entry| (&entry.priority, &entry.key, &entry.value))
    }

    /// All entries, the highest priority first and the oldest first among equals.
    pub fn iter_desc(&self) -> impl Iterator<Item = (&P, &K, &V)> + '_ {
        let mut entries = self.0.iter().rev().peekable();
        let mut equals = std::vec::Vec::new();

        std::iter::from_fn(move || {
            if equals.is_empty() {
                equals.extend(entries.next());
                while let Some(first) = equals.first()
                    && let Some(next) = entries.next_if(|next| next.priority == first.priority)
                {
                    equals.push(next);
                }
            }

            equals.pop().map(|entry| (&entry.priority, &entry.key, &entry.value))
        })
    }

    /// Converts each entry, for a [migration](crate::guide::upgrading). Equal priorities keep their order.
    ///
    /// # Panics
    /// If two keys become one, or a new entry cannot be encoded. That fails the migration.
    #[must_use]
    pub fn map<Q: OrderedKey, L: Key, W: Value>(
        &self,
        mut convert: impl FnMut(&P, &K, &V) -> (Q, L, W),
    ) -> QueueState<Q, L, W> {
        let mut entries = Entries::default();
        for (priority, key, value) in self.iter() {
            entries.put(QueueEntry::migrated(convert(priority, key, value)), &mut |_| {});
        }
        assert!(entries.len() == self.len(), "two keys of a queue have become one");
        QueueState(entries)
    }
}

impl<P, K, V> Clone for QueueState<P, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// States are equal if they hold the same entries in the same order, compared by encoding.
impl<P: OrderedKey, K: Key, V: Value> PartialEq for QueueState<P, K, V> {
    fn eq(&self, other: &Self) -> bool {
        let mut pairs = self.0.iter().zip(other.0.iter());
        self.len() == other.len() && pairs.all(|(one, other)| **one.encoded() == **other.encoded())
    }
}

impl<P: OrderedKey, K: Key, V: Value> Eq for QueueState<P, K, V> {}

impl<P, K, V> Default for QueueState<P, K, V> {
    fn default() -> Self {
        Self(Entries::default())
    }
}

impl<P, K, V> fmt::Debug for QueueState<P, K, V>
where
    P: OrderedKey + fmt::Debug,
    K: Key + fmt::Debug,
    V: Value + fmt::Debug,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
