//! A member: opening, dissolving, and being removed.

use std::{collections::BTreeSet, time::Duration};

use super::{
    core::Formation,
    effect::{Discarded, Effect, FormationEvent, Proposal},
    input::RaftView,
    message::{Ending, Message},
    stages::{Parting, Phase, Tenure},
    status::{Stage, Status},
};
use crate::{groups::member::MemberId, id::PeerId};

impl Formation {
    pub(super) fn settle_member(&mut self, mut tenure: Tenure) -> Phase {
        let Some(view) = self.raft.take() else { return Phase::Member(tenure) };
        let parted = self.left_behind(&mut tenure, &view);
        let parted = parted.or_else(|| self.rivalry(&mut tenure, &view));
        if parted.is_none() {
            self.lead(&mut tenure, &view);
        }
        self.raft = Some(view);
        parted.map_or(Phase::Member(tenure), Phase::Parting)
    }

    /// Whether this incarnation is over for this node without any rival.
    fn left_behind(&mut self, tenure: &mut Tenure, view: &RaftView) -> Option<Parting> {
        let incarnation = tenure.incarnation;
        if view.dissolved {
            self.ended.insert(incarnation, Ending::Dissolved);
            let peers: Vec<_> = self.peers.bonded().map(|(peer, _)| *peer).collect();
            peers.into_iter().for_each(|peer| self.correct(peer));
            return Some(self.discard(incarnation, Discarded::Dissolved));
        }
        #[cfg(any(test, feature = "faults"))]
        if self.forgets(view) {
            return Some(self.discard(incarnation, Discarded::NoLeader));
        }
        let named = view.membership.contains(&self.me);
        // Who catches up reads memberships from before its own time.
        if tenure.enrolled && !named && view.membership.committed {
            return Some(self.discard(incarnation, Discarded::Removed));
        }
        tenure.enrolled |= named;
        if let Some(parting) = self.deserted(tenure, view) {
            return Some(parting);
        }
        let lost = view.membership.is_lost(|member| self.peers.is_dead(member));
        if !view.open {
            return self.leave_founding(tenure, view, lost);
        }
        if !lost {
            tenure.lost_told = false;
            return None;
        }
        if !std::mem::replace(&mut tenure.lost_told, true) {
            let voters = view.membership.voters();
            let dead = voters.iter().filter(|voter| self.peers.is_dead(voter)).count();
            let voters = voters.len();
            self.event(FormationEvent::QuorumUnrecoverable { incarnation, dead, voters });
        }
        None
    }

    /// Whoever only reads keeps nobody from beginning anew: if no voter counts any more where a group
    /// is founded, or, in an elastic group, none of them was seen for long.
    fn deserted(&mut self, tenure: &mut Tenure, view: &RaftView) -> Option<Parting> {
        if !self.config.observer {
            return None;
        }
        let voters = view.membership.voters();
        let lost = voters.iter().all(|voter| self.peers.is_forgotten(voter));
        let is_seen = || self.peers.bonded().any(|(_, status)| voters.contains(&status.member));
        let is_waited_for = self.peers.founders().count() >= self.config.strict.unwrap_or(1);
        let is_over = lost || self.config.strict.is_none() && !is_seen();
        if !is_waited_for || voters.is_empty() || !is_over {
            tenure.deserted_since = None;
            return None;
        }
        let patience = if lost { Duration::ZERO } else { self.config.winner_gone_after };
        let until = *tenure.deserted_since.get_or_insert(self.now) + patience;
        if self.now < until {
            self.wake_at(until);
            return None;
        }
        Some(self.discard(tenure.incarnation, Discarded::Deserted))
    }

    /// What a leader does for its incarnation.
    fn lead(&mut self, tenure: &mut Tenure, view: &RaftView) {
        if !view.leading {
            tenure.leading_since = None;
            tenure.proposed = None;
            tenure.opening = false;
            tenure.challenge = None;
            return;
        }
        tenure.leading_since.get_or_insert(self.now);
        if view.open {
            self.tell_removed(tenure, view);
        } else {
            self.open_or_dissolve(tenure, view);
        }
    }

    /// Leaves an incarnation that is not open and has no leader, if it cannot have opened with this
    /// node's acknowledgement. `is_lost`: too many of its voters are dead to commit anything.
    fn leave_founding(
        &mut self,
        tenure: &mut Tenure,
        view: &RaftView,
        is_lost: bool,
    ) -> Option<Parting> {
        // The first set of a joint configuration is the one that was committed before it.
        let voters = view.membership.configs.first().map_or(0, BTreeSet::len);
        let may_have_opened = voters >= self.config.strict.unwrap_or(1).max(2);
        if !self.is_leaderless(tenure, view) || may_have_opened && !is_lost {
            tenure.leaderless_since = None;
            return None;
        }
        let until = *tenure.leaderless_since.get_or_insert(self.now) + self.config.abandon_after;
        if !is_lost && self.now < until {
            self.wake_at(until);
            return None;
        }
        Some(self.abandon(tenure.incarnation, view.log_end, Discarded::Dissolved))
    }

    /// Opens the incarnation once each voter has acknowledged the membership: from then on none of
    /// them can be part of another. Dissolves it if a rival comes first, or if it cannot open.
    fn open_or_dissolve(&mut self, tenure: &mut Tenure, view: &RaftView) {
        let since = tenure.leading_since.unwrap_or(self.now);
        let (gathered_at, dissolve_at) =
            (since + self.config.gather_for, since + self.config.dissolve_after);
        let (membership, is_gathered) = (&view.membership, self.now >= gathered_at);
        let voters = membership.voters();
        let is_settled = membership.committed && membership.configs.len() == 1;
        let is_stored = is_settled && voters.is_subset(&view.stored_by);
        let is_complete = is_stored && voters.len() >= self.expected_voters(tenure.incarnation);
        let is_enough = self.config.strict.map_or(is_settled, |n| is_stored && voters.len() >= n);
        let has_rival = self
            .peers
            .best_to_join()
            .is_some_and(|(_, open)| open != tenure.incarnation)
            || self.peers.oldest_founding().is_some_and(|(_, older)| older < tenure.incarnation);
        tenure.opening |= !has_rival && (is_complete || is_gathered && is_enough);
        if tenure.opening {
            return self.propose_once(tenure, Proposal::Open);
        }
        let has_dead = voters.iter().any(|voter| self.peers.is_dead(voter));
        if has_rival || has_dead || self.now >= dissolve_at {
            self.propose_once(tenure, Proposal::Dissolve);
        } else {
            self.wake_at(if is_gathered { dissolve_at } else { gathered_at });
        }
    }

    /// Proposes, and again if it does not show.
    pub(super) fn propose_once(&mut self, tenure: &mut Tenure, proposal: Proposal) {
        let due = match tenure.proposed {
            Some((before, at)) if before == proposal => at + self.config.retry,
            _ => self.now,
        };
        if self.now >= due {
            self.emit(Effect::Propose(proposal));
            tenure.proposed = Some((proposal, self.now));
            self.wake_at(self.now + self.config.retry);
        } else {
            self.wake_at(due);
        }
    }

    /// Replication to who is removed ends at once: it may never hear of it otherwise.
    fn tell_removed(&mut self, tenure: &mut Tenure, view: &RaftView) {
        if !view.membership.committed {
            return;
        }
        let incarnation = tenure.incarnation;
        let strays: Vec<(PeerId, MemberId)> = self
            .peers
            .bonded()
            .filter(|(_, status)| {
                status.stage == Stage::Member
                    && status.incarnation == Some(incarnation)
                    && !view.membership.contains(&status.member)
            })
            .map(|(peer, status)| (*peer, status.member))
            .collect();
        let present: BTreeSet<MemberId> = strays.iter().map(|(_, member)| *member).collect();
        tenure.removals_told.retain(|member, _| present.contains(member));
        for (peer, member) in strays {
            let due = tenure.removals_told.get(&member).map(|at| *at + self.config.retry);
            if due.is_none_or(|due| self.now >= due) {
                let (term, at) = (view.term, view.membership.at);
                self.send(peer, Message::Removed { incarnation, member, term, at });
                tenure.removals_told.insert(member, self.now);
            }
            self.wake_at(due.unwrap_or(self.now).max(self.now + self.config.retry));
        }
    }

    /// Whether a peer leads this incarnation, as far as anybody here knows: it says so itself, and
    /// whom Raft follows here does not. Who was removed may not have heard of the leader that did
    /// it.
    fn is_known_leader(&self, peer: &PeerId, tenure: &Tenure, view: &RaftView) -> bool {
        let leads = |(_, status): &(&PeerId, &Status)| {
            status.leading
                && status.stage == Stage::Member
                && status.incarnation == Some(tenure.incarnation)
        };
        let followed = |(_, status): &(&PeerId, &Status)| view.leader == Some(status.member);
        let mut followed = self.peers.bonded().filter(followed).filter(leads);
        let other_leads = view.leading || followed.any(|(followed, _)| followed != peer);
        !other_leads && self.peers.get(peer).is_some_and(|status| leads(&(peer, status)))
    }

    pub(super) fn heard_member(
        &mut self,
        tenure: &mut Tenure,
        from: PeerId,
        message: Message,
    ) -> Option<Parting> {
        let view = self.raft.take()?;
        let parted = match message {
            Message::Join { incarnation, member } => {
                let leads = view.leading && self.gave_way(tenure, &view).is_none();
                if leads
                    && incarnation == tenure.incarnation
                    && member.is_of(&from)
                    && !view.membership.contains(&member)
                {
                    self.emit(Effect::AddMember(member));
                }
                None
            }
            Message::Removed { incarnation, member, term, at } => {
                // A membership that is older than what is here knows nothing of this member, unless
                // a later leader says it: that has every entry that was ever committed, so what it
                // does not have was not. That is what becomes of who was about to be taken in when
                // the leader was lost; as is that it is the same, and does not name this member.
                let known = &view.membership;
                let named = known.contains(&self.me);
                let is_later = at > known.at || at == known.at && !named;
                let is_news = term > known.term || term == known.term && is_later;
                let removed = incarnation == tenure.incarnation
                    && member == self.me
                    && is_news
                    && self.is_known_leader(&from, tenure, &view);
                removed.then(|| self.discard(incarnation, Discarded::Removed))
            }
            Message::Challenge { nonce, challenger, challenged }
                if challenged == tenure.incarnation =>
            {
                self.challenged(tenure, &view, from, nonce, challenger);
                None
            }
            Message::Prevail { nonce, winner, loser } if loser == tenure.incarnation => {
                self.lost_contest(tenure, &view, nonce, winner);
                None
            }
            _ => None,
        };
        self.raft = Some(view);
        parted
    }
}

/// A deliberate fault.
#[cfg(any(test, feature = "faults"))]
impl Formation {
    /// Whether what was stored is forgotten: the leader is out of sight.
    fn forgets(&self, view: &RaftView) -> bool {
        let is_seen = |leader| self.peers.bonded().any(|(_, status)| status.member == leader);
        crate::faults::is_present(crate::faults::Fault::ForgetsGrants)
            && view.leader.is_some_and(|leader| leader != self.me && !is_seen(leader))
    }
}
