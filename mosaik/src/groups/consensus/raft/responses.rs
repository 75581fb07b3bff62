//! Validates responses before openraft sees them, because openraft asserts that no member
//! acknowledges entries that were not sent, or loses entries that it has acknowledged.

use openraft::{
    LogIdOptionExt,
    raft::{AppendError, SnapshotResponse, VoteResponse},
};
use tokio::time::Instant;

use super::{
    contact::Contact,
    log::{RaftLog, content_len},
    messages::{RaftResponse, WireAppendResponse, WireEntryId, WireVote},
    type_config::{AppendRequest, AppendResult, EntryId, Types, Vote},
    wire::WireError,
};
use crate::groups::types::ids::MemberId;

pub(super) fn malformed() -> WireError {
    WireError::Unreachable("a malformed answer".into())
}

/// Validates the responses of `member` to requests that `me` sent with `vote`.
#[derive(Clone, Copy)]
pub(super) struct ResponseValidator {
    pub(super) me: MemberId,
    pub(super) member: MemberId,
    pub(super) vote: Vote,
}

/// An append that awaits its response.
pub(super) struct InFlightAppend {
    /// The entry before those that were sent.
    previous: Option<EntryId>,
    /// The last entry sent, or `previous` if the append had none.
    last: Option<EntryId>,
    /// The encoded size of the append.
    pub(super) bytes: usize,
    /// The size of its entries' content.
    content: usize,
    pub(super) at: Instant,
}

impl InFlightAppend {
    pub(super) fn new(request: &AppendRequest, bytes: usize) -> Self {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let content = request.entries.iter().map(content_len).sum();
        Self { previous, last, bytes, content, at: Instant::now() }
    }

    /// Returns true if the entries of this append are no longer kept. One without entries only
    /// carries the commit index, also to a member that receives a snapshot.
    pub(super) fn is_given_up(&self, log: &RaftLog) -> bool {
        self.last != self.previous && log.has_given_up(self.previous.index())
    }
}

impl ResponseValidator {
    fn term(&self) -> u64 {
        self.vote.leader_id.term
    }

    /// Validates a vote that the member reports as its own.
    fn other_vote(&self, vote: WireVote) -> Result<Vote, WireError> {
        let is_possible = vote.is_plausible_response(&self.me, self.term());
        if is_possible { Ok(vote.into()) } else { Err(malformed()) }
    }

    pub(super) fn append(
        &self,
        sent: &InFlightAppend,
        answer: WireAppendResponse,
        contact: &Contact,
    ) -> Result<AppendResult, WireError> {
        let is = |id: Option<EntryId>, reported: WireEntryId| {
            id.map(WireEntryId::from) == Some(reported)
        };
        match answer {
            WireAppendResponse::Matching(last) if last == sent.last.map(Into::into) => {
                if let Some(last) = sent.last {
                    contact.stored(self.term(), self.member, last.index, Some(sent.at));
                }
                if sent.content > 0 {
                    contact.update(self.term(), self.member, |follower| {
                        follower.received += sent.content as u64
                    });
                }
                Ok(Ok(sent.last))
            }
            WireAppendResponse::Conflict(at)
                if is(sent.previous, at)
                    && contact.follower(self.term(), &self.member).matched < Some(at.index) =>
            {
                Ok(Err(AppendError::Conflict { log_id: at.into(), hint: None }))
            }
            WireAppendResponse::HigherVote(vote) => {
                Ok(Err(AppendError::HigherVote(self.other_vote(vote)?)))
            }
            WireAppendResponse::Matching(_) | WireAppendResponse::Conflict(_) => Err(malformed()),
        }
    }

    /// Validates the response to a heartbeat, which has no entries and so cannot conflict.
    pub(super) fn heartbeat(&self, answer: RaftResponse) -> Result<AppendResult, WireError> {
        match answer {
            RaftResponse::Heartbeat(WireAppendResponse::Matching(_)) => Ok(Ok(None)),
            RaftResponse::Heartbeat(WireAppendResponse::HigherVote(vote)) => {
                Ok(Err(AppendError::HigherVote(self.other_vote(vote)?)))
            }
            _ => Err(malformed()),
        }
    }

    pub(super) fn vote(&self, answer: RaftResponse) -> Result<VoteResponse<Types>, WireError> {
        match answer {
            RaftResponse::Vote(answer) => {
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
