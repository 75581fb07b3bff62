//! Checks the levels of all members and readers before the log gets a feature.

use futures::future::join_all;

use super::requests::{MemberRequest, decode, encode};
use crate::{
    groups::{
        MemberState,
        compat::{Feature, ReaderLevel},
        consensus::{bonds::BondHandle, raft::RaftNode},
    },
    id::PeerId,
};

/// The treatment of a member that does not respond, and whose level or readers are therefore unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SilentMembers {
    HoldBack,
    Ignore,
}

/// Lets the log use a feature, and refuses peers without it from then on. The error is a peer that lacks
/// it, or a member whose reader does.
pub(super) async fn enable(
    core: &MemberState,
    node: &RaftNode,
    feature: Feature,
    silent: SilentMembers,
) -> Result<(), PeerId> {
    let levels = &core.formats().levels;
    if levels.required().has(feature) {
        return Ok(());
    }
    levels.check(feature)?;
    if let Some(voter) = absent_voter(core, node).filter(|_| silent == SilentMembers::HoldBack) {
        return Err(voter);
    }

    let bonds = Vec::from_iter(core.bonds().borrow().iter().map(|member| member.bond.clone()));
    let responses = join_all(bonds.iter().map(|bond| reader_level(core, node, bond))).await;
    for (bond, readers) in bonds.iter().zip(responses) {
        if !readers.map_or(silent == SilentMembers::Ignore, |readers| readers.has(feature)) {
            return Err(bond.peer());
        }
    }

    levels.try_require(feature)
}

async fn reader_level(
    core: &MemberState,
    node: &RaftNode,
    bond: &BondHandle,
) -> Option<ReaderLevel> {
    let request = encode(&(node.incarnation(), MemberRequest::ReaderLevel));
    decode(&bond.request(request, core.config().consensus().election_timeout).await.ok()?)
}

/// Returns a voter without a bond.
pub(super) fn absent_voter(core: &MemberState, node: &RaftNode) -> Option<PeerId> {
    let voters = node.current_view().members.voters.clone();
    voters.iter().find(|voter| **voter != node.me() && core.bond_with(voter).is_none())?.peer()
}
