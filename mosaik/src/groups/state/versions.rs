//! Runs the version of the state machine that the log is at.

use std::ops::{Deref, DerefMut};

use super::RestoreError;
use crate::groups::{
    StorageError,
    index::Index,
    machine::{EarlierVersion, ErasedMachine, migrate},
};

/// Dereferences to this program's machine or, until the log migrates its state, to an earlier one,
/// which readers never see.
pub(super) struct VersionedMachine {
    current: (u32, Box<dyn ErasedMachine>),
    outdated: Option<(u32, Box<dyn ErasedMachine>)>,
    earlier: Vec<EarlierVersion>,
}

impl VersionedMachine {
    pub(super) fn new(machine: Box<dyn ErasedMachine>) -> Self {
        Self { current: (0, machine), outdated: None, earlier: Vec::new() }
    }

    pub(super) fn set_versions(&mut self, current: u32, earlier: Vec<EarlierVersion>) {
        (self.current.0, self.earlier) = (current, earlier);
    }

    /// Returns the version of the state.
    pub(super) fn version(&self) -> u32 {
        self.outdated.as_ref().unwrap_or(&self.current).0
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.outdated.is_some()
    }

    /// See [`ErasedMachine::reveal`].
    pub(super) fn reveal(&mut self) {
        self.current.1.reveal();
    }

    /// Returns to the initial state of this program's machine.
    pub(super) fn restart(&mut self) {
        self.outdated = None;
        self.reset();
    }

    /// Replaces the state with an encoded one of any known version. An error changes nothing.
    pub(super) fn load(
        &mut self,
        version: u32,
        state: &[u8],
        index: Index,
    ) -> Result<(), RestoreError> {
        let (current, machine) = &mut self.current;
        if version == *current {
            machine.restore(state, index)?;
            self.outdated = None;
            return Ok(());
        }
        let unknown = StorageError::MachineVersion {
            stored: version,
            current: *current,
            is_collection: false,
        };
        let earlier = self.earlier.iter().find(|earlier| earlier.format.version == version);
        let mut machine = (earlier.ok_or(RestoreError::Migration(unknown.to_string()))?.host)();
        machine.restore(state, index)?;
        self.outdated = Some((version, machine));
        Ok(())
    }

    /// Converts the state, whose last command is `index`, to a later version.
    pub(super) fn migrate(&mut self, to: u32, index: Index) -> Result<(), RestoreError> {
        let state = self.freeze().encode().map_err(|error| error.to_string());
        let state = state.and_then(|state| migrate(&self.earlier, state, self.version(), to));
        self.load(to, &state.map_err(RestoreError::Migration)?, index)
    }
}

impl Deref for VersionedMachine {
    type Target = dyn ErasedMachine;

    fn deref(&self) -> &Self::Target {
        &*self.outdated.as_ref().unwrap_or(&self.current).1
    }
}

impl DerefMut for VersionedMachine {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut *self.outdated.as_mut().unwrap_or(&mut self.current).1
    }
}
