//! Checks that a program's types accept the values in a command or a state. Layouts do not show
//! that: a `String` and a date have the same.

use std::sync::Arc;

use crate::{
    groups::replica::outbox::command::OutboxCommand, schema::Schema, system::panics::guarded,
};

/// Decodes the values of one declaration, in its own format. An error names the one that is refused.
pub(crate) trait ValueCheck: Send + Sync {
    fn command(&self, command: &[u8]) -> Result<(), String>;

    fn state(&self, state: &[u8]) -> Result<(), String>;

    /// Returns false if [`Self::state`] accepts any bytes.
    fn checks_state(&self) -> bool {
        true
    }

    /// See [`Schema::has_lock`].
    fn state_has_lock(&self) -> bool {
        false
    }
}

/// The types of a state machine, as far as they are known.
#[derive(Default)]
pub(crate) struct MachineValues {
    pub(crate) command: Option<Arc<Schema>>,
    pub(crate) state: Option<Arc<Schema>>,
}

impl ValueCheck for MachineValues {
    fn command(&self, command: &[u8]) -> Result<(), String> {
        let Some(schema) = &self.command else { return Ok(()) };
        if OutboxCommand::decode(command).is_some() {
            return Ok(());
        }

        // A panic is the command's result, as one in `apply` is.
        guarded(|| schema.check(command)).unwrap_or(Ok(()))
    }

    fn state(&self, state: &[u8]) -> Result<(), String> {
        let Some(schema) = &self.state else { return Ok(()) };
        guarded(|| schema.check(state)).flatten()
    }

    fn checks_state(&self) -> bool {
        self.state.is_some()
    }

    fn state_has_lock(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.has_lock())
    }
}
