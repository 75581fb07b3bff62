//! Validates a leader's appends before openraft sees them, because openraft asserts that no append
//! contradicts committed entries.

use std::collections::VecDeque;

use super::{
    log::{LogMatch, RaftLog},
    type_config::{AppendRequest, EntryId, entry_id},
};

/// The decision on passing an append to openraft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppendAdmission {
    Admitted,
    /// Check it again once all earlier requests are answered, against the log at that time.
    Later,
    /// It contradicts committed entries. Openraft only checks if its vote is out of date.
    Impossible,
}

/// Validates the requests of one append stream, and tracks the log that they describe.
pub(super) struct AppendValidator {
    log: RaftLog,
    /// False before the first request.
    has_begun: bool,
    /// The last entry of the stream so far.
    end: Option<EntryId>,
    /// The first index and the number of each term that the leader may still refer to.
    terms: VecDeque<(u64, u64)>,
    /// The first commit index of this stream.
    first_commit: Option<u64>,
}

impl AppendValidator {
    pub(super) fn new(log: RaftLog) -> Self {
        Self { log, has_begun: false, end: None, terms: VecDeque::new(), first_commit: None }
    }

    /// Validates a request, and limits its commit index to known entries. `is_idle` is true if
    /// all earlier requests are answered.
    pub(super) fn admit(&mut self, request: &mut AppendRequest, is_idle: bool) -> AppendAdmission {
        let previous = request.prev_log_id;
        let goes_on = self.has_begun && self.end == previous;
        if !goes_on && !is_idle {
            return AppendAdmission::Later;
        }

        let unchecked = if goes_on { None } else { previous };
        let standing = self.log.compare(unchecked, &request.entries);
        match standing {
            LogMatch::Impossible => return AppendAdmission::Impossible,
            LogMatch::Replaces if !is_idle => return AppendAdmission::Later,
            LogMatch::Fits | LogMatch::Replaces | LogMatch::Apart => {}
        }

        if !goes_on {
            self.terms = previous.map(|id| (id.index, term(&id))).into_iter().collect();
        }
        for id in request.entries.iter().map(|entry| entry.log_id) {
            if self.terms.back().is_none_or(|(_, last)| *last != term(&id)) {
                self.terms.push_back((id.index, term(&id)));
            }
        }
        let end = request.entries.last().map(|entry| entry.log_id).or(previous);
        self.end = end;
        self.has_begun = true;

        // A new member applies nothing until it has what was committed when it came: the readers
        // of a collection keep the state of its predecessor while the log is on its way.
        self.first_commit = self.first_commit.or(request.leader_commit.map(|id| id.index));
        let may_apply =
            end.map(|id| id.index) >= self.first_commit || self.log.committed_id().is_some();
        // Later requests repeat a commit index that lies beyond this one.
        request.leader_commit = match (request.leader_commit, end) {
            (Some(committed), Some(end)) if may_apply && standing != LogMatch::Apart => {
                self.known(committed.index.min(end.index))
            }
            _ => None,
        };
        AppendAdmission::Admitted
    }

    /// Returns the id of the entry at `index`, which must not be beyond the stream's last entry.
    fn known(&mut self, index: u64) -> Option<EntryId> {
        // The leader's commit index never decreases.
        while self.terms.get(1).is_some_and(|(from, _)| *from <= index) {
            self.terms.pop_front();
        }
        match self.terms.front() {
            Some((from, term)) if *from <= index => Some(entry_id(*term, index)),
            _ => self.log.id_at(index),
        }
    }
}

fn term(id: &EntryId) -> u64 {
    id.committed_leader_id().term
}

#[cfg(test)]
mod tests {
    use openraft::{
        EntryPayload,
        storage::{IOFlushed, RaftLogStorage},
    };
    use tokio::sync::watch;

    use super::*;
    use crate::groups::{
        consensus::raft::type_config::{Entry, Vote},
        types::ids::MemberId,
    };

    fn entries(ids: &[(u64, u64)]) -> Vec<Entry> {
        let blank = |(term, index): &(u64, u64)| Entry {
            log_id: entry_id(*term, *index),
            payload: EntryPayload::Blank,
        };
        ids.iter().map(blank).collect()
    }

    /// Entries of terms 1, 1, 2, 2, 2, of which the first three are committed.
    async fn log() -> RaftLog {
        let mut log = RaftLog::new(1 << 20, watch::Sender::default());
        let all = entries(&[(1, 0), (1, 1), (2, 2), (2, 3), (2, 4)]);
        log.append(all, IOFlushed::noop()).await.unwrap();
        log.save_committed(Some(entry_id(2, 2))).await.unwrap();
        log
    }

    fn request(
        previous: Option<(u64, u64)>,
        ids: &[(u64, u64)],
        committed: (u64, u64),
    ) -> AppendRequest {
        AppendRequest {
            vote: Vote::new_committed(9, MemberId::default()),
            prev_log_id: previous.map(|(term, index)| entry_id(term, index)),
            entries: entries(ids),
            leader_commit: Some(entry_id(committed.0, committed.1)),
        }
    }

    #[tokio::test]
    async fn committed_entries_cannot_be_replaced() {
        let log = log().await;
        let admit = |previous, ids: &[_]| {
            AppendValidator::new(log.clone()).admit(&mut request(previous, ids, (1, 0)), true)
        };
        assert_eq!(admit(Some((2, 4)), &[(3, 5)]), AppendAdmission::Admitted);
        assert_eq!(admit(Some((2, 3)), &[(3, 4)]), AppendAdmission::Admitted);
        assert_eq!(
            admit(Some((3, 4)), &[(3, 5)]),
            AppendAdmission::Admitted,
            "it will be a conflict"
        );
        assert_eq!(admit(Some((3, 9)), &[]), AppendAdmission::Admitted, "the same");
        assert_eq!(admit(None, &[(1, 0), (1, 1)]), AppendAdmission::Admitted);
        assert_eq!(admit(Some((3, 2)), &[]), AppendAdmission::Impossible);
        assert_eq!(admit(Some((1, 1)), &[(3, 2)]), AppendAdmission::Impossible);
        assert_eq!(admit(None, &[(5, 0)]), AppendAdmission::Impossible);
    }

    #[tokio::test]
    async fn purged_entries_count_as_committed() {
        let mut log = log().await;
        log.purge(entry_id(2, 2)).await.unwrap();
        let admit = |previous| {
            AppendValidator::new(log.clone()).admit(&mut request(previous, &[], (1, 0)), true)
        };
        assert_eq!(admit(Some((1, 1))), AppendAdmission::Admitted);
        assert_eq!(admit(Some((2, 2))), AppendAdmission::Admitted);
        assert_eq!(admit(Some((3, 1))), AppendAdmission::Impossible);
        assert_eq!(admit(Some((3, 2))), AppendAdmission::Impossible);
    }

    #[tokio::test]
    async fn conflicting_append_waits_for_earlier_appends() {
        let mut validator = AppendValidator::new(log().await);
        let mut first = request(Some((2, 2)), &[(2, 3)], (1, 0));
        assert_eq!(
            validator.admit(&mut first, false),
            AppendAdmission::Later,
            "nothing is known before it"
        );
        assert_eq!(validator.admit(&mut first, true), AppendAdmission::Admitted);
        let mut next = request(Some((2, 3)), &[(3, 4)], (1, 0));
        assert_eq!(validator.admit(&mut next, false), AppendAdmission::Later);
        assert_eq!(validator.admit(&mut next, true), AppendAdmission::Admitted);
        let mut next = request(Some((3, 4)), &[(3, 5)], (1, 0));
        assert_eq!(validator.admit(&mut next, false), AppendAdmission::Admitted);
        let mut back = request(Some((2, 2)), &[], (1, 0));
        assert_eq!(validator.admit(&mut back, false), AppendAdmission::Later);
    }

    #[tokio::test]
    async fn only_entries_that_are_known_are_committed() {
        let mut validator = AppendValidator::new(log().await);
        let mut committed = |previous, ids: &[_], committed| {
            let mut request = request(previous, ids, committed);
            assert_eq!(validator.admit(&mut request, true), AppendAdmission::Admitted);
            request.leader_commit
        };
        let (start, far) = (Some((2, 4)), (9, 1000));
        assert_eq!(committed(start, &[(3, 5), (3, 6), (4, 7)], (9, 5)), Some(entry_id(3, 5)));
        assert_eq!(committed(Some((4, 7)), &[(4, 8)], (9, 6)), Some(entry_id(3, 6)));
        assert_eq!(committed(Some((4, 8)), &[], far), Some(entry_id(4, 8)));
        assert_eq!(committed(start, &[], (9, 3)), Some(entry_id(2, 3)), "from the log");
        assert_eq!(committed(Some((3, 20)), &[], (3, 3)), None, "the logs may differ");
    }
}
