//! The messages that the workers of a group exchange over bonds.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{backup::has_storage_key, requests::encode};
use crate::{
    groups::{
        MemberState,
        consensus::formation::{self, FormationStatus},
        member::{
            founding::SeenFounding,
            membership::MembershipNotes,
            results::{CheckpointId, ReplicaDigest, ResultsClaim, ResultsState},
        },
        replica::format::FormatClaim,
        storage::{DiskMark, StartHistory},
        types::{
            config::{Quorum, Storage},
            ids::{IncarnationId, MemberId},
            index::Index,
        },
    },
    id::PeerId,
    schema,
};

/// The start time of each dead peer's process, in microseconds since 1970. A peer with a later
/// start time has restarted.
pub(crate) type DeadPeerStartTimes = BTreeMap<PeerId, u64>;

/// The status that a member publishes over its bonds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StatusWithFormats {
    pub(crate) formation: FormationStatus,
    /// A status without one of these three is malformed.
    pub(crate) formats: Option<FormatClaim>,
    pub(crate) results: Option<ResultsClaim>,
    pub(crate) quorum: Option<Quorum>,
    /// See [`FormationStatus::is_restored`]; false from an older release.
    #[serde(deserialize_with = "schema::or_default")]
    pub(crate) is_restored: bool,
    #[serde(deserialize_with = "schema::or_default")]
    pub(crate) joins_only: bool,
    /// `None` from an older release.
    #[serde(deserialize_with = "schema::or_default")]
    pub(crate) storage: Option<Storage>,
    /// The foundings whose logs this member has handed over.
    #[serde(deserialize_with = "schema::or_default")]
    pub(crate) merged: Vec<IncarnationId>,
    /// False from an older release.
    #[serde(deserialize_with = "schema::or_default")]
    pub(crate) has_storage_key: bool,
}

pub(crate) fn encode_status(core: &MemberState, formation: FormationStatus) -> Bytes {
    encode(&StatusWithFormats {
        is_restored: formation.is_restored,
        joins_only: formation.joins_only,
        formation,
        formats: Some(core.formats().claim()),
        results: Some(core.results().read(ResultsState::claim)),
        quorum: Some(core.config().quorum.on_wire()),
        storage: Some(core.config().storage),
        merged: core.service::<Arc<SeenFounding>>().merged(),
        has_storage_key: has_storage_key(core),
    })
}

/// A one-way message to another member's worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WorkerNotice {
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
    /// To an observer, at the start of a bond: the marks of the sender's disk.
    History(StartHistory),
    /// At the start of a bond, and after each change.
    Membership(MembershipNotes),
}

/// Returns true if the notice is on its way.
pub(crate) fn notify_leader(core: &MemberState, notice: &WorkerNotice) -> bool {
    let leader = core.node().and_then(|node| node.current_view().leader);
    let bond = leader.and_then(|leader| core.bond_with(&leader));
    bond.is_some_and(|bond| bond.send(encode(notice)).is_ok())
}
