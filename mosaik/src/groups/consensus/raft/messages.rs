//! The wire format of requests, responses and snapshot headers. Openraft's own messages have
//! neither a stable encoding nor size limits.

use bytes::Bytes;
use openraft::raft::{
    AppendError, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    errors::RaftServeError,
    snapshot::RaftSnapshot,
    type_config::{
        AppendResult, EntryId, LeaderId, RaftMembership, SnapshotMeta, StoredMembership, Types,
        Vote, entry_id,
    },
};
use crate::{
    groups::types::{
        ids::{IncarnationId, MemberId},
        index::{Index, Term},
    },
    schema,
};

/// The most members in one list, far above any real group. A message with more is refused.
const MAX_MEMBERS: usize = 4096;
/// The most voter sets in a membership; openraft uses two. A message with more is refused.
const MAX_VOTER_SETS: usize = 16;

/// A term further than this above the known one is refused: elections cannot advance so fast.
const FAR: u64 = 1 << 32;
/// Terms and indices from this value on are refused, so that no peer can make them overflow.
const LAST: u64 = u64::MAX / 2;

/// The recipient of a message.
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

    /// Returns the leader or candidate that the vote is for.
    pub(super) fn leader(&self) -> MemberId {
        self.of
    }

    fn is_near(&self, known: u64) -> bool {
        self.term <= known.saturating_add(FAR) && self.term < LAST
    }

    /// Checks that the vote is for the sending peer, and that its term is plausible.
    pub(super) fn check(&self, from: &MemberId, known: Term) -> Result<(), RaftServeError> {
        let is_theirs = self.of.is_same_peer(from) && self.is_near(known.0);
        if is_theirs { Ok(()) } else { Err(RaftServeError::Malformed) }
    }

    /// Like [`Self::check`], and requires that the sender was elected.
    pub(super) fn check_leader(&self, from: &MemberId, known: Term) -> Result<(), RaftServeError> {
        self.check(from, known)?;
        if self.committed { Ok(()) } else { Err(RaftServeError::Malformed) }
    }

    /// Returns true if this vote is a plausible response to a request that `me` sent in term
    /// `sent_term`. No member votes for `me` in a term in which it has not stood.
    pub(super) fn is_plausible_response(&self, me: &MemberId, sent_term: u64) -> bool {
        self.is_near(sent_term) && (self.of != *me || self.term <= sent_term)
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
    /// Returns true if the entry can be in the log of a leader with this vote.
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

/// The header of an append, which precedes its entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AppendHeader {
    pub(super) vote: WireVote,
    pub(super) previous: Option<WireEntryId>,
    pub(super) committed: Option<WireEntryId>,
    pub(super) entries: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WireAppendResponse {
    Matching(Option<WireEntryId>),
    Conflict(WireEntryId),
    HigherVote(WireVote),
}

impl From<AppendResult> for WireAppendResponse {
    fn from(result: AppendResult) -> Self {
        match result {
            Ok(matching) => Self::Matching(matching.map(Into::into)),
            Err(AppendError::Conflict { log_id, .. }) => Self::Conflict(log_id.into()),
            Err(AppendError::HigherVote(vote)) => Self::HigherVote((&vote).into()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireVoteRequest {
    pub(super) vote: WireVote,
    last: Option<WireEntryId>,
    /// The leader has requested this election, so its lease does not apply.
    transfer: bool,
}

impl From<&VoteRequest<Types>> for WireVoteRequest {
    fn from(request: &VoteRequest<Types>) -> Self {
        Self {
            vote: (&request.vote).into(),
            last: request.last_log_id.map(Into::into),
            transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl WireVoteRequest {
    /// The wire does not name the leader that transfers, so a transfer ends the lease of this member's `own`
    /// vote. No read relies on a lease.
    pub(super) fn into_request(self, own: Option<Vote>) -> VoteRequest<Types> {
        VoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last.map(Into::into),
            leadership_transfer_from: if self.transfer { own } else { None },
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireVoteResponse {
    pub(super) vote: WireVote,
    granted: bool,
    last: Option<WireEntryId>,
}

impl From<&VoteResponse<Types>> for WireVoteResponse {
    fn from(answer: &VoteResponse<Types>) -> Self {
        Self {
            vote: (&answer.vote).into(),
            granted: answer.vote_granted,
            last: answer.last_log_id.map(Into::into),
        }
    }
}

impl From<WireVoteResponse> for VoteResponse<Types> {
    fn from(answer: WireVoteResponse) -> Self {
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
pub(super) enum WireTransferResponse {
    Taken,
    VoteChanged { expected: WireVote, actual: WireVote },
    LogBehind { expected: Option<WireEntryId>, actual: Option<WireEntryId> },
}

impl From<TransferLeaderResponse<Types>> for WireTransferResponse {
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

impl From<WireTransferResponse> for TransferLeaderResponse<Types> {
    fn from(answer: WireTransferResponse) -> Self {
        match answer {
            WireTransferResponse::Taken => Ok(()),
            WireTransferResponse::VoteChanged { expected, actual } => {
                let expected = expected.into();
                let actual = actual.into();
                Err(TransferLeaderError::VoteChanged { expected, actual })
            }
            WireTransferResponse::LogBehind { expected, actual } => {
                let expected = expected.map(Into::into);
                let actual = actual.map(Into::into);
                Err(TransferLeaderError::LogNotFlushed { expected, actual })
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RaftRequest {
    Vote(WireVoteRequest),
    PreVote(WireVoteRequest),
    Transfer(WireTransfer),
    /// Asks a member to confirm its leader's vote, for a read or when the shared heartbeat fails.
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

impl RaftRequest {
    /// Checks that the sender may use the vote or the reader id in the request.
    pub(super) fn check(&self, from: &MemberId, known: Term) -> Result<(), RaftServeError> {
        match self {
            // A candidate's vote cannot be committed yet.
            Self::Vote(request) | Self::PreVote(request) if request.vote.committed => {
                Err(RaftServeError::Malformed)
            }
            Self::Vote(request) | Self::PreVote(request) => request.vote.check(from, known),
            Self::Transfer(request) => request.from.check_leader(from, known),
            Self::Heartbeat { vote, .. } => vote.check_leader(from, known),
            Self::ReadIndex { reader, .. } if reader == from => Ok(()),
            Self::ReadIndex { .. } => Err(RaftServeError::Malformed),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RaftResponse {
    Vote(WireVoteResponse),
    Transfer(WireTransferResponse),
    Heartbeat(WireAppendResponse),
    ReadIndex(Option<u64>),
}

/// The voter sets, and all members including learners.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireMembership {
    voters: Vec<Vec<MemberId>>,
    members: Vec<MemberId>,
}

impl From<&RaftMembership> for WireMembership {
    fn from(membership: &RaftMembership) -> Self {
        let voters = membership.get_joint_config().iter();
        Self {
            voters: voters.map(|set| set.iter().copied().collect()).collect(),
            members: membership.nodes().map(|(member, ())| *member).collect(),
        }
    }
}

impl TryFrom<WireMembership> for RaftMembership {
    type Error = RaftServeError;

    fn try_from(membership: WireMembership) -> Result<Self, RaftServeError> {
        let sets = (1..=MAX_VOTER_SETS).contains(&membership.voters.len());
        let lists = membership.voters.iter().chain([&membership.members]);
        if !sets || lists.map(Vec::len).any(|len| !(1..=MAX_MEMBERS).contains(&len)) {
            return Err(RaftServeError::Malformed);
        }

        let voters = membership.voters.into_iter().map(|set| set.into_iter().collect()).collect();
        let members: std::collections::BTreeSet<_> = membership.members.into_iter().collect();
        Self::new(voters, members).map_err(|_| RaftServeError::Malformed)
    }
}

/// The header that precedes a snapshot's bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotHeader {
    pub(super) address: Address,
    pub(super) vote: WireVote,
    pub(super) last: Option<WireEntryId>,
    pub(super) membership_at: Option<WireEntryId>,
    pub(super) membership: WireMembership,
    /// The index of the last command in the snapshot.
    pub(super) index: Index,
    pub(super) hash: [u8; 32],
    pub(super) len: u64,
}

impl SnapshotHeader {
    pub(super) fn new(address: Address, vote: &Vote, snapshot: &RaftSnapshot) -> Self {
        let RaftSnapshot { meta, snapshot: body } = snapshot;
        Self {
            address,
            vote: vote.into(),
            last: meta.last_log_id.map(Into::into),
            membership_at: meta.last_membership.log_id().map(Into::into),
            membership: WireMembership::from(meta.last_membership.membership()),
            index: body.index,
            hash: body.hash,
            len: body.bytes.len() as u64,
        }
    }

    /// Returns openraft's metadata for the snapshot. Fails unless the leader can have its last
    /// entry, and its membership entry is not after that one.
    pub(super) fn meta(&self) -> Result<SnapshotMeta, RaftServeError> {
        let (Some(last), Some(members)) = (self.last, self.membership_at) else {
            return Err(RaftServeError::Malformed);
        };
        let is_within = members.index <= last.index && members.term <= last.term;
        if !self.vote.committed || !last.is_possible(&self.vote) || !is_within {
            return Err(RaftServeError::Malformed);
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

/// Decodes a message; trailing bytes are an error.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RaftServeError> {
    schema::decode(bytes).map_err(|_| RaftServeError::Malformed)
}
