//! An injected fault: the leader counts entries as stored once they are sent.

use std::collections::VecDeque;

use super::type_config::{AppendRequest, AppendResult, EntryId};
use crate::test_hooks::faults::{Fault, is_present};

/// Acknowledges the appends of one stream before the follower does.
#[derive(Default)]
pub(super) struct EarlyAcknowledger {
    unanswered: VecDeque<UnconfirmedAppend>,
    /// The follower has accepted an append, so later ones match its log.
    fits: bool,
}

struct UnconfirmedAppend {
    last: Option<EntryId>,
    /// It was answered without waiting for the follower.
    early: bool,
}

impl EarlyAcknowledger {
    pub(super) fn sent(&mut self, request: &AppendRequest) {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        self.unanswered.push_back(UnconfirmedAppend { last, early: false });
    }

    /// Returns a forged acknowledgement of the next request, if the fault is active.
    pub(super) fn answer(&mut self) -> Option<AppendResult> {
        if !self.fits || !is_present(Fault::AcknowledgesEarly) {
            return None;
        }
        let next = self.unanswered.iter_mut().find(|request| !request.early)?;
        next.early = true;
        Some(Ok(next.last))
    }

    /// Records the follower's response. Returns true if the request was acknowledged early.
    pub(super) fn is_late(&mut self, answer: &AppendResult) -> bool {
        self.fits |= answer.is_ok();
        self.unanswered.pop_front().is_some_and(|request| request.early)
    }
}
