//! Tracks the peers that hold the group's key and refuse this node for its settings or types, and
//! decides what the node must not do beside them. Nothing here does I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    groups::{
        consensus::{
            bonds::Mismatch,
            formation::{FormationStatus, QuorumStatus, Stage, Veto},
        },
        types::ids::IncarnationId,
    },
    id::PeerId,
};

/// The most refusals that are remembered. Beyond it, one is forgotten until its peer repeats it.
const MAX_REFUSALS: usize = 256;

/// The latest refusal of each peer.
#[derive(Debug, Default)]
pub(super) struct PeerRefusals(BTreeMap<PeerId, PeerRefusal>);

#[derive(Debug)]
struct PeerRefusal {
    mismatch: Mismatch,
    /// `None` for a peer of a release that this one cannot read.
    status: Option<FormationStatus>,
    /// True if the member was new when this peer, or one before it, first refused it.
    is_early: bool,
}

impl PeerRefusal {
    /// Returns true if the peer has a copy of the state, or may have one.
    fn holds_state(&self) -> bool {
        let holds = |status: &FormationStatus| {
            status.stage != Stage::Idle || status.quorum != QuorumStatus::Intact
        };
        self.status.as_ref().is_none_or(holds)
    }
}

impl PeerRefusals {
    /// Records a refusal. Returns true unless the peer has refused for the same difference before.
    /// `is_new` is true if the member has just started, or is the founder and only writer.
    pub(super) fn insert(
        &mut self,
        peer: PeerId,
        mismatch: Mismatch,
        status: Option<FormationStatus>,
        is_new: bool,
    ) -> bool {
        let is_early = is_new || self.0.values().any(|refusal| refusal.is_early);
        let before = self.0.remove(&peer).filter(|refusal| refusal.mismatch.is_same(&mismatch));
        if self.0.len() >= MAX_REFUSALS {
            self.0.pop_first();
        }

        let is_first = before.is_none();
        // A repeated handshake may have been cut off before the types were compared.
        let mismatch = before.map_or(mismatch, |refusal| refusal.mismatch);
        self.0.insert(peer, PeerRefusal { mismatch, status, is_early });
        is_first
    }

    /// Forgets a peer that has bonded or left the group.
    pub(super) fn remove(&mut self, peer: &PeerId) {
        self.0.remove(peer);
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.0.contains_key(peer)
    }

    /// Returns the refusals that count: a reader holds no group back.
    fn of_writers<'a>(
        &'a self,
        candidates: &'a BTreeSet<PeerId>,
    ) -> impl Iterator<Item = (&'a PeerId, &'a PeerRefusal)> {
        let writes =
            |refusal: &PeerRefusal| refusal.status.as_ref().is_none_or(|status| !status.observer);
        self.0.iter().filter(move |(peer, refusal)| candidates.contains(*peer) && writes(refusal))
    }

    /// Returns a refusal to show, if there is one, preferring that of a peer with the state.
    pub(super) fn describe(&self, candidates: &BTreeSet<PeerId>) -> Option<String> {
        let (peer, refusal) =
            self.of_writers(candidates).max_by_key(|(_, refusal)| refusal.holds_state())?;
        Some(format!("is refused by {}: {}", peer.fmt_short(), refusal.mismatch))
    }

    /// Returns what the formation must not do. `ours` is the incarnation that this node is in.
    pub(super) fn veto(&self, candidates: &BTreeSet<PeerId>, ours: Option<IncarnationId>) -> Veto {
        let mut veto = Veto::default();
        for (_, refusal) in self.of_writers(candidates) {
            veto.founders =
                if refusal.holds_state() { usize::MAX } else { veto.founders.saturating_add(1) };

            let (Some(status), Some(ours)) = (&refusal.status, ours) else { continue };
            veto.reforming |= status.stage == Stage::Member
                && (status.quorum == QuorumStatus::Intact
                    || refusal.mismatch.field == Mismatch::VERSION)
                && (status.incarnation == Some(ours) || status.lineage.contains(ours));
        }

        veto
    }

    /// Returns true if an older incarnation than this member's has refused it since it started.
    pub(super) fn is_twin(&self, candidates: &BTreeSet<PeerId>, ours: IncarnationId) -> bool {
        let is_older = |status: &FormationStatus| {
            status.open && status.incarnation.is_some_and(|theirs| theirs < ours)
        };

        self.of_writers(candidates)
            .any(|(_, refusal)| refusal.is_early && refusal.status.as_ref().is_some_and(is_older))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::worker::samples::{incarnation, peer, status};

    #[test]
    fn only_refusals_of_writers_veto_and_one_with_state_vetoes_all() {
        let candidates = BTreeSet::from([peer(1)]);
        let ours = Some(incarnation(1));
        let veto = |status| {
            let mut refusals = PeerRefusals::default();
            let (mine, theirs) = ("1".into(), "2".into());
            let mismatch = Mismatch { field: Mismatch::VERSION, ours: mine, theirs, detail: None };
            refusals.insert(peer(1), mismatch, Some(status), false);
            let veto = refusals.veto(&candidates, ours);
            (veto.founders, veto.reforming)
        };
        assert_eq!(veto(FormationStatus { observer: true, ..status(1, ours) }), (0, false));
        assert_eq!(veto(status(1, None)), (1, false));
        assert_eq!(veto(status(1, Some(incarnation(2)))), (usize::MAX, false));
        assert_eq!(veto(status(1, ours)), (usize::MAX, true));
    }
}
