//! The requests of members to their leader.

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{request_error::GroupRequestError, upkeep::UpkeepRequest};
use crate::{
    groups::{
        RequestRefusal,
        replica::{
            encoding::session_id::SessionId,
            replay::{HistorySummary, ReplayBatch},
            state::LogTime,
        },
        types::index::Index,
    },
    schema,
    transport::decode_message,
};

/// A request to the leader, preceded by the id of the incarnation. If the request is logged, the
/// response is an [`AppendedResponse`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MemberRequest {
    /// Appends an encoded run of the sender's calls.
    Forward(Bytes),
    /// Opens a client session for the sender.
    OpenSession(SessionId),
    /// The sender leaves the group for good.
    Leave,
    /// Appends a part of a backup.
    Restore(Bytes),
    /// Not sent. It keeps the positions of the further variants.
    Retired,
    /// Commits a batch. The response is false if the state included it already.
    Replay(ReplayBatch),
    /// Like `Replay`, for a group that has switched to the format of this generation.
    ReplayIn(ReplayBatch, u8),
    /// Sets the date back, or continues the time of a backup. The response is a `ResetResponse`.
    ResetTime { backup: Option<LogTime> },
    /// Not sent, like `Retired`.
    RetiredReaderLevel,
    /// The response is an `UpkeepResponse`.
    Upkeep(UpkeepRequest),
    /// To any member. The response is its `ScrubProgress`.
    ScrubProgress,
    /// Requests the summary of the applied state, with what the journal adds for the state of this one.
    HistoryFor(Box<HistorySummary>),
    /// Sends one of several batches of a rebuild, which the leader commits once it has the last. The
    /// response is false if it has not taken this one.
    Stage { batch: ReplayBatch, position: u32, generation: u8 },
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct AppendedResponse {
    /// The index of the last command up to the request's entry.
    pub(crate) last: Index,
    /// True if a command of the request was refused.
    pub(crate) has_refusal: bool,
}

/// Precedes a refusal. It is no valid varint, so no response begins with it.
const REFUSED: &[u8] = &[0xff; 10];

pub(crate) fn encode_refusal(refusal: RequestRefusal) -> Bytes {
    [REFUSED, &encode(&refusal)].concat().into()
}

/// Decodes the response to a [`MemberRequest`], or its refusal.
pub(crate) fn decode_response<T: DeserializeOwned>(
    response: &[u8],
) -> Option<Result<T, RequestRefusal>> {
    match response.strip_prefix(REFUSED) {
        Some(refusal) => decode(refusal).map(Err),
        None => decode(response).map(Ok),
    }
}

/// Like [`decode_response`], with a refusal or a malformed response as the error.
pub(super) fn leader_response<T: DeserializeOwned>(
    response: &[u8],
) -> Result<T, GroupRequestError> {
    let response = decode_response::<T>(response).ok_or(GroupRequestError::BAD_RESPONSE)?;
    response.map_err(GroupRequestError::Refused)
}

/// Encodes a message; this cannot fail for the worker's types.
pub(crate) fn encode<T: Serialize>(message: &T) -> Bytes {
    schema::encode(message).unwrap_or_default()
}

/// Decodes a message; `None` if it is malformed, or of a later version.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode_message(bytes).ok()
}
