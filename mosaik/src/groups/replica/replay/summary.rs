//! Compares the calls that two states include.

use std::{collections::BTreeMap, ops::Range};

use serde::{Deserialize, Serialize};

use super::lineage::Lineage;
use crate::groups::{replica::encoding::session_id::SessionId, types::index::Index};

/// The calls of one client session that a state includes: all below `next`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionMark {
    /// The first call since the mark was created; earlier ones count as forgotten.
    pub(super) first: u64,
    pub(crate) next: u64,
    /// The number of applied commands.
    pub(super) commands: u64,
    /// The journal holds all calls from this one on.
    pub(super) recorded_from: u64,
    /// The caller may have got the responses from this call on from another half.
    pub(crate) unconfirmed_from: u64,
    /// The group's time at the last call.
    pub(super) used_us: u64,
}

/// The sessions whose marks were dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ForgottenCalls {
    pub(super) count: u64,
    /// The time of the latest.
    pub(super) until_us: u64,
}

impl ForgottenCalls {
    pub(super) fn may_include(&self, time_us: u64) -> bool {
        self.count > 0 && time_us <= self.until_us
    }
}

/// The version vector of a state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistorySummary {
    pub(crate) index: Index,
    pub(crate) lineage: Lineage,
    pub(super) marks: BTreeMap<SessionId, SessionMark>,
    pub(super) forgotten: ForgottenCalls,
}

/// The calls of one session that another state lacks.
pub(super) struct MissingCalls {
    pub(super) sequences: Range<u64>,
    pub(super) commands: u64,
    unrecorded: u64,
}

impl HistorySummary {
    /// Returns the sequence number of the session's first call that the state lacks.
    pub(crate) fn next(&self, session: SessionId) -> u64 {
        self.marks.get(&session).map_or(1, |mark| mark.next)
    }

    /// Returns true if this state cannot have followed from `earlier`, since it lacks one of its calls.
    pub(crate) fn lacks(&self, earlier: &Self) -> bool {
        earlier.marks.iter().any(|(session, mark)| {
            self.next(*session) < mark.next && !self.forgotten.may_include(mark.used_us)
        })
    }

    pub(super) fn shares_a_session_with(&self, other: &Self) -> bool {
        self.marks.keys().any(|session| other.marks.contains_key(session))
    }

    /// Returns the calls of this state that `other` lacks, or may lack.
    pub(super) fn missing_in(&self, other: &Self) -> BTreeMap<SessionId, MissingCalls> {
        // The time tells a common past from a session that was replayed since.
        let is_identical = |(session, mark): (&SessionId, &SessionMark)| {
            let theirs = other.marks.get(session);
            theirs.is_some_and(|theirs| theirs.next == mark.next && theirs.used_us == mark.used_us)
        };
        let is_forgotten_common =
            self.forgotten == other.forgotten || self.marks.iter().any(is_identical);

        let mut missing = BTreeMap::new();
        for (session, mark) in &self.marks {
            let theirs = other.marks.get(session);
            let is_old = theirs.is_none() && other.forgotten.may_include(mark.used_us);
            let sequences = theirs.map_or(mark.first, |theirs| theirs.next)..mark.next;
            if sequences.is_empty() || is_old && is_forgotten_common {
                continue;
            }

            // An old session counts as replayable, since the other's journal may know it.
            let unrecorded = mark.recorded_from.saturating_sub(sequences.start);
            let commands = mark.commands.saturating_sub(theirs.map_or(0, |theirs| theirs.commands));
            let commands = commands.max(sequences.end - sequences.start);
            missing.insert(*session, MissingCalls { sequences, commands, unrecorded });
        }

        let session = SessionId::derive(&self.forgotten);
        let count = self.forgotten.count;
        if count > 0 && !is_forgotten_common && !other.marks.contains_key(&session) {
            let sequences = 1..count.saturating_add(1);
            missing.insert(session, MissingCalls { sequences, commands: count, unrecorded: count });
        }
        missing
    }

    /// Returns the number of calls that a replay on `other` would drop, or `None` if `other` includes
    /// this state.
    pub(crate) fn loss_against(&self, other: &Self) -> Option<u64> {
        self.missing_in(other).values().map(|calls| calls.unrecorded).reduce(u64::saturating_add)
    }
}
