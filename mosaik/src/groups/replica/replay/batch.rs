//! The calls that one log entry replays. The encoding is part of the disk format.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::journal::{RecordedCall, is_sequence};
use crate::{
    groups::{
        replica::encoding::session_id::SessionId,
        types::{config::MAX_COMMAND_BYTES, index::Index},
    },
    id::PeerId,
    schema,
};

/// The most bytes of calls in a batch. A larger call gets a batch of its own.
const BATCH_BYTES: usize = if cfg!(test) { 200 } else { 1024 * 1024 };
/// The same for a rebuilt state. An interrupted rebuild may be repeated, so it takes as few as possible.
const REBUILD_BYTES: usize = if cfg!(test) { BATCH_BYTES } else { MAX_COMMAND_BYTES };
/// The largest call, with its responses, that fits into a request. A larger one is dropped.
const MAX_RECORD_BYTES: usize = MAX_COMMAND_BYTES + 512 * 1024;
/// The most sessions, and the most gaps, in a batch. A correct sender has no more.
const MAX_BATCH_SESSIONS: usize = 2 * super::history::MAX_MERGED_MARKS;

/// A flag among the compared sessions. It covers no call, so a node without the feature still reads the log.
const DISTINCT_JOBS: SessionId = SessionId(u64::from_le_bytes(*b"distinct"));

/// Calls that cannot be replayed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallGap {
    pub(crate) session: SessionId,
    pub(crate) sequences: Range<u64>,
    /// True if this batch and earlier ones restate the state that they led to.
    pub(crate) is_rebuilt: bool,
}

/// A part of a handover. Its fields are applied in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplayBatch {
    /// The index that the group must reach, so that no member's version goes back.
    pub(crate) floor: Index,
    /// The owners of the sessions below.
    pub(crate) callers: BTreeMap<SessionId, PeerId>,
    /// The last call of each session that is sent only to be compared. It is not applied even if the
    /// session has been forgotten meanwhile.
    pub(crate) compared: BTreeMap<SessionId, u64>,
    /// The first call of each session whose caller may have got its response from a third half.
    pub(crate) unconfirmed: BTreeMap<SessionId, u64>,
    /// The sender's session, which is opened if it is not open, because it has calls in flight.
    pub(crate) resumed: Option<SessionId>,
    pub(crate) gaps: Vec<CallGap>,
    calls: Bytes,
}

impl ReplayBatch {
    pub(crate) fn calls(&self) -> impl Iterator<Item = RecordedCall<'_>> {
        RecordedCall::all(&self.calls)
    }

    /// Returns true if the caller is known to have the response that the batch records for a call.
    pub(crate) fn confirms(&self, call: &RecordedCall<'_>) -> bool {
        self.unconfirmed.get(&call.session).is_none_or(|first| call.sequence < *first)
    }

    /// Set by the leader. A stored log may have batches without it.
    pub(crate) fn set_distinct_jobs(&mut self) {
        self.compared.insert(DISTINCT_JOBS, 0);
    }

    pub(crate) fn has_distinct_jobs(&self) -> bool {
        self.compared.contains_key(&DISTINCT_JOBS)
    }

    pub(crate) fn ends_rebuild(&self) -> bool {
        self.gaps.iter().any(|gap| gap.is_rebuilt)
    }

    /// Validates the batch, and returns the number of its commands.
    pub(crate) fn count_commands(&self) -> Option<u32> {
        let is_range =
            |gap: &CallGap| is_sequence(gap.sequences.start) && is_sequence(gap.sequences.end);
        let sessions = self.calls().map(|call| call.session).chain(self.resumed);
        let mut sessions = sessions.chain(self.gaps.iter().map(|gap| gap.session));
        let is_valid = self.callers.len().max(self.gaps.len()) <= MAX_BATCH_SESSIONS
            && self.gaps.iter().all(is_range)
            && sessions.all(|session| self.callers.contains_key(&session));
        if !is_valid {
            return None;
        }

        u32::try_from(RecordedCall::count_commands(&self.calls)?).ok()
    }

    pub(crate) fn encode(&self) -> Bytes {
        // Encoding plain numbers and bytes cannot fail.
        schema::encode(self).unwrap_or_default()
    }
}

/// Splits calls and gaps into batches, in their order.
pub(super) struct BatchBuilder {
    full: Vec<ReplayBatch>,
    open: ReplayBatch,
    calls: Vec<u8>,
    max_bytes: usize,
}

impl BatchBuilder {
    pub(super) fn new(floor: Index, resumed: Option<(SessionId, PeerId)>) -> Self {
        let callers = resumed.into_iter().collect();
        let resumed = resumed.map(|(session, _)| session);
        let open = ReplayBatch { floor, callers, resumed, ..ReplayBatch::default() };
        Self { full: Vec::new(), open, calls: Vec::new(), max_bytes: BATCH_BYTES }
    }

    pub(super) fn for_rebuild(self) -> Self {
        Self { max_bytes: REBUILD_BYTES, ..self }
    }

    /// Encodes a call for [`Self::push`]; `None` if it is too large.
    pub(super) fn encode(call: &RecordedCall<'_>) -> Option<Vec<u8>> {
        let mut encoded = Vec::new();
        call.put(&mut encoded);
        (encoded.len() <= MAX_RECORD_BYTES).then_some(encoded)
    }

    pub(super) fn push(&mut self, session: SessionId, caller: PeerId, encoded: &[u8]) {
        if self.calls.len() + encoded.len() > self.max_bytes {
            self.flush();
        }
        self.open.callers.insert(session, caller);
        self.calls.extend_from_slice(encoded);
    }

    /// Marks the call that was pushed last as one that the receiver includes.
    pub(super) fn only_compare(&mut self, session: SessionId, sequence: u64) {
        self.open.compared.insert(session, sequence);
    }

    /// Marks the call that was pushed last as one whose response the caller has not confirmed.
    pub(super) fn mark_unconfirmed(&mut self, session: SessionId, sequence: u64) {
        self.open.unconfirmed.entry(session).or_insert(sequence);
    }

    pub(super) fn push_gap(&mut self, caller: PeerId, gap: CallGap) {
        if gap.sequences.is_empty() {
            return;
        }

        // Gaps are applied first, and must not overtake the calls of their session. A rebuild has its own.
        if !gap.is_rebuilt && self.open.callers.contains_key(&gap.session) {
            self.flush();
        }

        self.open.callers.insert(gap.session, caller);
        self.open.gaps.push(gap);
    }

    pub(super) fn has_gaps(&self) -> bool {
        self.full.iter().chain([&self.open]).any(|batch| !batch.gaps.is_empty())
    }

    fn flush(&mut self) {
        if !self.calls.is_empty() {
            self.open.calls = std::mem::take(&mut self.calls).into();
            self.full.push(std::mem::take(&mut self.open));
        }
    }

    /// Returns at least one batch.
    pub(super) fn finish(mut self) -> Vec<ReplayBatch> {
        self.open.calls = self.calls.into();
        self.full.push(self.open);
        self.full
    }
}
