//! What members answer, judged before openraft hears of it: it asserts that nobody acknowledges what
//! was not sent, nor loses what was acknowledged.

use openraft::raft::{SnapshotResponse, StreamAppendError, VoteResponse};
use tokio::time::Instant;

use super::{
    contact::Contact,
    messages::{Answer, AppendAnswer, WireEntryId, WireVote},
    type_config::{AppendRequest, AppendResult, EntryId, Types, Vote},
    wire::WireError,
};
use crate::groups::member::MemberId;

pub(super) fn malformed() -> WireError {
    WireError::Unreachable("a malformed answer".into())
}

/// Who asks whom, and by which vote.
#[derive(Clone, Copy)]
pub(super) struct Exchange {
    pub(super) me: MemberId,
    pub(super) member: MemberId,
    pub(super) vote: Vote,
}

/// An append that is not answered yet.
pub(super) struct Sent {
    /// The entry before those that were sent.
    pub(super) previous: Option<EntryId>,
    /// The last of them; the one before if there were none.
    last: Option<EntryId>,
    /// What they take.
    pub(super) bytes: usize,
    pub(super) at: Instant,
}

impl Sent {
    pub(super) fn new(request: &AppendRequest, bytes: usize) -> Self {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        Self { previous, last, bytes, at: Instant::now() }
    }
}

impl Exchange {
    fn term(&self) -> u64 {
        self.vote.leader_id.term
    }

    /// A vote that the member has given, and that is in the way.
    fn other_vote(&self, vote: WireVote) -> Result<Vote, WireError> {
        let is_possible = vote.may_be_told(&self.me, self.term());
        if is_possible { Ok(vote.into()) } else { Err(malformed()) }
    }

    pub(super) fn append(
        &self,
        sent: &Sent,
        answer: AppendAnswer,
        contact: &Contact,
    ) -> Result<AppendResult, WireError> {
        let is = |id: Option<EntryId>, told: WireEntryId| id.map(WireEntryId::from) == Some(told);
        match answer {
            AppendAnswer::Matching(last) if last == sent.last.map(Into::into) => {
                if let Some(last) = sent.last {
                    contact.stored(self.term(), self.member, last.index, Some(sent.at));
                }
                Ok(Ok(sent.last))
            }
            AppendAnswer::Conflict(at)
                if is(sent.previous, at)
                    && contact.follower(self.term(), &self.member).matched < Some(at.index) =>
            {
                Ok(Err(StreamAppendError::Conflict(at.into())))
            }
            AppendAnswer::HigherVote(vote) => {
                Ok(Err(StreamAppendError::HigherVote(self.other_vote(vote)?)))
            }
            AppendAnswer::Matching(_) | AppendAnswer::Conflict(_) => Err(malformed()),
        }
    }

    /// A heartbeat has no entries: there is nothing that it could be in conflict with.
    pub(super) fn heartbeat(&self, answer: Answer) -> Result<AppendResult, WireError> {
        match answer {
            Answer::Heartbeat(AppendAnswer::Matching(_)) => Ok(Ok(None)),
            Answer::Heartbeat(AppendAnswer::HigherVote(vote)) => {
                Ok(Err(StreamAppendError::HigherVote(self.other_vote(vote)?)))
            }
            _ => Err(malformed()),
        }
    }

    pub(super) fn vote(&self, answer: Answer) -> Result<VoteResponse<Types>, WireError> {
        match answer {
            Answer::Vote(answer) => {
                self.other_vote(answer.vote)?;
                Ok(answer.into())
            }
            _ => Err(malformed()),
        }
    }

    pub(super) fn snapshot(&self, vote: WireVote) -> Result<SnapshotResponse<Types>, WireError> {
        Ok(SnapshotResponse::new(self.other_vote(vote)?))
    }
}
