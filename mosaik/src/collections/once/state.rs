//! The state of a value that is written once: a plain value, and what commands do to it.

use std::{borrow::Cow, fmt, sync::Arc};

use bytes::BytesMut;

use super::command::OnceCommand;
use crate::{
    collections::{
        changes::ChangeSource,
        element::{Element, tell_flag},
        single::OptionalElement,
        store::{
            CollectionKind, Columns, CommandContext, RowChange, RowInput, RowSink, row_command,
        },
        value::Value,
        wire::Malformed,
    },
    groups::content::RowCommand,
    schema::{DecodeError, Schema, checked_schema_of},
};

/// Opcodes: the first byte of a command.
pub(super) mod op {
    pub(in crate::collections::once) const WRITE: u8 = 0;
    /// This and the following opcodes are read-only.
    pub(in crate::collections::once) const GET: u8 = 1;
    pub(in crate::collections::once) const IS_SOME: u8 = 2;
    /// Opcode flag that makes a write return the previous value, not just whether it was first.
    pub(in crate::collections::once) use crate::collections::command::ANSWER;
}

/// The contents of a `Once` at one version: a plain value that is cheap to clone.
pub struct OnceState<T>(OptionalElement<T>);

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

/// The event that the value was written. Cheap to clone.
#[derive(Clone, Debug)]
pub struct OnceEvent<T>(Arc<Element<T>>);

impl<T: Value> CollectionKind for OnceKind<T> {
    type State = OnceState<T>;
    type Event = OnceEvent<T>;

    const METHODS: &[&str] = &["write"];

    fn name() -> Cow<'static, str> {
        "once".into()
    }

    fn schemas() -> Vec<Arc<Schema>> {
        vec![checked_schema_of::<T>()]
    }

    fn columns() -> Columns {
        vec![("value", checked_schema_of::<T>())]
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        state.0.encoded().into_iter().all(|value| row(&[value]));
    }

    fn row_change(event: &Self::Event) -> RowChange {
        RowChange::new("written", &[event.0.encoded()])
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        if row.is_removal {
            return Err("the value of a `Once` cannot be removed".into());
        }
        let command = row_command(&OnceCommand::<T>::Write(row.cell()?))?;
        Ok(RowCommand { unchanged: Some("it has its value already"), ..command })
    }

    fn step(
        state: &mut OnceState<T>,
        step: CommandContext<'_, OnceEvent<T>>,
    ) -> Result<(), Malformed> {
        state.step(step)
    }

    fn adopt(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        let OptionalElement(value) =
            OptionalElement::decode(step.input.0).map_err(|_| Malformed)?;
        if let Some(value) = value.filter(|_| state.is_none()) {
            state.0 = OptionalElement(Some(value.clone()));
            (step.events)(OnceEvent(value));
        }
        Ok(())
    }

    fn len(state: &OnceState<T>) -> usize {
        usize::from(state.is_some())
    }

    fn size(state: &OnceState<T>) -> usize {
        state.0.size()
    }

    fn encode(state: &OnceState<T>, out: &mut BytesMut) {
        state.0.encode(out);
    }

    fn decode(bytes: &[u8]) -> Result<OnceState<T>, DecodeError> {
        OptionalElement::decode(bytes).map(OnceState)
    }

    fn event_bytes(event: &OnceEvent<T>) -> usize {
        event.0.bytes()
    }
}

impl<T: Value> ChangeSource for OnceKind<T> {
    type Change = OnceChange<T>;

    fn show(event: OnceEvent<T>) -> OnceChange<T> {
        OnceChange::Written { value: event.0.value.clone() }
    }
}

impl<T: Value> OnceState<T> {
    /// The value, if it was written.
    #[must_use]
    pub fn get(&self) -> Option<T> {
        self.0.value().cloned()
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

    /// Applies a command.
    fn step(&mut self, step: CommandContext<'_, OnceEvent<T>>) -> Result<(), Malformed> {
        let CommandContext { mut input, answer, events, .. } = step;
        let op = input.byte()?;
        match op & !op::ANSWER {
            op::WRITE => {
                let encoded = input.bytes()?;
                input.finish()?;
                // Always decode: a command's validity must not depend on which write came first.
                let element = Element::take(encoded)?;
                if op & op::ANSWER != 0 {
                    self.0.tell(answer);
                } else {
                    tell_flag(answer, self.is_none());
                }
                if self.is_none() {
                    self.0 = OptionalElement(Some(element.clone()));
                    events(OnceEvent(element));
                }
            }
            op::GET => {
                input.finish()?;
                self.0.tell(answer);
            }
            op::IS_SOME => {
                input.finish()?;
                tell_flag(answer, self.is_some());
            }
            _ => return Err(Malformed),
        }
        Ok(())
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
        Self(OptionalElement::default())
    }
}

impl<T: fmt::Debug> fmt::Debug for OnceState<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
