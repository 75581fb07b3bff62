//! The state of a `Once`: that of a cell, with commands that cannot replace or remove the value.

use std::sync::Arc;

use super::{
    command::{OnceCommand, op},
    encoding::ONCE,
};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        kinds::cell::{self, CellEvent, CellKind, CellState},
        store::{
            CollectionKind, Columns, CommandContext, KindEncoding, RowChange, RowInput, RowSink,
            StateWriter,
            element::{Element, put_flag},
            row_command,
        },
        types::{value::Value, wire::Malformed},
    },
    groups::member::content::RowCommand,
    schema::{DecodeError, Schema},
    util::blob::BlobSlice,
};

/// The contents of a `Once` at one version: a plain value that is cheap to clone.
#[derive(derive_more::Debug)]
#[debug("{_0:?}")]
pub struct OnceState<T>(CellState<T>);

/// A change of a `Once`. There is at most one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnceChange<T> {
    /// The value was written.
    Written {
        /// The value.
        value: T,
    },
}

#[doc(hidden)]
#[derive(Debug)]
pub struct OnceKind<T>(std::marker::PhantomData<fn() -> T>);

impl<T: Value> CollectionKind for OnceKind<T> {
    type State = OnceState<T>;
    type Event = CellEvent<T>;

    const METHODS: &[&str] = &["write"];

    fn encoding() -> &'static KindEncoding {
        &ONCE
    }

    fn schemas() -> Vec<Arc<Schema>> {
        CellKind::<T>::schemas()
    }

    fn columns() -> Columns {
        CellKind::<T>::columns()
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        CellKind::rows(&state.0, row);
    }

    fn row_change(event: &Self::Event) -> RowChange {
        CellKind::row_change(event)
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        if row.is_removal {
            return Err("the value of a `Once` cannot be removed".into());
        }
        let command = row_command(&OnceCommand::<T>::Write(row.cell()?))?;
        Ok(RowCommand { unchanged: Some("it has its value already"), ..command })
    }

    fn step(
        OnceState(cell): &mut Self::State,
        mut step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        let op = step.input.byte()?;
        match op & !op::RETURN_PREVIOUS {
            op::WRITE => {
                let encoded = step.input.bytes()?;
                step.input.finish()?;
                // Always decode: a command's validity must not depend on which write came first.
                let element = Element::take(encoded)?;

                if op & op::RETURN_PREVIOUS != 0 {
                    cell.encode(step.response);
                } else {
                    put_flag(step.response, cell.is_none());
                }

                if cell.is_none() {
                    cell.put(Some(element), step.events);
                }
                Ok(())
            }
            op::GET => cell.apply(cell::op::GET, step),
            op::IS_SOME => cell.apply(cell::op::IS_SOME, step),
            _ => Err(Malformed),
        }
    }

    fn adopt(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        CellKind::adopt(&mut state.0, step)
    }

    fn len(state: &Self::State) -> usize {
        CellKind::len(&state.0)
    }

    fn size(state: &Self::State) -> usize {
        CellKind::size(&state.0)
    }

    fn encode(state: &Self::State, out: &mut dyn StateWriter) {
        state.0.encode(out.buffer());
    }

    fn decode(bytes: BlobSlice<'_>) -> Result<Self::State, DecodeError> {
        CellKind::decode(bytes).map(OnceState)
    }

    fn event_bytes(event: &Self::Event) -> usize {
        CellKind::event_bytes(event)
    }
}

impl<T: Value> ChangeSource for OnceKind<T> {
    type Change = OnceChange<T>;

    fn to_change(event: CellEvent<T>) -> OnceChange<T> {
        // No command of a `Once` clears its cell.
        let (CellEvent::Written { element, .. } | CellEvent::Cleared(element)) = event;
        OnceChange::Written { value: element.copy() }
    }
}

impl<T: Value> OnceState<T> {
    /// The value, if it was written.
    #[must_use]
    pub fn get(&self) -> Option<T> {
        self.0.get()
    }

    /// Returns true if the value has been written.
    #[must_use]
    pub fn is_some(&self) -> bool {
        self.0.is_some()
    }

    /// Returns true if the value has not been written yet.
    #[must_use]
    pub fn is_none(&self) -> bool {
        !self.is_some()
    }

    /// Converts the value, for a [migration](crate::guide::upgrading).
    ///
    /// # Panics
    /// If the new value cannot be encoded. That fails the migration.
    #[must_use]
    pub fn map<U: Value>(&self, convert: impl FnOnce(&T) -> U) -> OnceState<U> {
        OnceState(self.0.map(convert))
    }
}

impl<T> Clone for OnceState<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// States are equal if both are empty or their values have the same encoding.
impl<T> PartialEq for OnceState<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T> Eq for OnceState<T> {}

impl<T> Default for OnceState<T> {
    fn default() -> Self {
        Self(CellState::default())
    }
}
