//! The part of a replica that records which calls it includes. Its encoding is part of the disk
//! format.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use super::{
    journal::{CallJournal, RecordedCall},
    lineage::Lineage,
    report::ReplayReport,
    summary::{ForgottenCalls, HistorySummary, SessionMark},
};
use crate::{
    groups::{
        replica::{encoding::session_id::SessionId, format::Translation, machine::unknown_caller},
        types::{ids::IncarnationId, index::Index},
    },
    id::PeerId,
    schema::{self, EncodeError},
};

/// The most sessions with a mark. Beyond it, a new session displaces the least recently used ones.
/// A half that has more during a split cannot be replayed whole, and so wins the contest; see
/// `ContestScore::outlasts`. `DropReason::NotKept` says when calls are dropped nonetheless.
pub(super) const MAX_SESSION_MARKS: usize = 512;
/// The most marks after a replay, which must not displace those that it relies on. A summary of so many
/// fits into one message.
pub(super) const MAX_MERGED_MARKS: usize = 1280;
/// The journal of a group that has not reformed holds `replay_limit` divided by this. Each call counts
/// about 30 bytes beside its commands and responses.
const USUAL_SHARE: usize = 32;
/// The time after a reforming for which a full journal keeps its size. Each snapshot copies it.
const FULL_JOURNAL_US: u64 = 3_600_000_000;
/// The time for which a report stays in the state.
pub(crate) const REPORT_LIFE_US: u64 = 600_000_000;
/// The most bytes of reports in the state, apart from the newest. Beyond it, the oldest is dropped.
const MAX_REPORT_BYTES: usize = 256 << 20;

/// The calls that a state includes, the latest of them in full, and the latest replays.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CallHistory {
    lineage: Lineage,
    reformed_us: Option<u64>,
    marks: BTreeMap<SessionId, (PeerId, SessionMark)>,
    forgotten: ForgottenCalls,
    reports: VecDeque<ReplayReport>,
    #[serde(skip)]
    pub(super) journal: CallJournal,
    /// The journal holds every call after this time. Replays keep it from being in the order of time.
    #[serde(skip)]
    unrecorded_until_us: u64,
}

impl CallHistory {
    /// Creates the history of a state whose snapshot has none.
    pub(crate) fn unknown(index: Index, time_us: u64) -> Self {
        Self {
            forgotten: ForgottenCalls { count: index.0, until_us: time_us },
            unrecorded_until_us: time_us,
            ..Self::default()
        }
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.lineage
    }

    pub(crate) fn reform(&mut self, parent: IncarnationId, now_us: u64) {
        self.lineage = self.lineage.with(parent);
        self.reformed_us = Some(now_us);
    }

    pub(crate) fn mark(&self, session: SessionId) -> Option<&SessionMark> {
        self.marks.get(&session).map(|(_, mark)| mark)
    }

    /// Returns the sequence number of the session's first call that the state lacks.
    pub(crate) fn next(&self, session: SessionId) -> u64 {
        self.mark(session).map_or(1, |mark| mark.next)
    }

    pub(super) fn caller(&self, session: SessionId) -> Option<PeerId> {
        self.marks
            .get(&session)
            .map(|(caller, _)| *caller)
            .filter(|caller| *caller != unknown_caller())
    }

    /// Adds a call that [`Self::include`] has counted to the journal. [`Self::trim`] follows only after the
    /// log entry, whose responses may be far larger than it.
    pub(crate) fn record(&mut self, call: &RecordedCall<'_>, replay_limit: usize) {
        self.journal.push(call);
        self.shrink_journal(replay_limit.saturating_mul(2));
    }

    /// Counts the next calls of a session as included.
    pub(crate) fn include(
        &mut self,
        (session, caller): (SessionId, PeerId),
        sequences: Range<u64>,
        commands: u64,
        now_us: u64,
    ) {
        if self.marks.len() >= MAX_MERGED_MARKS && !self.marks.contains_key(&session) {
            self.forget_oldest();
        }

        let first = sequences.start;
        let new = SessionMark {
            first,
            next: first,
            commands: 0,
            recorded_from: first,
            unconfirmed_from: first,
            used_us: 0,
        };
        let (_, mark) = self.marks.entry(session).or_insert((caller, new));

        mark.next = sequences.end;
        mark.commands = mark.commands.saturating_add(commands);
        mark.used_us = mark.used_us.max(now_us);
    }

    /// Like [`Self::include`], for calls of which nothing else is known.
    pub(crate) fn include_gap(
        &mut self,
        owner: (SessionId, PeerId),
        sequences: Range<u64>,
        now_us: u64,
    ) {
        self.include(owner, sequences, 0, now_us);
        self.unrecorded_until_us = self.unrecorded_until_us.max(now_us);
        if let Some((_, mark)) = self.marks.get_mut(&owner.0) {
            (mark.recorded_from, mark.unconfirmed_from) = (mark.next, mark.next);
        }
    }

    /// Records that the responses below `sequence` need no comparison with those of another half.
    pub(crate) fn confirm(&mut self, session: SessionId, sequence: u64) {
        if let Some((_, mark)) = self.marks.get_mut(&session) {
            mark.unconfirmed_from = mark.unconfirmed_from.max(sequence);
        }
    }

    /// Makes room for a session that was opened in this incarnation. After a replay the marks shrink
    /// slowly, since other members of that half may still compare theirs.
    pub(crate) fn evict_for(&mut self, session: SessionId) {
        let surplus = (self.marks.len() + 1).saturating_sub(MAX_SESSION_MARKS);
        if surplus > 0 && !self.marks.contains_key(&session) {
            (0..surplus.min(2)).for_each(|_| self.forget_oldest());
        }
    }

    fn forget_oldest(&mut self) {
        let oldest = self.marks.iter().min_by_key(|(_, (_, mark))| mark.used_us).map(|(id, _)| *id);
        if let Some((_, mark)) = oldest.and_then(|session| self.marks.remove(&session)) {
            let ForgottenCalls { count, until_us } = &mut self.forgotten;
            *count = count.saturating_add(mark.next.saturating_sub(mark.first));
            *until_us = mark.used_us.max(*until_us);
        }
    }

    /// Drops the calls and the reports that are beyond their limits.
    pub(crate) fn trim(&mut self, replay_limit: usize, now_us: u64) {
        if self.journal.bytes() > replay_limit {
            self.reformed_us.take_if(|at| at.saturating_add(FULL_JOURNAL_US) < now_us);
        }
        let share = if self.reformed_us.is_some() { 1 } else { USUAL_SHARE };
        self.shrink_journal(replay_limit / share);

        let is_old =
            |report: &ReplayReport| report.id.time_us.saturating_add(REPORT_LIFE_US) < now_us;
        while self.reports.front().is_some_and(is_old) {
            self.reports.pop_front();
        }
    }

    /// Drops all commands and responses.
    pub(crate) fn scrub(&mut self) {
        self.shrink_journal(0);
        self.reports.clear();
    }

    pub(crate) fn shrink_journal(&mut self, bytes: usize) {
        while self.journal.bytes() > bytes
            && let Some((session, sequence, time_us)) = self.journal.pop()
        {
            self.unrecorded_until_us = self.unrecorded_until_us.max(time_us);
            if let Some((_, mark)) = self.marks.get_mut(&session) {
                mark.recorded_from = mark.recorded_from.max(sequence.saturating_add(1));
            }
        }
    }

    /// Converts the journal to another format. A call that would lose something is left out.
    pub(crate) fn translate_journal(&mut self, translation: &Translation) {
        for call in std::mem::take(&mut self.journal).calls() {
            if call.translate(translation, |call| self.journal.push(call)).is_err() {
                self.unrecorded_until_us = self.unrecorded_until_us.max(call.time_us);
            }
        }
    }

    pub(crate) fn add_report(&mut self, report: ReplayReport) {
        let mut bytes: usize = self.reports.iter().map(ReplayReport::bytes).sum();
        while bytes > MAX_REPORT_BYTES
            && let Some(oldest) = self.reports.pop_front()
        {
            bytes -= oldest.bytes();
        }
        self.reports.push_back(report);
    }

    pub(crate) fn reports(&self) -> impl Iterator<Item = &ReplayReport> {
        self.reports.iter()
    }

    pub(crate) fn summary(&self, index: Index) -> HistorySummary {
        let marks = self.marks.iter().map(|(session, (_, mark))| (*session, *mark)).collect();
        HistorySummary { index, lineage: self.lineage, marks, forgotten: self.forgotten }
    }

    /// Like [`Self::summary`], with the marks of `other`'s sessions that only the journal still knows. If that
    /// begins in their common past, no later call counts as forgotten.
    pub(crate) fn summary_for(&self, index: Index, other: &HistorySummary) -> HistorySummary {
        let mut summary = self.summary(index);
        let Some(oldest) = self.journal.calls().next() else { return summary };
        let is_common = oldest.sequence < other.next(oldest.session)
            || other.forgotten.may_include(oldest.time_us);
        if self.forgotten.count == 0 || !is_common {
            return summary;
        }

        summary.forgotten.until_us = self.forgotten.until_us.min(self.unrecorded_until_us);
        for call in self.journal.calls().filter(|call| !self.marks.contains_key(&call.session)) {
            if let Some(theirs) = other.marks.get(&call.session) {
                let next = call.sequence + 1;
                let mark =
                    SessionMark { next, unconfirmed_from: next, used_us: call.time_us, ..*theirs };
                summary.marks.insert(call.session, mark);
            }
        }
        summary
    }

    /// Appends the fields, and then the journal.
    pub(crate) fn encode(&self, out: &mut BytesMut) -> Result<(), EncodeError> {
        schema::encode_into(self, out)?;
        self.journal.encode(out);
        Ok(())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (history, journal): (Self, _) = schema::take(bytes).ok()?;
        let is_valid = history.marks.len() <= MAX_MERGED_MARKS
            && history.marks.values().all(|(_, mark)| (1..u64::MAX / 2).contains(&mark.next));

        // A snapshot does not say which calls its journal has dropped.
        let times = history.marks.values().map(|(_, mark)| mark.used_us);
        let unrecorded_until_us = times.fold(history.forgotten.until_us, u64::max);
        is_valid.then_some(Self {
            journal: CallJournal::decode(journal)?,
            unrecorded_until_us,
            ..history
        })
    }
}
