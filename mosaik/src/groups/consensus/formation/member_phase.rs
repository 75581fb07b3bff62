//! The member phase: opening or dissolving a founding, and the removal of members.

use std::{collections::BTreeSet, time::Duration};

use super::{
    core::Formation,
    effect::{DiscardReason, Effect, FormationEvent, FormationProposal},
    input::FormationView,
    message::{IncarnationEnd, Message},
    phase::{MemberPhase, PartingPhase, Phase},
    status::{FormationStatus, FoundingQuorum},
};
use crate::{groups::types::ids::MemberId, id::PeerId};

/// The number of times that `dissolve_after` doubles while foundings time out.
const MAX_DOUBLINGS: u32 = 3;

impl Formation {
    pub(super) fn step_member(&mut self, mut state: MemberPhase) -> Phase {
        let Some(view) = self.raft.take() else { return Phase::Member(state) };
        let parted = self.leave_if_ended(&mut state, &view);
        let parted = parted.or_else(|| self.rivalry(&mut state, &view));
        let parted = parted.or_else(|| self.reform(&mut state, &view));
        if parted.is_none() {
            self.lead(&mut state, &view);
        }
        self.raft = Some(view);
        parted.map_or(Phase::Member(state), Phase::Parting)
    }

    /// Leaves the incarnation if it has dissolved, cannot open, is deserted or has removed this
    /// node. Also reports a quorum that is lost for good.
    fn leave_if_ended(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
    ) -> Option<PartingPhase> {
        let incarnation = state.incarnation;
        if view.dissolved {
            self.ended.insert(incarnation, IncarnationEnd::Dissolved);
            let peers: Vec<_> = self.peers.bonded().map(|(peer, _)| *peer).collect();
            peers.into_iter().for_each(|peer| self.notify_if_ended(peer));
            return Some(self.discard(incarnation, DiscardReason::Dissolved));
        }
        #[cfg(any(test, feature = "faults"))]
        if self.is_log_dropped_by_fault(view) {
            return Some(self.discard(incarnation, DiscardReason::NoLeader));
        }

        // From now on this log may hold responses that the retained one lacks.
        if view.is_revealed && self.retention.take().is_some() {
            self.emit(Effect::Release);
        }

        let named = view.membership.contains(&self.me);
        // A node that is catching up sees memberships from before it joined.
        if state.enrolled && !named && view.membership.committed {
            return Some(self.removed(view));
        }
        state.enrolled |= named;

        if let Some(parting) = self.leave_if_deserted(state, view) {
            return Some(parting);
        }

        let lost = view.membership.is_lost(|member| self.peers.is_dead(member));
        if !self.has_opened(view) {
            return self.leave_founding(state, view, lost);
        }
        if !lost || !state.enrolled || self.config.strict.is_none() {
            state.loss_reported = false;
            return None;
        }

        // A bond that is about to time out may show an earlier session of a living voter.
        if view.is_stranded && !std::mem::replace(&mut state.loss_reported, true) {
            let voters = view.membership.voters();
            let dead = voters.iter().filter(|voter| self.peers.is_dead(voter)).count();
            let voters = voters.len();
            self.event(FormationEvent::QuorumUnrecoverable { incarnation, dead, voters });
        }
        None
    }

    /// Makes an observer leave an incarnation without voters, for nodes that wait to found or have done so:
    /// when all voters are dead or forgotten, a backup was restored in their place or, in an elastic group,
    /// none was seen for `reform_after`.
    fn leave_if_deserted(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
    ) -> Option<PartingPhase> {
        if !self.config.observer {
            return None;
        }
        let voters = view.membership.voters();
        // A voter on disk may have resumed as an observer.
        if voters.contains(&self.me) {
            return None;
        }

        let rivals = || self.peers.rivals_of(state.incarnation);
        let is_bonded = || self.peers.bonded().any(|(_, status)| voters.contains(&status.member));
        let is_replaced = rivals().any(|(_, rival)| replaces(rival, view)) && !is_bonded();
        let lost = is_replaced || voters.iter().all(|voter| self.peers.is_forgotten(voter));

        let has_founders = self.peers.founders().count() >= self.config.strict.unwrap_or(1);
        // A descendant takes the observer over with its state.
        let is_waited_for = has_founders && !self.veto.keeps_copy
            || rivals().next().is_some() && self.successor(state.incarnation).is_none();
        let is_over = lost || self.config.strict.is_none() && !is_bonded();
        if !is_waited_for || voters.is_empty() || !is_over {
            state.deserted_since = None;
            return None;
        }

        let delay = if lost { Duration::ZERO } else { self.config.reform_after };
        let until = *state.deserted_since.get_or_insert(self.now) + delay;
        self.is_due(until).then(|| self.discard(state.incarnation, DiscardReason::Deserted))
    }

    /// Applies the leader's rules, or clears their state if this node does not lead.
    fn lead(&mut self, state: &mut MemberPhase, view: &FormationView) {
        if !view.leading {
            state.leading_since = None;
            state.proposed = None;
            state.opening = false;
            state.challenge = None;
            return;
        }

        state.leading_since.get_or_insert(self.now);
        if view.open {
            self.notify_removed(state, view);
        } else {
            self.open_or_dissolve(state, view);
        }
    }

    /// Leaves an incarnation that is not open and has no leader, if it cannot have opened with this
    /// node's acknowledgement. `is_lost`: too many of its voters are dead to commit anything.
    fn leave_founding(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
        is_lost: bool,
    ) -> Option<PartingPhase> {
        // The first set of a joint configuration is the one that was committed before it.
        let voters = view.membership.configs.first().map_or(0, BTreeSet::len);
        let may_have_opened = voters >= self.config.strict.unwrap_or(1).max(2);
        if !self.is_leaderless(state, view) || may_have_opened && !is_lost {
            state.leaderless_since = None;
            return None;
        }

        // Never at once: after `Input::Kept` the view is out of date.
        let delay = if is_lost { self.config.stagger } else { self.config.abandon_after };
        let until = *state.leaderless_since.get_or_insert(self.now) + delay;
        self.is_due(until)
            .then(|| self.abandon(state.incarnation, view.log_end, DiscardReason::Dissolved))
    }

    /// Opens the incarnation once each voter has acknowledged the membership, after which none of
    /// them can be part of another. After `gather_for`, an elastic group needs only a committed
    /// membership. Dissolves the incarnation if a rival comes first, or if it cannot open.
    fn open_or_dissolve(&mut self, state: &mut MemberPhase, view: &FormationView) {
        let since = state.leading_since.unwrap_or(self.now);
        // Slow disks or busy machines would make each founding time out like the one before.
        let earlier =
            self.timed_out.map_or(0, |(last, count)| count - u32::from(last == state.incarnation));
        let dissolve_at =
            since + self.spread + self.config.dissolve_after * (1 << earlier.min(MAX_DOUBLINGS));
        let gathered_at = since + self.config.gather_for;

        let membership = &view.membership;
        let is_gathered = self.now >= gathered_at;
        let voters = membership.voters();
        let is_uniform = membership.committed && membership.configs.len() == 1;
        let is_stored = is_uniform && voters.is_subset(&view.stored_by);
        let is_complete = is_stored && voters.len() >= self.expected_voters(state.incarnation);
        let is_enough = self.config.strict.map_or(is_uniform, |n| is_stored && voters.len() >= n);

        let quorum = self.founding_quorum();
        // A learner's acknowledgement is a promise too, if the membership has at least two voters.
        let promises = view.stored_by.iter().filter(|member| membership.contains(member)).count();
        let is_promised = quorum == FoundingQuorum::Voters
            || voters.len() >= 2 && promises >= self.config.founders_needed();

        let has_rival =
            self.peers.best_to_join().is_some_and(|(_, open)| open != state.incarnation)
                || self
                    .peers
                    .oldest_founding(quorum)
                    .is_some_and(|(_, oldest)| oldest < state.incarnation)
                || self.peers.any_other_founding(quorum, self.config.strict.unwrap_or(1));

        state.opening |= !has_rival && is_promised && (is_complete || is_gathered && is_enough);
        if state.opening {
            return self.propose_once(state, FormationProposal::Open);
        }

        let has_dead = voters.iter().any(|voter| self.peers.is_dead(voter));
        if self.now >= dissolve_at {
            self.timed_out = Some((state.incarnation, earlier + 1));
        }
        if has_rival || has_dead || self.now >= dissolve_at {
            self.propose_once(state, FormationProposal::Dissolve);
        } else {
            self.wake_at(if is_gathered { dissolve_at } else { gathered_at });
        }
    }

    /// Emits the proposal, unless the same one was emitted within the last `retry`.
    pub(super) fn propose_once(&mut self, state: &mut MemberPhase, proposal: FormationProposal) {
        let due = match state.proposed {
            Some((before, at)) if before == proposal => at + self.config.retry,
            _ => self.now,
        };
        if self.now >= due {
            self.emit(Effect::Propose(proposal));
            state.proposed = Some((proposal, self.now));
            self.wake_at(self.now + self.config.retry);
        } else {
            self.wake_at(due);
        }
    }

    /// Sends `Removed` to bonded members that the committed membership excludes. Replication to a
    /// removed member stops at once, so it may never learn of its removal from the log.
    fn notify_removed(&mut self, state: &mut MemberPhase, view: &FormationView) {
        if !view.membership.committed {
            return;
        }

        let incarnation = state.incarnation;
        let strays: Vec<(PeerId, MemberId)> = self
            .peers
            .bonded()
            .filter(|(_, status)| {
                status.is_member_of(incarnation) && !view.membership.contains(&status.member)
            })
            .map(|(peer, status)| (*peer, status.member))
            .collect();

        let present: BTreeSet<MemberId> = strays.iter().map(|(_, member)| *member).collect();
        state.removal_sent_at.retain(|member, _| present.contains(member));

        for (peer, member) in strays {
            let due = state.removal_sent_at.get(&member).map(|at| *at + self.config.retry);
            if due.is_none_or(|due| self.now >= due) {
                let term = view.term;
                let at = view.membership.at;
                self.send(peer, Message::Removed { incarnation, member, term, at });
                state.removal_sent_at.insert(member, self.now);
            }
            self.wake_at(due.unwrap_or(self.now).max(self.now + self.config.retry));
        }
    }

    /// Returns true if the peer claims to lead this incarnation, and the leader known to the local
    /// Raft node makes no competing claim. The two may differ, because a removed member may never
    /// have learned of the leader that removed it.
    fn is_known_leader(&self, peer: &PeerId, state: &MemberPhase, view: &FormationView) -> bool {
        let leads = |status: &FormationStatus| status.leads(state.incarnation);
        let other_leads = view.leading
            || self.peers.bonded().any(|(other, status)| {
                other != peer && view.leader == Some(status.member) && leads(status)
            });
        !other_leads && self.peers.get(peer).is_some_and(leads)
    }

    pub(super) fn on_member_message(
        &mut self,
        state: &mut MemberPhase,
        from: PeerId,
        message: Message,
    ) -> Option<PartingPhase> {
        let view = self.raft.take()?;
        let parted = match message {
            Message::Join { incarnation, member } => {
                let leads = view.leading && self.yield_winner(state, &view).is_none();
                // Any founder may come to lead, and open the incarnation by its own rule.
                let agrees =
                    |status: &FormationStatus| status.founding_quorum == self.founding_quorum();
                if leads
                    && (view.open || self.peers.get(&from).is_some_and(agrees))
                    && incarnation == state.incarnation
                    && member.is_of(&from)
                    && !view.membership.contains(&member)
                {
                    self.emit(Effect::AddMember(member));
                }
                None
            }
            Message::Removed { incarnation, member, term, at } => {
                // A membership older than the local one may predate this member, so it is ignored
                // unless it comes from the leader of a later term. That leader has every committed
                // entry, so a local entry that it lacks was never committed. This happens to a node
                // that was being added when its leader failed. Such a node may also hold the same
                // membership as the sender, without being in it.
                let known = &view.membership;
                let named = known.contains(&self.me);
                let is_later = at > known.at || at == known.at && !named;
                let is_news = term > known.term || term == known.term && is_later;
                let removed = incarnation == state.incarnation
                    && member == self.me
                    && is_news
                    && self.is_known_leader(&from, state, &view);
                removed.then(|| self.removed(&view))
            }
            Message::Challenge { nonce, challenger, challenged, history }
                if challenged == state.incarnation =>
            {
                self.challenged(state, &view, from, nonce, (challenger, &history));
                None
            }
            Message::Recover { incarnation } if incarnation == state.incarnation => {
                self.recovers_until = Some(self.now + super::RECOVERY);
                None
            }
            Message::Prevail { nonce, winner, loser } if loser == state.incarnation => {
                self.lost_contest(state, &view, nonce, winner);
                None
            }
            _ => None,
        };
        self.raft = Some(view);
        parted
    }
}

/// Returns true if a rival was restored in the place of this incarnation. Any other may be an empty copy, or
/// one that this incarnation has replaced.
fn replaces(rival: &FormationStatus, view: &FormationView) -> bool {
    let ours = view.lineage.root().unwrap_or(view.incarnation);
    let is_later = rival.lineage.root().or(rival.incarnation) > Some(ours);
    rival.is_restored && (is_later || !view.is_restored)
}

/// A deliberate fault.
#[cfg(any(test, feature = "faults"))]
impl Formation {
    /// Returns true if the injected fault makes this node drop its log, which it does whenever it
    /// is not bonded with the leader.
    fn is_log_dropped_by_fault(&self, view: &FormationView) -> bool {
        let is_bonded = |leader| self.peers.bonded().any(|(_, status)| status.member == leader);
        crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::ForgetsGrants)
            && view.leader.is_some_and(|leader| leader != self.me && !is_bonded(leader))
    }
}
