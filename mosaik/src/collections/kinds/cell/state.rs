//! A cell's state: a plain value, and what commands do to it.

use std::{fmt, sync::Arc};

use bytes::BytesMut;

use super::{
    command::{CellCommand, op},
    encoding::CELL,
};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::{
            CollectionKind, Columns, CommandContext, KindEncoding, RowChange, RowInput, RowSink,
            StateWriter,
            element::{Element, put_element, put_flag},
            row_command, row_removal,
        },
        types::{
            value::Value,
            wire::{CommandReader, Malformed},
        },
    },
    groups::member::content::RowCommand,
    schema::{DecodeError, Schema, checked_schema_of},
    util::blob::BlobSlice,
};

/// The contents of a cell at one version: a plain value that is cheap to clone.
pub struct CellState<T>(Option<Arc<Element<T>>>);

/// A change of a cell.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CellChange<T> {
    /// A value was written, possibly equal to the previous one.
    Written {
        /// The value now.
        value: T,
        /// The value before.
        before: Option<T>,
    },
    /// The value is gone.
    Cleared {
        /// The removed value.
        before: T,
    },
}

#[doc(hidden)]
#[derive(Debug)]
pub struct CellKind<T>(std::marker::PhantomData<fn() -> T>);

/// An internal change event. Cheap to clone.
#[derive(Clone, Debug)]
pub enum CellEvent<T> {
    Written { element: Arc<Element<T>>, before: Option<Arc<Element<T>>> },
    Cleared(Arc<Element<T>>),
}

impl<T: Value> CollectionKind for CellKind<T> {
    type State = CellState<T>;
    type Event = CellEvent<T>;

    const LOOKUPS: &[u8] = &[op::GET, op::IS_SOME];
    const METHODS: &[&str] = &["write", "clear", "compare_exchange"];

    fn encoding() -> &'static KindEncoding {
        &CELL
    }

    fn schemas() -> Vec<Arc<Schema>> {
        vec![checked_schema_of::<T>()]
    }

    fn columns() -> Columns {
        vec![("value", checked_schema_of::<T>())]
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        state.encoded().into_iter().all(|value| row(&[value]));
    }

    fn row_change(event: &Self::Event) -> RowChange {
        match event {
            CellEvent::Written { element, .. } => RowChange::new("written", &[element.encoded()]),
            CellEvent::Cleared(_) => RowChange::new("cleared", &[]),
        }
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        match row.is_removal {
            false => row_command(&CellCommand::<T>::Write(row.cell()?)),
            true => row_removal(&CellCommand::<T>::Clear),
        }
    }

    fn step(
        state: &mut CellState<T>,
        mut step: CommandContext<'_, CellEvent<T>>,
    ) -> Result<(), Malformed> {
        state.apply(step.input.byte()?, step)
    }

    fn adopt(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        let CellState(value) = CellState::decode(step.input.0)?;
        if state.is_none() {
            state.put(value, step.events);
        }
        Ok(())
    }

    fn len(state: &CellState<T>) -> usize {
        usize::from(state.is_some())
    }

    fn size(state: &CellState<T>) -> usize {
        1 + state.encoded().map_or(0, <[u8]>::len)
    }

    fn encode(state: &CellState<T>, out: &mut dyn StateWriter) {
        state.encode(out.buffer());
    }

    fn decode(bytes: BlobSlice<'_>) -> Result<CellState<T>, DecodeError> {
        CellState::decode(&bytes.to_cow().map_err(DecodeError::of_io)?)
            .map_err(|Malformed| serde::de::Error::custom("neither a value nor none"))
    }

    fn is_overwrite(event: &Self::Event) -> bool {
        match event {
            CellEvent::Written { before: None, .. } => false,
            CellEvent::Written { element, before: Some(before) } => {
                element.encoded() != before.encoded()
            }
            CellEvent::Cleared(_) => true,
        }
    }

    fn event_bytes(event: &CellEvent<T>) -> usize {
        match event {
            CellEvent::Written { element, before } => {
                element.bytes() + before.as_ref().map_or(0, |before| before.bytes())
            }
            CellEvent::Cleared(before) => before.bytes(),
        }
    }
}

impl<T: Value> ChangeSource for CellKind<T> {
    type Change = CellChange<T>;

    fn to_change(event: CellEvent<T>) -> CellChange<T> {
        match event {
            CellEvent::Written { element, before } => CellChange::Written {
                value: element.copy(),
                before: before.map(|before| before.copy()),
            },
            CellEvent::Cleared(before) => CellChange::Cleared { before: before.copy() },
        }
    }
}

impl<T: Value> CellState<T> {
    /// The value, if there is one.
    #[must_use]
    pub fn get(&self) -> Option<T> {
        self.0.as_ref().map(|element| element.value().clone())
    }

    /// Returns the value and its stored encoding.
    pub(super) fn keep(&self) -> Option<(T, Vec<u8>)> {
        self.get().zip(self.encoded().map(<[u8]>::to_vec))
    }

    /// Returns true if there is a value.
    #[must_use]
    pub fn is_some(&self) -> bool {
        self.0.is_some()
    }

    /// Returns true if there is no value.
    #[must_use]
    pub fn is_none(&self) -> bool {
        !self.is_some()
    }

    /// Converts the value, for a [migration](crate::guide::upgrading).
    ///
    /// # Panics
    /// If the new value cannot be encoded. That fails the migration.
    #[must_use]
    pub fn map<U: Value>(&self, convert: impl FnOnce(&T) -> U) -> CellState<U> {
        CellState(self.0.as_ref().map(|element| Element::migrated(convert(element.value()))))
    }

    /// Returns the stored encoding of the value.
    fn encoded(&self) -> Option<&[u8]> {
        self.0.as_deref().map(Element::encoded)
    }

    /// Appends 0, or 1 and the value.
    pub(in crate::collections) fn encode(&self, out: &mut BytesMut) {
        put_element(out, self.0.as_ref());
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut input = CommandReader(bytes);
        if input.flag()? {
            return Ok(Self(Some(Element::decode(input.0)?)));
        }
        input.finish()?;
        Ok(Self(None))
    }

    /// Applies a command whose opcode has been read.
    pub(in crate::collections) fn apply(
        &mut self,
        op: u8,
        step: CommandContext<'_, CellEvent<T>>,
    ) -> Result<(), Malformed> {
        let CommandContext { mut input, response, events, .. } = step;
        let returns_previous = op & op::RETURN_PREVIOUS != 0;

        let new = match op & !op::RETURN_PREVIOUS {
            op::WRITE => {
                let encoded = input.bytes()?;
                input.finish()?;
                Some(Element::take(encoded)?)
            }
            op::CLEAR => {
                input.finish()?;
                None
            }
            op::COMPARE_EXCHANGE => {
                let current = input.option()?;
                let new = input.option()?;
                input.finish()?;
                let new = new.map(Element::take).transpose()?;

                let is_equal = self.encoded() == current;
                if is_equal {
                    self.put(new, events);
                }
                put_flag(response, is_equal);
                return Ok(());
            }
            op::GET => {
                input.finish()?;
                self.encode(response);
                return Ok(());
            }
            op::IS_SOME => {
                input.finish()?;
                put_flag(response, self.is_some());
                return Ok(());
            }
            _ => return Err(Malformed),
        };

        if returns_previous {
            self.encode(response);
        }
        self.put(new, events);
        Ok(())
    }

    /// Replaces the value and emits the change, if there is one.
    pub(in crate::collections) fn put(
        &mut self,
        new: Option<Arc<Element<T>>>,
        events: &mut dyn FnMut(CellEvent<T>),
    ) {
        let before = std::mem::replace(&mut self.0, new.clone());
        match (new, before) {
            (Some(element), before) => events(CellEvent::Written { element, before }),
            (None, Some(before)) => events(CellEvent::Cleared(before)),
            (None, None) => {}
        }
    }
}

impl<T> Clone for CellState<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// States are equal if both are empty or their values have the same encoding.
impl<T> PartialEq for CellState<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T> Eq for CellState<T> {}

/// For a migration.
impl<T: Value> From<T> for CellState<T> {
    fn from(value: T) -> Self {
        Self(Some(Element::migrated(value)))
    }
}

impl<T> Default for CellState<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: fmt::Debug> fmt::Debug for CellState<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map(|element| element.value()).fmt(f)
    }
}
