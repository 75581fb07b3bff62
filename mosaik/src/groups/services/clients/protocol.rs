//! The messages between a client and a member. Later versions append fields and variants.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    groups::{
        MemberRefusal, RequestRefusal, StateMachine,
        compat::FeatureLevel,
        member::founding::GroupFounding,
        replica::{
            encoding::session_id::SessionId,
            format::{FormatId, UpgradeHold},
            state::ApplyOutcome,
        },
        types::{
            ids::IncarnationId,
            index::{Index, Term},
            key::KeyProof,
        },
    },
    id::{FunctionId, GroupId, PeerId},
    schema::{Fingerprint, checked_schema_of},
    tickets::Ticket,
};

/// The names of the functions. The first two take and return these messages as bytes; the others have
/// the user's types, and so convert between their versions as any function does.
pub(super) const GREETING: &str = "greeting";
pub(super) const CALLS: &str = "calls";
pub(crate) const QUERIES: &str = "queries";
/// Like `QUERIES`, with the index of the state, for unconfirmed members.
pub(crate) const MEMBER_QUERIES: &str = "member queries";

/// The contexts of the two proofs of the key.
pub(super) const CLIENT_PROOF: &str = "mosaik 2026-12 client";
pub(super) const MEMBER_PROOF: &str = "mosaik 2026-12 member for a client";

pub(crate) fn function_id(group: &GroupId, name: &str) -> FunctionId {
    group.derive("clients").derive(name)
}

/// A client names its session by a random number. So it cannot name that of another peer.
pub(super) fn session_id(client: &PeerId, nonce: u64) -> SessionId {
    SessionId::derive(&(client.as_bytes(), nonce))
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ClientGreeting {
    /// `None` from a client that has only tickets.
    pub(crate) proof: Option<KeyProof>,
    /// The agreed format, as far as the client knows it.
    pub(crate) format: Option<FormatId>,
    /// The proof of a newer key, if the client has two.
    pub(crate) newer_proof: Option<KeyProof>,
    pub(crate) level: Option<FeatureLevel>,
}

/// The response to a [`ClientGreeting`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly every greeting is admitted")]
pub(crate) enum MemberGreeting {
    Refused,
    /// The proof is there if the client has given one. The status is `None` while the member is offline.
    Admitted(Option<KeyProof>, Option<ServingStatus>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ServingStatus {
    pub(crate) leader: PeerId,
    pub(crate) term: Term,
    pub(crate) incarnation: IncarnationId,
    pub(crate) is_strict: bool,
    /// False while the member waits for a migration, or holds only a part of the agreed format.
    pub(crate) can_read: bool,
    pub(crate) generation: u8,
    /// The agreed format, unless it is the one that the client knows.
    pub(crate) format: Option<Bytes>,
    /// The types in which the member takes a [`ReadBatch`]; `None` if it takes none.
    pub(crate) read_types: Option<ReadTypes>,
    /// The reason why the group has no state to serve yet.
    #[serde(deserialize_with = "crate::schema::or_default")]
    pub(crate) refusal: Option<MemberRefusal>,
    /// `None` from an older release.
    #[serde(deserialize_with = "crate::schema::or_default")]
    pub(crate) founding: Option<GroupFounding>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ClientRequest {
    /// To the leader: opens a session.
    Open { incarnation: IncarnationId, nonce: u64 },
    /// To the leader: applies an encoded run.
    Run { incarnation: IncarnationId, nonce: u64, run: Bytes },
    /// To any member of a collection: runs a command on a copy of the current state.
    Read { format: FormatId, command: Bytes },
    /// From an unconfirmed member to the leader.
    Recall(RecallRequest),
    /// To a follower: checks that it reaches the leader of this term.
    Probe { term: Term },
    /// To a follower: passes an encoded `Open` or `Run` on to the leader.
    Forward(Bytes),
    /// From that follower to the leader.
    Forwarded {
        client: PeerId,
        request: Bytes,
        /// The client's tickets, which the leader cannot fetch from it.
        tickets: Vec<Ticket>,
    },
    /// To a member whose status has `read_types`.
    Reads(ReadBatch),
}

/// The most reads in a [`ReadBatch`]. One with more is malformed.
pub(super) const MAX_READS: usize = 256;

/// Identifies the encoding of reads and their results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadTypes {
    Collection(FormatId),
    Queries([Fingerprint; 2]),
}

impl ReadTypes {
    pub(crate) fn of_queries<M: StateMachine>() -> Self {
        Self::Queries(
            [checked_schema_of::<M::Query>(), checked_schema_of::<M::QueryResult>()]
                .map(|schema| schema.layout_id()),
        )
    }
}

/// The oldest state that may serve a weak read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReadFloor {
    pub(crate) incarnation: IncarnationId,
    pub(crate) index: Index,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ReadBatch {
    pub(crate) types: ReadTypes,
    /// A member that has this state responds at once. Otherwise the reads are strong.
    pub(crate) floor: Option<ReadFloor>,
    #[serde(deserialize_with = "crate::schema::at_most::<MAX_READS, _, _>")]
    pub(crate) reads: Vec<Bytes>,
}

/// The index of the state and the encoded result; `None` if the read cannot be decoded, or panics.
pub(crate) type ReadResult = Option<(Index, Bytes)>;

/// Requests the kept outcomes of the sender's calls `first..=last`, which are applied by `index`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct RecallRequest {
    pub(crate) incarnation: IncarnationId,
    pub(crate) index: Index,
    pub(crate) session: SessionId,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ClientResponse {
    /// Nothing was logged, since the member is not as it was at the greeting.
    Stale,
    /// The request may have been logged.
    Interrupted,
    /// Not sent. It keeps the positions of the further variants.
    NotYet(Vec<UpgradeHold>),
    Opened,
    /// The index of the last applied command, and each outcome with the format of its response.
    Outcomes(Index, Vec<(ApplyOutcome, Option<FormatId>)>),
    /// The response of a read, which is never `None`.
    Read(Option<Bytes>),
    Recalled(Vec<ApplyOutcome>),
    /// The follower has reached the leader.
    Reached,
    /// Nothing was logged.
    Refused(RequestRefusal),
    /// The results of the first reads of a batch. A read that is sent alone always has one.
    Reads(
        IncarnationId,
        #[serde(deserialize_with = "crate::schema::at_most::<MAX_READS, _, _>")] Vec<ReadResult>,
    ),
}
