//! Plans what a member sends to an incarnation before it joins.

use bytes::Bytes;

use super::{
    CallHistory,
    batch::{BatchBuilder, CallGap, ReplayBatch},
    journal::{RecordedCall, RecordedResponse},
    summary::HistorySummary,
};
use crate::{
    groups::{
        replica::{
            encoding::{run::encode_call, session_id::SessionId},
            machine::FrozenMachine,
        },
        types::{ids::IncarnationId, index::Index},
    },
    id::PeerId,
};

/// The circumstances of a handover.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HandoverTerms {
    pub(crate) from: IncarnationId,
    pub(crate) to: IncarnationId,
    pub(crate) sender: PeerId,
    /// The sender's client session, if it continues in the next incarnation.
    pub(crate) session: Option<SessionId>,
    /// False under keep-winner, and in a strict group.
    pub(crate) replays: bool,
    /// True if it is settled that `to` stays, even if calls are dropped for it.
    pub(crate) has_lost: bool,
    pub(crate) is_observer: bool,
    /// The number of commands at the end of the log that are not known to be committed.
    pub(crate) uncommitted: u64,
    /// False if a migration lies between the formats of both, so that `to` cannot apply the calls.
    pub(crate) shares_commands: bool,
}

/// The parts of a replica that a handover reads.
#[derive(Clone, Copy)]
pub(crate) struct RetainedState<'a> {
    pub(crate) history: &'a CallHistory,
    pub(crate) machine: &'a dyn FrozenMachine,
    pub(crate) index: Index,
    pub(crate) time_us: u64,
}

/// The plan for a retained state.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Handover {
    /// The member joins once these batches are committed, and reports `discarded` commands itself.
    Send { batches: Vec<ReplayBatch>, discarded: u64 },
    /// Calls would be dropped, so a contest must decide which state stays.
    Refuse,
}

impl Handover {
    /// Plans the handover of `state`. It may run the machine's `rebuild`, and so may block.
    pub(crate) fn plan(
        state: RetainedState<'_>,
        theirs: &HistorySummary,
        terms: HandoverTerms,
    ) -> Self {
        let ours = state.history.summary(state.index);
        let is_related = ours.shares_a_session_with(theirs)
            || ours.lineage.root().unwrap_or(terms.from)
                == theirs.lineage.root().unwrap_or(terms.to);
        let planner = HandoverPlanner { state, ours, theirs, terms };
        let mut batches = planner.replay();

        // A reader's old copy must not overwrite a group that its writers have begun anew.
        let is_welcome = !batches.has_gaps() && (is_related || !terms.is_observer);
        if !(is_welcome || terms.has_lost && terms.replays) {
            return if terms.has_lost || terms.is_observer || planner.is_superseded() {
                planner.discard()
            } else {
                Self::Refuse
            };
        }

        if planner.is_replayable() {
            if batches.has_gaps() && !is_related {
                batches = planner.rebuild().unwrap_or(batches);
            }
            if terms.has_lost {
                let owned = state.machine.reclaim(terms.sender);
                planner.restate(&mut batches, Some(terms.sender), owned);
            }
        }
        Self::Send { batches: batches.finish(), discarded: 0 }
    }
}

struct HandoverPlanner<'a> {
    state: RetainedState<'a>,
    ours: HistorySummary,
    theirs: &'a HistorySummary,
    terms: HandoverTerms,
}

impl HandoverPlanner<'_> {
    fn is_replayable(&self) -> bool {
        self.terms.replays && self.terms.shares_commands
    }

    fn builder(&self, floor: Index) -> BatchBuilder {
        BatchBuilder::new(floor, self.terms.session.map(|session| (session, self.terms.sender)))
    }

    fn caller(&self, session: SessionId) -> PeerId {
        self.state.history.caller(session).unwrap_or(self.terms.sender)
    }

    /// Returns the missing calls from the journal, with a gap for those that it lacks.
    fn replay(&self) -> BatchBuilder {
        let mut batches = self.builder(self.ours.index);
        let mut missing = self.ours.missing_in(self.theirs);

        for call in self.state.history.journal.calls().take_while(|_| self.is_replayable()) {
            let RecordedCall { session, sequence, .. } = call;
            let due = missing.get_mut(&session).filter(|due| due.sequences.contains(&sequence));
            let is_wanted = match self.theirs.marks.get(&session) {
                Some(mark) => {
                    due.is_some()
                        || (mark.unconfirmed_from..mark.next.min(self.ours.next(session)))
                            .contains(&sequence)
                }
                None => due.is_some() && !self.theirs.forgotten.may_include(call.time_us),
            };
            if !is_wanted {
                continue;
            }
            let Some(encoded) = BatchBuilder::encode(&call) else { continue };

            if let Some(due) = due {
                let sequences = std::mem::replace(&mut due.sequences.start, sequence + 1)..sequence;
                batches.push_gap(
                    self.caller(session),
                    CallGap { session, sequences, is_rebuilt: false },
                );
            }

            batches.push(session, self.caller(session), &encoded);
            if sequence < self.theirs.next(session) {
                batches.only_compare(session, sequence);
            }
            if self.ours.marks.get(&session).is_some_and(|mark| sequence >= mark.unconfirmed_from) {
                batches.mark_unconfirmed(session, sequence);
            }
        }

        for (session, due) in missing {
            let gap = CallGap { session, sequences: due.sequences, is_rebuilt: false };
            batches.push_gap(self.caller(session), gap);
        }
        batches
    }

    /// Returns the commands of the machine's `rebuild`, followed by a gap for all missing calls.
    fn rebuild(&self) -> Option<BatchBuilder> {
        let mut batches = self.builder(self.ours.index).for_rebuild();
        self.restate(&mut batches, None, self.state.machine.rebuild()?)?;
        for (session, due) in self.ours.missing_in(self.theirs) {
            let gap = CallGap { session, sequences: due.sequences, is_rebuilt: true };
            batches.push_gap(self.caller(session), gap);
        }
        Some(batches)
    }

    /// Adds commands that the state has produced; `None` if one is too large. Their session derives from
    /// the state, so they apply once however many members send them.
    fn restate(
        &self,
        batches: &mut BatchBuilder,
        owner: Option<PeerId>,
        commands: Vec<Bytes>,
    ) -> Option<()> {
        let vector: Vec<_> = self.ours.marks.iter().map(|(id, mark)| (id, mark.next)).collect();
        let session = SessionId::derive(&(vector, owner.map(|owner| (owner, self.terms.from))));

        for (sequence, command) in
            (1..).zip(commands).filter(|(at, _)| *at >= self.theirs.next(session))
        {
            let encoded = BatchBuilder::encode(&RecordedCall {
                session,
                sequence,
                index: Index::zero(),
                time_us: self.state.time_us,
                commands: &encode_call(&command),
                note: &[],
                first: RecordedResponse::Unrequested,
                revised: None,
            })?;
            batches.push(session, self.terms.sender, &encoded);
        }
        Some(())
    }

    fn missing_commands(&self) -> u64 {
        let missing = self.ours.missing_in(self.theirs);
        missing.values().map(|calls| calls.commands).fold(0, u64::saturating_add)
    }

    /// Returns true if only the uncommitted end of this log could win a contest without a replay, at the
    /// cost of commands that a descendant has acknowledged. A leader that has crashed leaves such a log.
    fn is_superseded(&self) -> bool {
        !self.terms.replays
            && self.theirs.lineage.contains(self.terms.from)
            && self.missing_commands() <= self.terms.uncommitted
            && self.theirs.loss_against(&self.ours).is_some()
    }

    fn discard(&self) -> Handover {
        let floor = if self.terms.replays { self.ours.index } else { Index::zero() };
        Handover::Send { batches: self.builder(floor).finish(), discarded: self.missing_commands() }
    }
}
