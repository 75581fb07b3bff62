//! Fits this node's calls to the format that the group has agreed on.

use std::borrow::Cow;

use super::call::{CallOutcome, EncodedCall};
use crate::groups::replica::format::Translation;

/// The format in which calls are sent.
#[derive(Debug, Default)]
pub(super) struct CallFormat {
    pub(super) generation: u8,
    /// The way from this node's own format to the agreed one.
    pub(super) down: Option<Translation>,
    /// For a client: the way back, by which a write that would erase a newer field is found.
    pub(super) up: Option<Translation>,
}

impl CallFormat {
    /// Returns the outcome of a call that cannot be sent.
    pub(super) fn refusal(&self, call: &EncodedCall) -> Option<CallOutcome> {
        if let Some(down) = &self.down
            && let Err(lacking) = call.translate(down)
        {
            return Some(CallOutcome::NotYet(lacking));
        }

        self.outdated(call)
    }

    /// Returns a call as it is sent. One that has its sequence number keeps it: if a later format no
    /// longer fits it, it is sent as undecodable.
    pub(super) fn translate<'a>(&self, call: &'a EncodedCall) -> Cow<'a, EncodedCall> {
        let Some(down) = &self.down else { return Cow::Borrowed(call) };

        match call.translate(down) {
            Ok(translated) if self.outdated(call).is_none() => Cow::Owned(translated),
            _ => Cow::Owned(call.undecodable()),
        }
    }

    pub(super) fn outdated(&self, call: &EncodedCall) -> Option<CallOutcome> {
        let up = self.up.as_ref()?;
        let erased = call.commands().iter().find_map(|command| up.erased_by(command))?;
        Some(CallOutcome::Outdated(format!("it lacks {erased}; run types that have it").into()))
    }
}
