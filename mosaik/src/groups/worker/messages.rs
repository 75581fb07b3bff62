//! What the workers of a group say to each other over bonds.

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::deaths::Lives;
use crate::{
    clock::Clock,
    groups::{
        formation,
        index::{Index, Term},
        member::{IncarnationId, MemberId},
        state::SessionId,
    },
    id::Digest,
    schema,
    transport::decode_message,
};

/// Something that needs no answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Word {
    /// From one formation to the other.
    Formation(formation::Message),
    /// The state at this checkpoint has this digest.
    Digest { incarnation: IncarnationId, mark: Mark, digest: Digest },
    /// From the leader: whom the operator wants out, and whose bonds are to be closed since they keep
    /// their votes only because there would be too few voters without them.
    Unwanted { incarnation: IncarnationId, evict: Vec<MemberId>, barred: Vec<MemberId> },
    /// To the leader: this member could not make anything of a command. Whether all others could not
    /// either is seen at a checkpoint after it.
    Refused { incarnation: IncarnationId, index: Index },
    /// These nodes have died on the machine of a member.
    Died { lives: Lives },
}

/// Which checkpoint is meant. After one command there may be several of them, by leaders that
/// followed one another, and the state is not the same at each: it knows the time, for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    /// The last command before it.
    pub(super) index: Index,
    /// The term of the leader that has logged it.
    pub(super) term: Term,
    /// That leader's time, in microseconds since 1970.
    pub(super) time_us: u64,
}

/// A request to the leader, sent behind the id of the incarnation. If the request is logged, the
/// response is the index of the last command up to its entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MemberRequest {
    /// Appends an encoded run of the sender's calls.
    Forward(Bytes),
    /// Opens a client session for the sender.
    OpenSession(SessionId),
    /// The sender leaves the group for good.
    Leave,
}

/// Returns the time for a log entry, in microseconds since 1970.
pub(super) fn now_us(clock: &Clock) -> u64 {
    u64::try_from(clock.now().timestamp_micros()).unwrap_or(0)
}

/// Encodes a message; none of these refuses to be encoded.
pub(super) fn encode<T: Serialize>(message: &T) -> Bytes {
    schema::encode(message).unwrap_or_default()
}

/// Decodes a message; `None` if it is garbage, or of a later version.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode_message(bytes).ok()
}
