//! The statuses and past sessions of peers, and the incarnations known to have ended.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    config::Config,
    message::IncarnationEnd,
    status::{FormationStatus, FoundingQuorum, QuorumStatus},
};
use crate::{
    groups::types::{
        ids::{IncarnationId, MemberId},
        majority::majority,
    },
    id::PeerId,
};

/// The most peers that are remembered, bonded or not. Beyond it, one that is not bonded is
/// forgotten.
const MAX_PEERS: usize = 1024;
/// The most past sessions that are remembered per peer. Beyond it, the oldest is forgotten.
const MAX_LIVES: usize = 16;
/// The most ended incarnations that are remembered. Beyond it, the oldest is forgotten.
const MAX_ENDED: usize = 64;

/// The group's candidates, and the state of the peers that are or were bonded.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// Boxed, because a map allocates eleven values at once.
    bonded: BTreeMap<PeerId, Box<FormationStatus>>,
    lives: BTreeMap<PeerId, PeerSessionHistory>,
    observers: BTreeSet<PeerId>,
    /// The nodes that advertise the group.
    pub(super) candidates: BTreeSet<PeerId>,
    /// The candidates that cannot found, by their records. The status of a bonded one counts instead.
    pub(super) non_founders: BTreeSet<PeerId>,
    /// The candidates whose process has ended.
    pub(super) dead: BTreeSet<PeerId>,
    /// The incarnations that this node neither joins nor counts as rivals.
    pub(super) refused: BTreeSet<IncarnationId>,
}

#[derive(Debug)]
struct PeerSessionHistory {
    present: u64,
    over: VecDeque<u64>,
}

impl Peers {
    /// Records the status of a bonded peer. Ignores it and returns false if it describes another
    /// peer or a session that has ended.
    pub(super) fn record_status(&mut self, from: PeerId, status: FormationStatus) -> bool {
        if !status.member.is_of(&from) || !self.is_present(&from, status.member.session()) {
            return false;
        }

        if status.observer {
            self.observers.insert(from);
        } else {
            self.observers.remove(&from);
        }
        self.bonded.insert(from, Box::new(status));
        true
    }

    /// Lets an earlier session of the peer count again: it may have run without its disk meanwhile.
    pub(super) fn allow_return(&mut self, peer: &PeerId) {
        if let Some(lives) = self.lives.get_mut(peer) {
            lives.over.clear();
        }
    }

    fn is_present(&mut self, peer: &PeerId, session: u64) -> bool {
        if let Some(lives) = self.lives.get_mut(peer) {
            if lives.over.contains(&session) {
                return false;
            }
            if lives.present != session {
                lives.over.push_back(lives.present);
                if lives.over.len() > MAX_LIVES {
                    lives.over.pop_front();
                }
                lives.present = session;
            }
            return true;
        }

        if self.lives.len() >= MAX_PEERS {
            let unbonded = self.lives.keys().find(|peer| !self.bonded.contains_key(*peer)).copied();
            if let Some(unbonded) = unbonded {
                self.lives.remove(&unbonded);
                self.observers.remove(&unbonded);
            }
        }
        self.lives.insert(*peer, PeerSessionHistory { present: session, over: VecDeque::new() });
        true
    }

    pub(super) fn unbonded(&mut self, peer: &PeerId) {
        self.bonded.remove(peer);
    }

    pub(super) fn get(&self, peer: &PeerId) -> Option<&FormationStatus> {
        self.bonded.get(peer).map(Box::as_ref)
    }

    pub(super) fn bonded(&self) -> impl Iterator<Item = (&PeerId, &FormationStatus)> {
        self.bonded.iter().map(|(peer, status)| (peer, &**status))
    }

    /// Returns true if the member's node was seen to end this session, or is bonded with another.
    /// Sessions have no order, so an unknown one of a peer without a bond may be its newest.
    pub(super) fn is_dead(&self, member: &MemberId) -> bool {
        self.lives.iter().any(|(peer, lives)| {
            member.is_of(peer)
                && lives.present != member.session()
                && (self.bonded.contains_key(peer) || lives.over.contains(&member.session()))
        })
    }

    /// Returns true if the member's log is gone, or if no founder would wait for the member: its
    /// process has died, or discovery has forgotten its node.
    pub(super) fn is_forgotten(&self, member: &MemberId) -> bool {
        let is_candidate = |peer: &PeerId| !self.dead.contains(peer) && member.is_of(peer);
        let is_bonded = || self.bonded.values().any(|status| status.member.is_same_peer(member));
        self.is_dead(member) || !self.candidates.iter().any(is_candidate) && !is_bonded()
    }

    /// Returns all known peers that could take part in founding, excluding this node.
    pub(super) fn eligible<'a>(&'a self, me: &'a PeerId) -> impl Iterator<Item = &'a PeerId> {
        let bonded = self.bonded().filter(|(_, status)| status.is_founder()).map(|(peer, _)| peer);
        let others = self.candidates.difference(&self.non_founders);
        let others = others.filter(|peer| !self.bonded.contains_key(*peer));
        bonded.chain(others).filter(move |peer| *peer != me && !self.observers.contains(*peer))
    }

    /// Returns the number of peers that count towards the 2n-1 limit of `Strict(founders)`.
    ///
    /// Dead peers cannot found, but an incarnation that they founded may survive among unreachable
    /// peers. They are therefore excluded only if the unreachable peers are too few to be a
    /// majority of `founders` voters.
    pub(super) fn count(&self, me: &PeerId, founders: usize) -> usize {
        let (bonded, others): (Vec<_>, Vec<_>) =
            self.eligible(me).partition(|peer| self.bonded.contains_key(*peer));
        let silent = others.iter().filter(|peer| !self.dead.contains(**peer)).count();
        let counted = if silent >= majority(founders) { others.len() } else { silent };
        bonded.len() + counted
    }

    /// Returns the bonded peers that can found now.
    pub(super) fn founders(&self) -> impl Iterator<Item = &PeerId> {
        self.bonded.iter().filter(|(_, status)| status.may_found()).map(|(peer, _)| peer)
    }

    /// Returns those of [`Self::founders`] that require this founding quorum.
    pub(super) fn founders_with(&self, quorum: FoundingQuorum) -> impl Iterator<Item = &PeerId> {
        self.founders().filter(move |peer| self.bonded[*peer].founding_quorum == quorum)
    }

    pub(super) fn has_candidates(&self, me: &PeerId) -> bool {
        self.candidates.iter().any(|peer| peer != me)
    }

    /// Returns true if there are other candidates and all of them are bonded.
    pub(super) fn all_responded(&self, me: &PeerId) -> bool {
        let mut others = self.candidates.iter().filter(|peer| *peer != me).peekable();
        others.peek().is_some() && others.all(|peer| self.bonded.contains_key(peer))
    }

    /// Returns true if a peer is in an incarnation or retains a log: there is one to join, or to wait
    /// for. A founding with another quorum counts only once it has the voters to open.
    pub(super) fn any_inside(&self, quorum: FoundingQuorum, config: &Config) -> bool {
        let voters = config.strict.unwrap_or(1);
        // The operator who restores has given up the incarnation that an observer still shows.
        let mut statuses =
            self.bonded.values().filter(|status| !(status.observer && config.awaits_restore));
        statuses.any(|status| {
            let counts = status.founding_quorum == quorum || status.may_open(voters);
            status.inside().is_some() && counts || status.quorum != QuorumStatus::Intact
        })
    }

    /// Returns true if a peer with another founding quorum leads a founding that has the `voters` to
    /// open.
    pub(super) fn any_other_founding(&self, quorum: FoundingQuorum, voters: usize) -> bool {
        self.bonded.values().any(|status| {
            status.leading
                && !status.open
                && status.founding_quorum != quorum
                && status.may_open(voters)
        })
    }

    pub(super) fn any_reforming(&self) -> bool {
        self.bonded.values().any(|status| status.quorum == QuorumStatus::Reforming)
    }

    /// Returns the leader of the oldest incarnation with this founding quorum that is not open yet.
    pub(super) fn oldest_founding(
        &self,
        quorum: FoundingQuorum,
    ) -> Option<(PeerId, IncarnationId)> {
        let leaders = self.bonded.iter().filter(|(_, status)| {
            status.leading && !status.open && status.founding_quorum == quorum
        });
        let foundings = leaders.filter_map(|(peer, status)| Some((*peer, status.inside()?)));
        foundings.min_by_key(|(_, incarnation)| *incarnation)
    }

    /// Returns a bonded peer that reports itself as the leader of this incarnation.
    pub(super) fn leader_of(
        &self,
        incarnation: IncarnationId,
    ) -> Option<(&PeerId, &FormationStatus)> {
        self.bonded().find(|(_, status)| status.leads(incarnation))
    }

    /// Returns the leaders of the open incarnations that this node may enter.
    pub(super) fn open_leaders(&self) -> impl Iterator<Item = (&PeerId, &FormationStatus)> {
        self.bonded().filter(|(_, status)| {
            status.leads_open() && status.incarnation.is_none_or(|id| !self.refused.contains(&id))
        })
    }

    /// Returns the leaders of the open incarnations other than `ours`.
    pub(super) fn rivals_of(
        &self,
        ours: IncarnationId,
    ) -> impl Iterator<Item = (&PeerId, &FormationStatus)> {
        self.open_leaders().filter(move |(_, status)| status.incarnation != Some(ours))
    }

    /// Returns the leader of the open incarnation that would win a contest, if there is one.
    pub(super) fn best_to_join(&self) -> Option<(&PeerId, IncarnationId)> {
        self.open_leaders()
            .filter_map(|(peer, status)| {
                let incarnation = status.incarnation?;
                Some(((status.index, status.voters, std::cmp::Reverse(incarnation)), peer))
            })
            .max()
            .map(|((_, _, incarnation), peer)| (peer, incarnation.0))
    }
}

/// The last [`MAX_ENDED`] incarnations known to have ended, and how each ended.
#[derive(Debug, Default)]
pub(super) struct EndedIncarnations {
    order: VecDeque<IncarnationId>,
    endings: BTreeMap<IncarnationId, IncarnationEnd>,
}

impl EndedIncarnations {
    pub(super) fn insert(&mut self, incarnation: IncarnationId, ending: IncarnationEnd) {
        if self.endings.insert(incarnation, ending).is_none() {
            self.order.push_back(incarnation);
        }
        while self.order.len() > MAX_ENDED {
            if let Some(oldest) = self.order.pop_front() {
                self.endings.remove(&oldest);
            }
        }
    }

    /// Forgets an incarnation that has withdrawn its yield.
    pub(super) fn remove(&mut self, incarnation: IncarnationId) {
        self.order.retain(|other| *other != incarnation);
        self.endings.remove(&incarnation);
    }

    pub(super) fn get(&self, incarnation: IncarnationId) -> Option<IncarnationEnd> {
        self.endings.get(&incarnation).copied()
    }
}
