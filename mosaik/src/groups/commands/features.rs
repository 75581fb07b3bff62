//! Checks the levels of all members and readers before the log gets a feature.

use futures::future::join_all;

use super::requests::{MemberRequest, decode, encode};
use crate::{
    groups::{
        GroupCaller, MemberState,
        compat::{Feature, ReaderLevel},
        consensus::{bonds::BondHandle, raft::RaftNode},
        replica::state::Replica,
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
    if silent == SilentMembers::HoldBack
        && let Some(voter) = absent_voter(core, node)
    {
        return Err(voter);
    }

    // A peer in another incarnation, such as a reader from before a restore, would not respond.
    let members = node.current_view().members.clone();
    let mut bonds = Vec::from_iter(core.bonds().borrow().iter().map(|member| member.bond.clone()));
    bonds.retain(|bond| members.contains(&bond.member()));

    let responses = join_all(bonds.iter().map(|bond| reader_level(core, node, bond))).await;
    for (bond, readers) in bonds.iter().zip(responses) {
        let allows = match readers {
            Some(readers) => readers.has(feature),
            None => silent == SilentMembers::Ignore,
        };
        if !allows {
            return Err(bond.peer());
        }
    }

    levels.try_require(feature)
}

/// Refuses peers without the features that an operator's entries have left in the state.
pub(super) fn require_used(core: &GroupCaller, replica: &Replica) {
    let levels = &core.formats().levels;
    if replica.marks().is_some() {
        levels.require(Feature::OperatorMarks);
    }
    if replica.log_time().ahead_us > 0 {
        levels.require(Feature::TimeReset);
    }
}

async fn reader_level(
    core: &GroupCaller,
    node: &RaftNode,
    bond: &BondHandle,
) -> Option<ReaderLevel> {
    let request = encode(&(node.incarnation(), MemberRequest::ReaderLevel));
    match bond.request(request, core.config().consensus().election_timeout).await {
        Ok(response) => decode(&response),
        Err(error) => {
            tracing::debug!(peer = %bond.peer().fmt_short(), %error, "a member has not sent the level of its readers");
            None
        }
    }
}

/// Returns a voter without a bond.
pub(super) fn absent_voter(core: &MemberState, node: &RaftNode) -> Option<PeerId> {
    let voters = node.current_view().members.voters.clone();
    voters.iter().find(|voter| **voter != node.me() && core.bond_with(voter).is_none())?.peer()
}
