//! Explains to a caller how a handler's types differ from its own.

use std::collections::BTreeSet;

use super::CallerState;
use crate::{
    id::{FunctionId, PeerId},
    schema::declaration::TypeReport,
    transport::decode_message,
    util::{fmt::shown, sync::Mutex},
};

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

/// Returns the first difference, and logs it once. `theirs` holds the handler's encoded types,
/// if it has sent them.
pub(super) fn explain_mismatch(caller: &CallerState, handler: PeerId, theirs: &[u8]) -> String {
    let difference = decode_message::<Vec<TypeReport>>(theirs).ok().and_then(|theirs| {
        TypeReport::first_difference(&caller.profile.types(caller.id), &theirs, "at the handler")
    });
    let difference = difference.map_or_else(|| "`mosaik describe` shows both".into(), shown);
    if caller.functions.0.mismatches.insert(caller.id, handler) {
        tracing::warn!(
            "\"{}\" cannot be called at {}: the types differ: {difference}; run the same version \
             of them at both ends",
            caller.name,
            handler.fmt_short(),
        );
    }
    difference
}
