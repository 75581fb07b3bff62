//! Values for the unit tests of the worker's parts.

use std::collections::BTreeSet;

use iroh::SecretKey;

use crate::{
    groups::{
        consensus::{
            formation::{FormationStatus, Stage},
            raft::MembershipConfig,
        },
        replica::format::description::MachineFormat,
        storage::StoredMember,
        types::ids::{IncarnationId, MemberId},
    },
    id::{PeerId, UniqueId},
};

pub(super) fn peer(number: u8) -> PeerId {
    SecretKey::from_bytes(&[number; 32]).public()
}

pub(super) fn member(number: u8) -> MemberId {
    MemberId::new(&peer(number), 1)
}

pub(super) fn member_set(numbers: &[u8]) -> BTreeSet<MemberId> {
    numbers.iter().copied().map(member).collect()
}

pub(super) fn membership(at: u64, voters: &[u8], learners: &[u8]) -> MembershipConfig {
    let voters = member_set(voters);
    let learners = member_set(learners);
    MembershipConfig { at, configs: vec![voters.clone()], voters, learners, ..Default::default() }
}

/// Returns an incarnation; one with a lower number is older.
pub(super) fn incarnation(number: u64) -> IncarnationId {
    IncarnationId::new(number, [0; 16])
}

/// Returns a member with an empty log.
pub(super) fn stored_member(number: u8) -> StoredMember {
    StoredMember::new(
        member(number),
        incarnation(1),
        MachineFormat::new(0, UniqueId::from("sample"), None),
    )
}

/// Returns the status of a follower in an open incarnation of three voters, or of an idle node.
pub(super) fn status(number: u8, incarnation: Option<IncarnationId>) -> FormationStatus {
    FormationStatus {
        member: member(number),
        observer: false,
        reluctant: false,
        stage: if incarnation.is_some() { Stage::Member } else { Stage::Idle },
        incarnation,
        leader: None,
        leading: false,
        open: incarnation.is_some(),
        yielded_to: None,
        index: 0,
        voters: 3,
        timing: Default::default(),
        quorum: Default::default(),
        lineage: Default::default(),
        founding_quorum: Default::default(),
        is_restored: false,
        joins_only: false,
    }
}
