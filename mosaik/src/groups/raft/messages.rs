//! Requests, answers and heads of snapshots, as they travel. Openraft's own messages have no
//! encoding that it keeps from version to version, and no bounds.

use bytes::Bytes;
use openraft::raft::{
    StreamAppendError, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    errors::AnswerError,
    type_config::{
        AppendResult, EntryId, LeaderId, Membership, SnapshotMeta, StoredMembership, Types, Vote,
        entry_id,
    },
};
use crate::groups::{
    index::{Index, Term},
    member::{IncarnationId, MemberId},
};
use crate::schema;

/// No group is near that; a list in a message has at most so many members.
const MAX_MEMBERS: usize = 4096;
/// Openraft joins two sets of voters at a time.
const MAX_VOTER_SETS: usize = 16;

/// A term is that of an election, and each of those takes its time: no other is so far from the known
/// ones.
const FAR: u64 = 1 << 32;
/// Terms and indices are counted up, and the largest number has no next one: nobody must be led near
/// it.
const LAST: u64 = u64::MAX / 2;

/// Who a message is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Address {
    pub(super) incarnation: IncarnationId,
    pub(super) to: MemberId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireVote {
    term: u64,
    of: MemberId,
    committed: bool,
}

impl WireVote {
    pub(super) fn term(&self) -> u64 {
        self.term
    }

    /// Who leads in that term, or would.
    pub(super) fn leader(&self) -> MemberId {
        self.of
    }

    fn is_near(&self, known: u64) -> bool {
        self.term <= known.saturating_add(FAR) && self.term < LAST
    }

    /// Whether it is the sender's own, in a term to which this one may come.
    pub(super) fn check(&self, from: &MemberId, known: Term) -> Result<(), AnswerError> {
        let is_theirs = self.of.is_same_peer(from) && self.is_near(known.0);
        if is_theirs { Ok(()) } else { Err(AnswerError::Malformed) }
    }

    /// The same, of a member that was elected.
    pub(super) fn check_leader(&self, from: &MemberId, known: Term) -> Result<(), AnswerError> {
        self.check(from, known)?;
        if self.committed { Ok(()) } else { Err(AnswerError::Malformed) }
    }

    /// Whether `me`, who has asked by a vote of this term, may be told that somebody has given this
    /// one: nobody votes for `me` in a term in which it has not stood.
    pub(super) fn may_be_told(&self, me: &MemberId, asked: u64) -> bool {
        self.is_near(asked) && (self.of != *me || self.term <= asked)
    }
}

impl From<&Vote> for WireVote {
    fn from(vote: &Vote) -> Self {
        let LeaderId { term, voted_for: of } = vote.leader_id;
        Self { term, of, committed: vote.committed }
    }
}

impl From<WireVote> for Vote {
    fn from(vote: WireVote) -> Self {
        let leader_id = LeaderId { term: vote.term, voted_for: vote.of };
        Self { leader_id, committed: vote.committed }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireEntryId {
    pub(super) term: u64,
    pub(super) index: u64,
}

impl WireEntryId {
    /// Whether it can be in a log whose leader has this vote.
    pub(super) fn is_possible(&self, vote: &WireVote) -> bool {
        self.term <= vote.term && self.index < LAST
    }
}

impl From<EntryId> for WireEntryId {
    fn from(id: EntryId) -> Self {
        Self { term: id.committed_leader_id().term, index: id.index }
    }
}

impl From<WireEntryId> for EntryId {
    fn from(id: WireEntryId) -> Self {
        entry_id(id.term, id.index)
    }
}

/// The beginning of an append, which its entries follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AppendHead {
    pub(super) vote: WireVote,
    pub(super) previous: Option<WireEntryId>,
    pub(super) committed: Option<WireEntryId>,
    pub(super) entries: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppendAnswer {
    Matching(Option<WireEntryId>),
    Conflict(WireEntryId),
    HigherVote(WireVote),
}

impl From<AppendResult> for AppendAnswer {
    fn from(result: AppendResult) -> Self {
        match result {
            Ok(matching) => Self::Matching(matching.map(Into::into)),
            Err(StreamAppendError::Conflict(at)) => Self::Conflict(at.into()),
            Err(StreamAppendError::HigherVote(vote)) => Self::HigherVote((&vote).into()),
        }
    }
}

impl From<AppendAnswer> for AppendResult {
    fn from(answer: AppendAnswer) -> Self {
        match answer {
            AppendAnswer::Matching(matching) => Ok(matching.map(Into::into)),
            AppendAnswer::Conflict(at) => Err(StreamAppendError::Conflict(at.into())),
            AppendAnswer::HigherVote(vote) => Err(StreamAppendError::HigherVote(vote.into())),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireVoteRequest {
    pub(super) vote: WireVote,
    last: Option<WireEntryId>,
    /// The leader has asked for it: it need not be gone.
    transfer: bool,
}

impl From<&VoteRequest<Types>> for WireVoteRequest {
    fn from(request: &VoteRequest<Types>) -> Self {
        Self {
            vote: (&request.vote).into(),
            last: request.last_log_id.map(Into::into),
            transfer: request.leadership_transfer,
        }
    }
}

impl From<WireVoteRequest> for VoteRequest<Types> {
    fn from(request: WireVoteRequest) -> Self {
        let mut made = Self::new(request.vote.into(), request.last.map(Into::into));
        made.leadership_transfer = request.transfer;
        made
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireVoteAnswer {
    pub(super) vote: WireVote,
    granted: bool,
    last: Option<WireEntryId>,
}

impl From<&VoteResponse<Types>> for WireVoteAnswer {
    fn from(answer: &VoteResponse<Types>) -> Self {
        Self {
            vote: (&answer.vote).into(),
            granted: answer.vote_granted,
            last: answer.last_log_id.map(Into::into),
        }
    }
}

impl From<WireVoteAnswer> for VoteResponse<Types> {
    fn from(answer: WireVoteAnswer) -> Self {
        Self::new(Vote::from(answer.vote), answer.last.map(Into::into), answer.granted)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireTransfer {
    from: WireVote,
    to: MemberId,
    last: Option<WireEntryId>,
}

impl From<&TransferLeaderRequest<Types>> for WireTransfer {
    fn from(request: &TransferLeaderRequest<Types>) -> Self {
        Self {
            from: request.from_leader().into(),
            to: *request.to_node_id(),
            last: request.last_log_id().map(|id| (*id).into()),
        }
    }
}

impl From<WireTransfer> for TransferLeaderRequest<Types> {
    fn from(request: WireTransfer) -> Self {
        Self::new(request.from.into(), request.to, request.last.map(Into::into))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum TransferAnswer {
    Taken,
    VoteChanged { expected: WireVote, actual: WireVote },
    LogBehind { expected: Option<WireEntryId>, actual: Option<WireEntryId> },
}

impl From<TransferLeaderResponse<Types>> for TransferAnswer {
    fn from(answer: TransferLeaderResponse<Types>) -> Self {
        match answer {
            Ok(()) => Self::Taken,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                Self::VoteChanged { expected: (&expected).into(), actual: (&actual).into() }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => Self::LogBehind {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        }
    }
}

impl From<TransferAnswer> for TransferLeaderResponse<Types> {
    fn from(answer: TransferAnswer) -> Self {
        match answer {
            TransferAnswer::Taken => Ok(()),
            TransferAnswer::VoteChanged { expected, actual } => {
                let (expected, actual) = (expected.into(), actual.into());
                Err(TransferLeaderError::VoteChanged { expected, actual })
            }
            TransferAnswer::LogBehind { expected, actual } => {
                let (expected, actual) = (expected.map(Into::into), actual.map(Into::into));
                Err(TransferLeaderError::LogNotFlushed { expected, actual })
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    Vote(WireVoteRequest),
    PreVote(WireVoteRequest),
    Transfer(WireTransfer),
    /// Asks a member to confirm the vote of its leader.
    Heartbeat {
        vote: WireVote,
        has_quorum: bool,
    },
    /// Asks the leader for a read index. `reader` has confirmed `vote` since the reads began.
    ReadIndex {
        vote: WireVote,
        reader: MemberId,
    },
}

impl Request {
    /// Whether the vote that it is sent for is one that its sender may have.
    pub(super) fn check(&self, from: &MemberId, known: Term) -> Result<(), AnswerError> {
        match self {
            // Who asks for votes is not elected yet.
            Self::Vote(asked) | Self::PreVote(asked) if asked.vote.committed => {
                Err(AnswerError::Malformed)
            }
            Self::Vote(asked) | Self::PreVote(asked) => asked.vote.check(from, known),
            Self::Transfer(asked) => asked.from.check_leader(from, known),
            Self::Heartbeat { vote, .. } => vote.check_leader(from, known),
            Self::ReadIndex { reader, .. } if reader == from => Ok(()),
            Self::ReadIndex { .. } => Err(AnswerError::Malformed),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    Vote(WireVoteAnswer),
    Transfer(TransferAnswer),
    Heartbeat(AppendAnswer),
    ReadIndex(Option<u64>),
}

/// Who votes, and who listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireMembership {
    voters: Vec<Vec<MemberId>>,
    members: Vec<MemberId>,
}

impl From<&Membership> for WireMembership {
    fn from(membership: &Membership) -> Self {
        let voters = membership.get_joint_config().iter();
        Self {
            voters: voters.map(|set| set.iter().copied().collect()).collect(),
            members: membership.nodes().map(|(member, ())| *member).collect(),
        }
    }
}

impl TryFrom<WireMembership> for Membership {
    type Error = AnswerError;

    fn try_from(membership: WireMembership) -> Result<Self, AnswerError> {
        let sets = (1..=MAX_VOTER_SETS).contains(&membership.voters.len());
        let lists = membership.voters.iter().chain([&membership.members]);
        if !sets || lists.map(Vec::len).any(|len| len > MAX_MEMBERS) {
            return Err(AnswerError::Malformed);
        }
        let voters = membership.voters.into_iter().map(|set| set.into_iter().collect()).collect();
        let members: std::collections::BTreeSet<_> = membership.members.into_iter().collect();
        Self::new(voters, members).map_err(|_| AnswerError::Malformed)
    }
}

/// What goes ahead of a snapshot's bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) address: Address,
    pub(super) vote: WireVote,
    pub(super) last: Option<WireEntryId>,
    pub(super) membership_at: Option<WireEntryId>,
    pub(super) membership: WireMembership,
    /// The number of the last command in it.
    pub(super) index: Index,
    pub(super) hash: [u8; 32],
    pub(super) len: u64,
}

impl SnapshotHead {
    /// What openraft is told of the snapshot, if it can be that: one of entries that its leader may
    /// have, with the members that one of them names.
    pub(super) fn meta(&self) -> Result<SnapshotMeta, AnswerError> {
        let (Some(last), Some(members)) = (self.last, self.membership_at) else {
            return Err(AnswerError::Malformed);
        };
        let is_within = members.index <= last.index && members.term <= last.term;
        if !self.vote.committed || !last.is_possible(&self.vote) || !is_within {
            return Err(AnswerError::Malformed);
        }
        let membership = self.membership.clone().try_into()?;
        Ok(SnapshotMeta {
            last_log_id: self.last.map(Into::into),
            last_membership: StoredMembership::new(self.membership_at.map(Into::into), membership),
        })
    }
}

/// Encodes a message; all of them are plain data, which cannot fail.
pub(super) fn encode<T: Serialize>(message: &T) -> Bytes {
    schema::encode(message).unwrap_or_default()
}

/// Decodes a message that nothing follows.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, AnswerError> {
    schema::decode(bytes).map_err(|_| AnswerError::Malformed)
}
