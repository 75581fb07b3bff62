//! Tracks the group's other nodes. Nothing here does I/O.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::{
    other_keys::{KeyConflict, OtherKeys},
    refusals::PeerRefusals,
};
use crate::{
    groups::{
        consensus::{
            autopilot::VotingPreference,
            bonds::Mismatch,
            formation::{FormationStatus, NO_CAPACITY},
        },
        health::diagnosis::PeerStatuses,
        member::results::ResultsClaim,
        replica::format::FormatClaim,
        types::ids::{IncarnationId, MemberId},
    },
    id::{PeerId, UniqueId},
};

/// The peers of the group, as discovery and the bonds report them.
#[derive(Debug, Default)]
pub(super) struct KnownPeers {
    /// The peers whose records name the group.
    candidates: BTreeSet<PeerId>,
    /// Those whose records say that they only observe it.
    pub(super) tagged_observers: BTreeSet<PeerId>,
    /// The last status of each bonded peer.
    statuses: BTreeMap<PeerId, Box<FormationStatus>>,
    /// The claims that came with it.
    claims: BTreeMap<PeerId, Box<(FormatClaim, ResultsClaim)>>,
    /// The peers that had another quorum when they were last bonded.
    other_quorums: BTreeSet<PeerId>,
    other_keys: OtherKeys,
    refusals: PeerRefusals,
    /// The last peer that had no capacity for a bond with this node, and the time of its refusal.
    no_capacity: Option<(PeerId, Instant)>,
}

impl KnownPeers {
    pub(super) fn candidates(&self) -> &BTreeSet<PeerId> {
        &self.candidates
    }

    pub(super) fn statuses(&self) -> &BTreeMap<PeerId, Box<FormationStatus>> {
        &self.statuses
    }

    pub(super) fn claim(&self, peer: &PeerId) -> Option<FormatClaim> {
        self.claims.get(peer).map(|claims| claims.0)
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = (&PeerId, FormatClaim)> {
        self.claims.iter().map(|(peer, claims)| (peer, claims.0))
    }

    /// Returns the claims of the bonded peers that are not observers.
    pub(super) fn claims_of_writers(&self) -> impl Iterator<Item = (PeerId, FormatClaim)> {
        let writers = self.statuses.iter().filter(|(_, status)| !status.observer);
        writers.filter_map(|(peer, _)| Some((*peer, self.claim(peer)?)))
    }

    pub(super) fn on_claims(&mut self, peer: PeerId, formats: FormatClaim, results: ResultsClaim) {
        self.claims.insert(peer, Box::new((formats, results)));
    }

    pub(super) fn on_quorum(&mut self, peer: PeerId, differs: bool) {
        if differs {
            self.other_quorums.insert(peer);
        } else {
            self.other_quorums.remove(&peer);
        }
    }

    /// Returns true during the rollout of another quorum.
    pub(super) fn has_other_quorum(&self) -> bool {
        !self.other_quorums.is_empty()
    }

    /// Returns true if that is news. A dial may come before the peer's record.
    pub(super) fn on_other_key(
        &mut self,
        peer: PeerId,
        rotated_key: Option<UniqueId>,
        now: Instant,
    ) -> bool {
        (rotated_key.is_some() || self.candidates.contains(&peer))
            && self.other_keys.on_dial(peer, rotated_key, now)
    }

    pub(super) fn on_newer_key(&mut self, key: UniqueId) {
        self.other_keys.on_newer_key(key);
    }

    pub(super) fn on_writer_with_both_keys(&mut self) {
        self.other_keys.on_writer_with_both_keys();
    }

    pub(super) fn key_conflict(&self, now: Instant) -> Option<KeyConflict> {
        self.other_keys.conflict(|| count_writers(&self.statuses), now)
    }

    pub(super) fn resume_later_writers(&mut self, count: usize) {
        self.other_keys.resume(count);
    }

    /// See [`OtherKeys::count_later_writers`].
    pub(super) fn count_later_writers(&mut self, lacks_rotation: bool, now: Instant) -> usize {
        self.other_keys.count_later_writers(|| count_writers(&self.statuses), lacks_rotation, now)
    }

    /// Returns the claims of the bonded members that have started in an incarnation.
    pub(super) fn results(
        &self,
        incarnation: IncarnationId,
    ) -> impl Iterator<Item = (MemberId, ResultsClaim)> {
        self.claims.iter().filter_map(move |(peer, claims)| {
            let (_, claim) = &**claims;
            let status = self.statuses.get(peer)?;
            (claim.has_started && status.incarnation == Some(incarnation))
                .then_some((status.member, *claim))
        })
    }

    pub(super) fn results_of(&self, member: &MemberId) -> Option<ResultsClaim> {
        let (peer, _) = self.statuses.iter().find(|(_, status)| status.member == *member)?;
        self.claims.get(peer).map(|claims| claims.1).filter(|claim| claim.has_started)
    }

    pub(super) fn refusals(&self) -> &PeerRefusals {
        &self.refusals
    }

    pub(super) fn add_candidate(&mut self, peer: PeerId) {
        self.candidates.insert(peer);
    }

    pub(super) fn remove_candidate(&mut self, peer: &PeerId) {
        self.candidates.remove(peer);
        self.tagged_observers.remove(peer);
        self.other_quorums.remove(peer);
        self.refusals.remove(peer);
    }

    pub(super) fn on_bonded(&mut self, peer: &PeerId) {
        self.other_keys.on_bonded(peer);
        self.refusals.remove(peer);
    }

    pub(super) fn on_status(&mut self, peer: PeerId, status: FormationStatus) {
        self.statuses.insert(peer, Box::new(status));
    }

    pub(super) fn on_unbonded(&mut self, peer: &PeerId) {
        self.statuses.remove(peer);
        self.claims.remove(peer);
    }

    /// Records a refusal, and returns true if it is new. `is_founder` is true if this member has
    /// founded its incarnation, and `is_new` if it has just started.
    pub(super) fn on_mismatch(
        &mut self,
        peer: PeerId,
        mismatch: Mismatch,
        status: Option<FormationStatus>,
        is_founder: bool,
        is_new: bool,
    ) -> bool {
        let is_alone = is_founder && self.statuses.values().all(|other| other.observer);
        self.refusals.insert(peer, mismatch, status, is_alone || is_new)
    }

    pub(super) fn on_no_capacity(&mut self, peer: PeerId, now: Instant) {
        self.no_capacity = Some((peer, now));
    }

    pub(super) fn summary(&self, now: Instant) -> PeerStatuses<'_> {
        let full = self.no_capacity.filter(|(_, at)| now < *at + NO_CAPACITY).map(|(peer, _)| peer);
        PeerStatuses { bonded: &self.statuses, candidates: self.candidates.len(), full }
    }

    /// Returns the highest command count that a member of the incarnation has reported.
    pub(super) fn commands_of(&self, incarnation: IncarnationId) -> u64 {
        let members =
            self.statuses.values().filter(|status| status.incarnation == Some(incarnation));
        members.map(|status| status.index).max().unwrap_or(0)
    }

    /// Returns the command count that the incarnation's leader has reported, if any.
    pub(super) fn commands_of_leader(&self, incarnation: IncarnationId) -> Option<u64> {
        let leads =
            |status: &&FormationStatus| status.incarnation == Some(incarnation) && status.leading;
        self.statuses.values().map(Box::as_ref).find(leads).map(|status| status.index)
    }

    /// Returns `None` for a member without a bond.
    pub(super) fn preference(&self, member: &MemberId) -> Option<VotingPreference> {
        self.statuses
            .values()
            .find(|status| status.member == *member)
            .map(|status| preference(status))
    }
}

/// Counts the bonded writers and this node.
fn count_writers(statuses: &BTreeMap<PeerId, Box<FormationStatus>>) -> usize {
    1 + statuses.values().filter(|status| !status.observer).count()
}

pub(super) fn preference(status: &FormationStatus) -> VotingPreference {
    match (status.observer, status.reluctant) {
        (true, _) => VotingPreference::Observer,
        (false, true) => VotingPreference::Reluctant,
        (false, false) => VotingPreference::Normal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::worker::samples::{incarnation, peer, status};

    #[test]
    fn command_counts_come_from_one_incarnation() {
        let mut peers = KnownPeers::default();
        let ours = incarnation(1);
        peers.on_status(peer(1), FormationStatus { index: 9, ..status(1, Some(ours)) });
        peers.on_status(peer(2), FormationStatus { index: 50, ..status(2, Some(incarnation(2))) });
        assert_eq!((peers.commands_of(ours), peers.commands_of_leader(ours)), (9, None));
        let leader = FormationStatus { index: 7, leading: true, ..status(3, Some(ours)) };
        peers.on_status(peer(3), leader);
        assert_eq!((peers.commands_of(ours), peers.commands_of_leader(ours)), (9, Some(7)));
    }

    #[test]
    fn lone_founder_is_a_twin_while_an_older_incarnation_refuses_it() {
        let is_twin =
            |peers: &KnownPeers| peers.refusals().is_twin(peers.candidates(), incarnation(2));
        let (ours, theirs) = ("1".to_owned(), "2".to_owned());
        let mismatch = Mismatch { field: Mismatch::VERSION, ours, theirs, detail: None };
        for is_founder in [false, true] {
            let mut peers = KnownPeers::default();
            let older = Some(status(1, Some(incarnation(1))));
            peers.add_candidate(peer(1));
            assert!(peers.on_mismatch(peer(1), mismatch.clone(), older.clone(), is_founder, false));
            assert!(!peers.on_mismatch(peer(1), mismatch.clone(), older, is_founder, false));
            assert_eq!(is_twin(&peers), is_founder);
            peers.on_bonded(&peer(1));
            assert!(!is_twin(&peers));
        }
    }
}
