//! The earlier versions of a state machine, and the migrations between them.

use std::sync::Arc;

use bytes::Bytes;

use super::{Format, ValueCheck};
use crate::{groups::replica::machine::ErasedMachine, system::panics::guarded};

type ConvertState = dyn Fn(&[u8]) -> Result<Bytes, String> + Send + Sync;

/// An earlier version of a state machine, with its type erased.
#[derive(Clone)]
pub(crate) struct EarlierVersion {
    pub(crate) format: Arc<Format>,
    pub(crate) values: Arc<dyn ValueCheck>,
    pub(crate) host: Arc<dyn Fn() -> Box<dyn ErasedMachine> + Send + Sync>,
    /// Converts an encoded state to the next version.
    pub(crate) convert: Arc<ConvertState>,
}

/// Converts an encoded state between two known versions. It runs the user's code, and may block.
pub(crate) fn migrate(
    earlier: &[EarlierVersion],
    mut state: Bytes,
    from: u32,
    to: u32,
) -> Result<Bytes, String> {
    for step in earlier.iter().filter(|step| (from..to).contains(&step.format.version())) {
        state = guarded(|| (step.convert)(&state)).flatten().map_err(|reason| {
            format!("the migration from version {} failed: {reason}", step.format.version())
        })?;
    }
    Ok(state)
}
