//! A vector's state: a plain value.

use std::{fmt, sync::Arc};

use bytes::BytesMut;
use imbl::Vector;

use super::{command::VecCommand, encoding::VEC, step::op};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::{
            CollectionKind, Columns, CommandContext, ElementSearch, KindEncoding, RowChange,
            RowInput, RowSink, StateWriter, cell, element::Element, row_command, row_removal,
        },
        types::{
            value::Value,
            wire::{Malformed, StateReader},
        },
    },
    groups::member::content::RowCommand,
    schema::{DecodeError, Schema, checked_schema_of},
    util::blob::BlobSlice,
};

/// The contents of a vector at one version: a plain value that is cheap to clone.
pub struct VecState<T> {
    pub(super) elements: Vector<Arc<Element<T>>>,
    /// The total encoded length of the elements, including their length prefixes.
    pub(super) bytes: usize,
}

/// A change of a vector. Applying the changes in order to the previous version yields the current
/// contents.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum VecChange<T> {
    /// An element was inserted. Those at and after its index have shifted right by one.
    Inserted {
        /// Its index.
        index: u64,
        /// The inserted element.
        value: T,
    },
    /// An element was removed. Those after it have shifted left by one.
    Removed {
        /// The index that it had.
        index: u64,
        /// The removed element.
        value: T,
    },
    /// Two elements were swapped.
    Swapped {
        /// The index of one.
        one: u64,
        /// The index of the other.
        other: u64,
    },
    /// All but the first `len` elements were removed.
    Truncated {
        /// The new length.
        len: u64,
    },
    /// All elements are gone.
    Cleared,
}

#[doc(hidden)]
#[derive(Debug)]
pub struct VecKind<T>(std::marker::PhantomData<fn() -> T>);

/// An internal change event. Cheap to clone.
#[derive(Clone, Debug)]
pub enum VecEvent<T> {
    Inserted(u64, Arc<Element<T>>),
    Removed(u64, Arc<Element<T>>),
    Swapped(u64, u64),
    Truncated(u64),
    Cleared,
}

impl<T: Value> CollectionKind for VecKind<T> {
    type State = VecState<T>;
    type Event = VecEvent<T>;

    const LOOKUPS: &[u8] = &[op::GET, op::BACK, op::LEN];
    const METHODS: &[&str] = &[
        "push_back",
        "push_front",
        "extend",
        "insert",
        "remove",
        "swap",
        "truncate",
        "pop_back",
        "pop_front",
        "clear",
    ];
    const BULK_REMOVALS: &[u8] = &[op::TRUNCATE, op::CLEAR];

    fn encoding() -> &'static KindEncoding {
        &VEC
    }

    fn schemas() -> std::vec::Vec<Arc<Schema>> {
        vec![checked_schema_of::<T>()]
    }

    fn columns() -> Columns {
        vec![("index", checked_schema_of::<u64>()), ("value", checked_schema_of::<T>())]
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        (0_u64..).zip(&state.elements).all(|(at, element)| row(&[&cell(&at), element.encoded()]));
    }

    fn row_change(event: &Self::Event) -> RowChange {
        match event {
            VecEvent::Inserted(at, element) => {
                RowChange::new("inserted", &[&cell(at), element.encoded()])
            }
            VecEvent::Removed(at, element) => {
                RowChange::new("removed", &[&cell(at), element.encoded()])
            }
            VecEvent::Swapped(one, other) => {
                RowChange::new(format!("swapped with {other}"), &[&cell(one)])
            }
            VecEvent::Truncated(len) => RowChange::new(format!("truncated to {len}"), &[]),
            VecEvent::Cleared => RowChange::new("cleared", &[]),
        }
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        match row.is_removal {
            false => row_command(&VecCommand::<T>::PushBack(row.cell()?)),
            true => row_removal(&VecCommand::<T>::Remove(row.cell()?)),
        }
    }

    fn step(
        state: &mut VecState<T>,
        step: CommandContext<'_, VecEvent<T>>,
    ) -> Result<(), Malformed> {
        state.step(step)
    }

    fn note(state: &Self::State, step: &CommandContext<'_, Self::Event>, note: &mut BytesMut) {
        state.note(step.input, note);
    }

    fn replay(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
        note: &[u8],
        search: &mut ElementSearch,
    ) -> Result<(), Malformed> {
        state.replay(step, note, search)
    }

    fn adopt(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        state.extend(step.input, step.events)
    }

    fn len(state: &VecState<T>) -> usize {
        state.len()
    }

    fn size(state: &VecState<T>) -> usize {
        state.bytes
    }

    /// One element after the other.
    fn encode(state: &VecState<T>, out: &mut dyn StateWriter) {
        for element in &state.elements {
            element.put_framed(out);
            out.end_entry();
        }
    }

    fn decode(bytes: BlobSlice<'_>) -> Result<VecState<T>, DecodeError> {
        Self::decode_over(bytes, &VecState::default())
    }

    /// Shares the elements that have kept their positions.
    fn decode_over(bytes: BlobSlice<'_>, old: &VecState<T>) -> Result<VecState<T>, DecodeError> {
        let refused = |Malformed| -> DecodeError { serde::de::Error::custom("no elements") };
        let mut state = VecState::default();
        let mut input = StateReader::new(bytes);
        let mut old = old.elements.iter();

        while !input.is_empty() {
            let element = input.take(|input| Element::decode(input.bytes()?)).map_err(refused)?;
            let equal = old.next().filter(|old| old.encoded() == element.encoded());
            state.elements.push_back(equal.cloned().unwrap_or(element));
        }

        state.bytes = bytes.len();
        Ok(state)
    }

    fn event_bytes(event: &VecEvent<T>) -> usize {
        match event {
            VecEvent::Inserted(_, element) | VecEvent::Removed(_, element) => element.bytes(),
            VecEvent::Swapped(..) | VecEvent::Truncated(_) | VecEvent::Cleared => 0,
        }
    }
}

impl<T: Value> ChangeSource for VecKind<T> {
    type Change = VecChange<T>;

    fn to_change(event: VecEvent<T>) -> VecChange<T> {
        match event {
            VecEvent::Inserted(index, element) => {
                VecChange::Inserted { index, value: element.copy() }
            }
            VecEvent::Removed(index, element) => {
                VecChange::Removed { index, value: element.copy() }
            }
            VecEvent::Swapped(one, other) => VecChange::Swapped { one, other },
            VecEvent::Truncated(len) => VecChange::Truncated { len },
            VecEvent::Cleared => VecChange::Cleared,
        }
    }
}

impl<T: Value> VecState<T> {
    /// Returns the number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        self.elements.len()
    }

    /// Returns true if the vector is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// The element at this index, counted from 0.
    #[must_use]
    pub fn get(&self, index: u64) -> Option<T> {
        self.at(index).map(|element| element.value().clone())
    }

    /// The first element.
    #[must_use]
    pub fn front(&self) -> Option<T> {
        self.elements.front().map(|element| element.value().clone())
    }

    /// The last element.
    #[must_use]
    pub fn back(&self) -> Option<T> {
        self.elements.back().map(|element| element.value().clone())
    }

    /// Returns true if an element equals `value`.
    #[must_use]
    pub fn contains(&self, value: &T) -> bool
    where
        T: PartialEq,
    {
        self.index_of(value).is_some()
    }

    /// The index of the first element that is equal to this.
    #[must_use]
    pub fn index_of(&self, value: &T) -> Option<u64>
    where
        T: PartialEq,
    {
        self.iter().position(|element| element == value).map(|index| index as u64)
    }

    /// All elements in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator + '_ {
        self.elements.iter().map(|element| element.value())
    }

    /// Converts each element, for a [migration](crate::guide::upgrading).
    ///
    /// # Panics
    /// If a new element cannot be encoded. That fails the migration.
    #[must_use]
    pub fn map<U: Value>(&self, convert: impl FnMut(&T) -> U) -> VecState<U> {
        self.iter().map(convert).collect()
    }

    pub(super) fn at(&self, index: u64) -> Option<&Arc<Element<T>>> {
        self.elements.get(usize::try_from(index).ok()?)
    }
}

/// For a migration.
impl<T: Value> FromIterator<T> for VecState<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        let elements: Vector<_> = values.into_iter().map(Element::migrated).collect();
        Self { bytes: elements.iter().map(|element| element.framed_len()).sum(), elements }
    }
}

impl<T> Clone for VecState<T> {
    fn clone(&self) -> Self {
        Self { elements: self.elements.clone(), bytes: self.bytes }
    }
}

/// States are equal if they hold the same elements in the same order, compared by encoding.
impl<T> PartialEq for VecState<T> {
    fn eq(&self, other: &Self) -> bool {
        self.elements == other.elements
    }
}

impl<T> Eq for VecState<T> {}

impl<T> Default for VecState<T> {
    fn default() -> Self {
        Self { elements: Vector::new(), bytes: 0 }
    }
}

impl<T: Value + fmt::Debug> fmt::Debug for VecState<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
