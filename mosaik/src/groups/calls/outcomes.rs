//! Passes the outcomes of clients' calls from the apply task to the requests that wait for them.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    groups::{
        format::Format,
        index::Index,
        state::{ApplyOutcome, SessionId},
    },
    util::sync::Mutex,
};

/// An outcome, and the format of its response if that is known.
type FormattedOutcome = (ApplyOutcome, Option<Arc<Format>>);

/// The outcomes for each waiting request, by its session and a number. A session may have several
/// requests under way.
#[derive(Debug, Default)]
pub(crate) struct ClientOutcomes(Mutex<BTreeMap<(SessionId, u64), Vec<FormattedOutcome>>>);

/// Collects the outcomes of a session until it is dropped.
pub(crate) struct OutcomeCollector<'a>(&'a ClientOutcomes, (SessionId, u64));

impl ClientOutcomes {
    pub(crate) fn collect(&self, session: SessionId) -> OutcomeCollector<'_> {
        let mut waiting = self.0.lock();
        let last = waiting.range((session, 0)..=(session, u64::MAX)).next_back();
        let id = (session, last.map_or(0, |((_, number), _)| number + 1));
        waiting.insert(id, Vec::new());
        OutcomeCollector(self, id)
    }

    pub(crate) fn deliver<'f>(
        &self,
        outcomes: &[ApplyOutcome],
        format_at: impl Fn(Index) -> Option<&'f Arc<Format>>,
    ) {
        let mut waiting = self.0.lock();
        if waiting.is_empty() {
            return;
        }
        for outcome in outcomes {
            for (_, collected) in
                waiting.range_mut((outcome.session, 0)..=(outcome.session, u64::MAX))
            {
                collected.push((outcome.clone(), format_at(outcome.index).cloned()));
            }
        }
    }
}

impl OutcomeCollector<'_> {
    pub(crate) fn finish(self) -> Vec<FormattedOutcome> {
        self.0.0.lock().get_mut(&self.1).map(std::mem::take).unwrap_or_default()
    }
}

impl Drop for OutcomeCollector<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
