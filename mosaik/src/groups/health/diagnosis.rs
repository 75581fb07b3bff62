//! Finds the reason why a group cannot accept commands.

use std::collections::BTreeMap;

use super::outage::Outage;
use crate::{
    groups::{
        consensus::formation::{FormationStatus, FoundingQuorum, Stage},
        types::{config::MAX_MEMBERS, majority::majority},
    },
    id::PeerId,
};

/// A node's knowledge of the group's other nodes.
pub(crate) struct PeerStatuses<'a> {
    pub(crate) bonded: &'a BTreeMap<PeerId, Box<FormationStatus>>,
    /// The number of peers that announce the group.
    pub(crate) candidates: usize,
    /// The peer that has recently refused a bond for lack of capacity.
    pub(crate) full: Option<PeerId>,
}

/// The state of a node that knows no membership.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OutsiderView {
    /// True if its Raft node runs and has no term yet, which a leader's first message sets.
    pub(crate) awaits_leader: bool,
    pub(crate) is_observer: bool,
    pub(crate) joins_only: bool,
    /// `Strict(n)`; `None` is elastic.
    pub(crate) strict: Option<usize>,
    pub(crate) founding_quorum: FoundingQuorum,
}

/// At a node that is in no incarnation: returns an outage if the group has no capacity for it,
/// or if there is none to join and there are too few nodes to found one.
pub(crate) fn outside_incarnation(peers: &PeerStatuses<'_>, view: OutsiderView) -> Option<Outage> {
    let statuses = || peers.bonded.values().map(Box::as_ref);

    if let Some((leader, _)) = peers.bonded.iter().find(|(_, status)| status.leading) {
        return view.awaits_leader.then_some(match peers.candidates {
            ..MAX_MEMBERS => Outage::NotAdded { by: *leader },
            _ => Outage::NotAdmitted { by: *leader },
        });
    }
    if let Some(by) = peers.full {
        return Some(Outage::NotAdmitted { by });
    }

    let counts = |status: &FormationStatus| !(status.observer && view.joins_only);
    let members = || statuses().filter(|status| status.stage == Stage::Member && counts(status));
    if let Some(longest) = members().max_by_key(|status| (status.open, status.index)) {
        // Only members know the voter set, so this count is an upper bound.
        let votes = |status: &&FormationStatus| {
            status.incarnation == longest.incarnation && !status.observer
        };
        let voters = usize::from(longest.voters);
        return quorum_lost(members().filter(votes).count().min(voters), voters);
    }

    if view.is_observer {
        return statuses().all(|status| status.observer).then_some(Outage::NoVoters);
    }

    let quorum = view.founding_quorum;
    let needed = match quorum {
        FoundingQuorum::Voters => view.strict?,
        FoundingQuorum::Members(needed) => needed,
        FoundingQuorum::Promised if view.joins_only => return Some(Outage::NothingToJoin),
        FoundingQuorum::Promised => return Some(Outage::Removed),
    };

    let candidates = || statuses().filter(|status| status.is_founder());
    let others = candidates().filter(|status| status.founding_quorum != quorum).count();
    let founders = 1 + candidates().count() - others;
    (founders < needed).then_some(match others {
        0 => Outage::TooFewFounders { founders, needed },
        _ => Outage::FoundersDisagree { founders, needed, others },
    })
}

pub(crate) fn quorum_lost(left: usize, voters: usize) -> Option<Outage> {
    let needed = majority(voters);
    (left < needed).then_some(Outage::QuorumLost { left, voters, needed })
}
