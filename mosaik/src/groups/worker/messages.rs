//! The messages that the workers of a group exchange over bonds.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    groups::{
        MemberState, RequestRefusal,
        format::FormatClaim,
        formation::{self, FormationStatus},
        index::Index,
        member::{IncarnationId, MemberId},
        replay::ReplayBatch,
        results::{CheckpointId, ReplicaDigest, ResultsClaim, ResultsState},
        state::{LogTime, SessionId},
        storage::DiskMark,
    },
    id::PeerId,
    schema,
    transport::decode_message,
};

/// The start time of each dead peer's process, in microseconds since 1970. A peer with a later
/// start time has restarted.
pub(super) type DeadPeerStartTimes = BTreeMap<PeerId, u64>;

/// The status that a member publishes over its bonds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StatusWithFormats {
    pub(super) formation: FormationStatus,
    /// `None` from a release without formats.
    #[serde(deserialize_with = "schema::or_default")]
    pub(super) formats: Option<FormatClaim>,
    /// `None` from a release without builds.
    #[serde(deserialize_with = "schema::or_default")]
    pub(super) results: Option<ResultsClaim>,
}

pub(super) fn encode_status(core: &MemberState, formation: FormationStatus) -> Bytes {
    encode(&StatusWithFormats {
        formation,
        formats: Some(core.formats().claim()),
        results: Some(core.results().read(ResultsState::claim)),
    })
}

/// A one-way message to another member's worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WorkerNotice {
    /// A message for the receiver's formation.
    Formation(formation::Message),
    /// The state at this checkpoint has this digest.
    Digest { incarnation: IncarnationId, mark: CheckpointId, digest: ReplicaDigest },
    /// From the leader: the pending evictions, and the blocked voters, whose bonds are to be closed.
    /// Those keep their votes only because there would be too few voters without them.
    Unwanted { incarnation: IncarnationId, evict: Vec<MemberId>, blocked: Vec<MemberId> },
    /// To the leader: a command was undecodable or panicked at the sender. The next checkpoint
    /// shows whether the other members skipped it too.
    Refused { incarnation: IncarnationId, index: Index },
    /// These nodes have died on the machine of a member.
    Died { lives: DeadPeerStartTimes },
    /// The progress of the sender's disk.
    Mark(DiskMark),
    /// To the leader: the sender is not confirmed, and needs a checkpoint.
    Compare { incarnation: IncarnationId },
    /// To the leader: the sender holds its commit index back, and needs a fresh snapshot. With a nonce
    /// it also needs the digest of that.
    Load { incarnation: IncarnationId, nonce: Option<u64> },
}

/// A request to the leader, preceded by the id of the incarnation. If the request is logged, the
/// response is an [`AppendedResponse`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MemberRequest {
    /// Appends an encoded run of the sender's calls.
    Forward(Bytes),
    /// Opens a client session for the sender.
    OpenSession(SessionId),
    /// The sender leaves the group for good.
    Leave,
    /// Appends a part of a backup.
    Restore(Bytes),
    /// Requests the summary of the applied state.
    History,
    /// Commits a batch. The response is false if the state included it already.
    Replay(ReplayBatch),
    /// Like `Replay`, for a group that has switched to the format of this generation.
    ReplayIn(ReplayBatch, u8),
    /// Sets the date back, or continues the time of a backup. The response is a `ResetResponse`.
    ResetTime { backup: Option<LogTime> },
    /// From the leader. The response is true if a reader of the third release tails the member.
    HasEarlierReaders,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct AppendedResponse {
    /// The index of the last command up to the request's entry.
    pub(super) last: Index,
    /// True if a command of the request was refused. Earlier releases refuse none, and end before it.
    #[serde(deserialize_with = "schema::or_default")]
    pub(super) has_refusal: bool,
}

/// Precedes a refusal. It is no valid varint, so an earlier release takes the request as failed.
const REFUSED: &[u8] = &[0xff; 10];

pub(super) fn encode_refusal(refusal: RequestRefusal) -> Bytes {
    [REFUSED, &encode(&refusal)].concat().into()
}

/// Decodes the response to a [`MemberRequest`], or its refusal.
pub(super) fn decode_response<T: DeserializeOwned>(
    response: &[u8],
) -> Option<Result<T, RequestRefusal>> {
    match response.strip_prefix(REFUSED) {
        Some(refusal) => decode(refusal).map(Err),
        None => decode(response).map(Ok),
    }
}

/// Encodes a message; this cannot fail for the worker's types.
pub(super) fn encode<T: Serialize>(message: &T) -> Bytes {
    schema::encode(message).unwrap_or_default()
}

/// Decodes a message; `None` if it is malformed, or of a later version.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode_message(bytes).ok()
}
