//! Logs that a handler's types are incompatible with a caller's.

use std::collections::BTreeSet;

use super::CallerState;
use crate::{
    id::{FunctionId, PeerId},
    util::sync::Mutex,
};

/// The explanation of a mismatch without both sides' types.
pub(super) const SAME_VERSION: &str =
    "`mosaik describe` shows both; run the same version of them at both ends";
/// The most mismatches that are remembered. Beyond it, an earlier one may be logged again.
const MAX_LOGGED: usize = 256;

/// The functions and peers whose mismatch this node has logged. Programs often build a caller for
/// each call.
#[derive(Debug, Default)]
pub(in crate::functions) struct MismatchLog(Mutex<BTreeSet<(FunctionId, PeerId)>>);

impl MismatchLog {
    /// Returns true the first time.
    fn insert(&self, function: FunctionId, peer: PeerId) -> bool {
        let mut logged = self.0.lock();
        if logged.len() > MAX_LOGGED {
            logged.clear();
        }
        logged.insert((function, peer))
    }
}

/// Logs the difference, once for each function and handler.
pub(super) fn log_mismatch(caller: &CallerState, handler: PeerId, difference: &str) {
    if caller.functions.0.mismatches.insert(caller.id, handler) {
        let name = &caller.name;
        let handler = handler.fmt_short();
        tracing::warn!("\"{name}\" cannot be called at {handler}: the types differ: {difference}");
    }
}
