//! Accounts for every acknowledged command of a run.

use std::collections::{BTreeMap, BTreeSet};

use crate::groups::replica::{
    encoding::session_id::SessionId,
    replay::{HistorySummary, ReplayBatch, ReportId, tests::numbers},
    state::{FrozenReplica, Replica},
};

#[derive(Default)]
pub(super) struct CommandOracle {
    /// The call of each command; its position is the command's number.
    calls: Vec<(SessionId, u64)>,
    pub(super) acknowledged: BTreeSet<u64>,
    /// The commands whose last copy was lost in a crash.
    pub(super) destroyed: BTreeSet<u64>,
    /// The commands that a member has counted in `Merged`.
    pub(super) discarded: BTreeSet<u64>,
    /// The commands that a handover has named in a gap.
    in_gaps: BTreeSet<u64>,
    /// The numbers of replayed and dropped commands in each report that a member has emitted.
    pub(super) reports: BTreeMap<ReportId, (u64, u64)>,
    pub(super) reformings: u64,
    /// The reformings beside a parent that still accepts commands.
    pub(super) live_parents: u64,
    /// The losers that went on by themselves, because their winner was gone.
    pub(super) vanished_winners: u64,
    /// The restarts with a stored log.
    pub(super) resumptions: u64,
    /// The most incarnations that accepted commands at once.
    pub(super) halves: usize,
}

impl CommandOracle {
    pub(super) fn number(&mut self, session: SessionId, sequence: u64) -> u64 {
        self.calls.push((session, sequence));
        self.calls.len() as u64 - 1
    }

    pub(super) fn handed_over(
        &mut self,
        state: &FrozenReplica,
        winner: &Replica,
        batches: &[ReplayBatch],
        discarded: u64,
    ) {
        if discarded > 0 {
            let kept = BTreeSet::from_iter(numbers(&winner.freeze()));
            let lost = numbers(state).into_iter().filter(|number| !kept.contains(number));
            self.discarded.extend(lost.take(discarded as usize));
        }
        for gap in batches.iter().flat_map(|batch| &batch.gaps) {
            let is_in = |(_, call): &(u64, &(SessionId, u64))| {
                call.0 == gap.session && gap.sequences.contains(&call.1)
            };
            self.in_gaps.extend((0..).zip(&self.calls).filter(is_in).map(|(number, _)| number));
        }
    }

    pub(super) fn read_reports(&mut self, replica: &Replica) {
        for report in replica.history().reports() {
            let dropped = report.dropped.iter().map(|range| range.calls).sum();
            self.reports.insert(report.id, (report.same + report.changed.len() as u64, dropped));
        }
    }

    /// Records the commands that none of the remaining states includes.
    pub(super) fn crashed(&mut self, lost: &HistorySummary, remaining: &[HistorySummary]) {
        let has = |state: &HistorySummary, call: &(SessionId, u64)| call.1 < state.next(call.0);
        let is_last = |(_, call): &(u64, &_)| {
            has(lost, call) && !remaining.iter().any(|copy| has(copy, call))
        };
        self.destroyed.extend((0..).zip(&self.calls).filter(is_last).map(|(number, _)| number));
    }

    /// Checks the numbers of the final state.
    pub(super) fn check(&self, held: &[u64], may_drop: bool) -> Result<(), String> {
        let present: BTreeSet<u64> = held.iter().copied().collect();
        if present.len() != held.len() {
            return Err("a command was applied twice".into());
        }
        let gone = &(&self.acknowledged - &present) - &self.destroyed;
        if !may_drop && !gone.is_empty() {
            return Err(format!("acknowledged commands are gone: {gone:?}"));
        }
        let gone = &gone - &self.discarded;
        let reported = self.reports.values().map(|(_, dropped)| *dropped).sum();
        if !gone.is_subset(&self.in_gaps) || gone.len() as u64 > reported {
            return Err(format!("commands vanished, with {reported} reported: {gone:?}"));
        }
        Ok(())
    }
}
