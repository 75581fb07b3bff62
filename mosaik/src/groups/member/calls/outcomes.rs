//! Passes the outcomes of clients' calls from the apply task to the requests that wait for them.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use crate::{
    groups::{
        replica::{encoding::session_id::SessionId, format::Format, state::ApplyOutcome},
        types::index::Index,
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
pub(crate) struct OutcomeCollector<'a> {
    outcomes: &'a ClientOutcomes,
    id: (SessionId, u64),
}

impl ClientOutcomes {
    pub(crate) fn collect(&self, session: SessionId) -> OutcomeCollector<'_> {
        let mut waiting = self.0.lock();
        let last = waiting.range((session, 0)..=(session, u64::MAX)).next_back();
        let id = (session, last.map_or(0, |((_, number), _)| number + 1));
        waiting.insert(id, Vec::new());
        OutcomeCollector { outcomes: self, id }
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
        self.outcomes.0.lock().get_mut(&self.id).map(std::mem::take).unwrap_or_default()
    }
}

impl Drop for OutcomeCollector<'_> {
    fn drop(&mut self) {
        self.outcomes.0.lock().remove(&self.id);
    }
}

/// Selects the outcomes of one request among those of its session: one for each call, in order, and then
/// the reason why the rest was skipped.
pub(crate) fn select_outcomes<T>(
    mut outcomes: Vec<(ApplyOutcome, T)>,
    calls: &Range<u64>,
) -> Vec<(ApplyOutcome, T)> {
    outcomes.retain(|(outcome, _)| calls.contains(&outcome.sequence));
    let end = outcomes.pop_if(|(outcome, _)| !outcome.kind.completes_call());

    outcomes.retain(|(outcome, _)| outcome.kind.completes_call());
    outcomes.sort_by_key(|(outcome, _)| outcome.sequence);
    outcomes.dedup_by_key(|(outcome, _)| outcome.sequence);
    outcomes.extend(end);
    outcomes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::replica::state::ApplyOutcomeKind;

    #[test]
    fn outcomes_of_an_abandoned_request_do_not_overtake() {
        use ApplyOutcomeKind::{Forgotten, Gap};
        let collected = [
            (2, Forgotten),
            (3, Gap { expected: 1 }),
            (1, Forgotten),
            (2, Forgotten),
            (1, Gap { expected: 3 }),
            (4, Forgotten),
        ];
        let outcomes = collected
            .into_iter()
            .map(|(number, kind)| ApplyOutcome::new(SessionId(1), number, Index::zero(), kind));
        let selected = select_outcomes(outcomes.zip(0..).collect(), &(1..4));
        assert_eq!(Vec::from_iter(selected.into_iter().map(|(_, at)| at)), [2, 0, 4]);
    }
}
