//! Contests between incarnations of one group: when two meet, one yields.

use std::{cmp::Ordering, collections::BTreeSet};

use rand::RngExt;

use super::{
    core::Formation,
    effect::{DiscardReason, FormationEvent, FormationProposal},
    input::FormationView,
    message::{ContestScore, IncarnationEnd, Message},
    phase::{Challenge, MemberPhase, PartingPhase},
    retention::NextStep,
};
use crate::{
    groups::{replica::replay::HistorySummary, types::ids::IncarnationId},
    id::PeerId,
};

/// The most rivals reported with `RivalFound` per incarnation. Further ones are not reported.
const MAX_REPORTED_RIVALS: usize = 64;

/// Two foundings within this many milliseconds are those of nodes that have started together.
const FOUNDING_RACE_MS: u64 = 60_000;

/// The end of a chain of yields.
enum Winner {
    /// An open incarnation whose leader is bonded.
    Alive(IncarnationId),
    /// The chain runs into a cycle. Holds the smallest id in the chain.
    Cycle(IncarnationId),
    /// An incarnation with no bonded leader that accepts commands, and no known yield.
    Unseen,
}

impl Formation {
    /// Returns the winner if this incarnation has yielded.
    pub(super) fn yield_winner(
        &self,
        state: &MemberPhase,
        view: &FormationView,
    ) -> Option<IncarnationId> {
        let reported = if self.is_leaderless(state, view) { state.reported_winner } else { None };
        // A `Yield` that names its own incarnation is a withdrawal.
        view.yielded_to.filter(|winner| *winner != state.incarnation).or(reported)
    }

    pub(super) fn is_leaderless(&self, state: &MemberPhase, view: &FormationView) -> bool {
        !view.leading && self.peers.leader_of(state.incarnation).is_none()
    }

    /// Applies the rules for rivals: follows a yield, holds a contest, or leaves if stuck.
    pub(super) fn rivalry(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
    ) -> Option<PartingPhase> {
        if let Some(winner) = self.yield_winner(state, view) {
            return self.follow(state, view, winner);
        }

        state.winner_wait_since = None;
        if view.yielded_to.is_some() {
            self.ended.remove(state.incarnation);
        }

        let rivals: Vec<(PeerId, IncarnationId)> = self
            .peers
            .rivals_of(state.incarnation)
            .filter_map(|(peer, status)| Some((*peer, status.incarnation?)))
            .collect();
        if rivals.is_empty() {
            state.stuck_since = None;
            state.challenge = None;
            return None;
        }

        if view.leading && view.open {
            state.stuck_since = None;
            self.contest(state, view, &rivals);
            return None;
        }
        self.leave_if_stuck(state, view)
    }

    /// Challenges the rivals with a larger incarnation id, one at a time, chosen at random.
    fn contest(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
        rivals: &[(PeerId, IncarnationId)],
    ) {
        let ours = state.incarnation;
        for (_, theirs) in rivals {
            if state.reported_rivals.len() < MAX_REPORTED_RIVALS
                && state.reported_rivals.insert(*theirs)
            {
                self.event(FormationEvent::RivalFound { ours, theirs: *theirs });
            }
        }

        if self.is_yielding(state) {
            return;
        }
        let larger: Vec<_> = rivals.iter().filter(|(_, theirs)| ours < *theirs).collect();
        if larger.is_empty() {
            return;
        }
        if let Some(challenge) = &state.challenge {
            let waits = larger.iter().any(|(_, theirs)| *theirs == challenge.rival);
            if waits && !self.is_due(challenge.again_at) {
                return;
            }
        }

        let (peer, rival) = *larger[self.rng.random_range(0..larger.len())];
        let Some(history) = self.contest_history() else { return };
        let nonce: u64 = self.rng.random();
        let challenger = score(state, view);
        self.send(peer, Message::Challenge { nonce, challenger, challenged: rival, history });

        let again_at = self.now + self.config.retry;
        state.challenge = Some(Challenge { nonce, rival, again_at });
        self.wake_at(again_at);
    }

    fn contest_history(&self) -> Option<Box<HistorySummary>> {
        if self.config.replays { self.history.clone() } else { Some(Box::default()) }
    }

    /// Returns true if a `Yield` was proposed and may still be committed.
    fn is_yielding(&mut self, state: &MemberPhase) -> bool {
        let Some((FormationProposal::Yield { winner }, at)) = state.proposed else { return false };
        winner != state.incarnation && !self.is_due(at + self.config.dissolve_after)
    }

    /// Returns true if this node leads an open incarnation that has not begun to yield.
    fn may_contest(&mut self, state: &MemberPhase, view: &FormationView) -> bool {
        view.leading
            && view.open
            && self.yield_winner(state, view).is_none()
            && !self.is_yielding(state)
    }

    /// Handles a `Challenge`: yields if the challenger's score beats the current local one, and
    /// responds with `Prevail` otherwise.
    pub(super) fn challenged(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
        from: PeerId,
        nonce: u64,
        (challenger, theirs): (ContestScore, &HistorySummary),
    ) {
        if !self.may_contest(state, view) || challenger.incarnation == state.incarnation {
            return;
        }

        let winner = score(state, view);
        let Some(ours) = self.contest_history() else { return };
        let types = self.rival_types.get(&challenger.incarnation).unwrap_or(&Some(Ordering::Equal));
        // No call is replayed across a migration.
        let has_lost = match *types {
            Some(types) if self.config.replays => {
                challenger.outlasts(theirs, &winner, &ours, types)
            }
            _ => challenger.beats(&winner),
        };

        if has_lost {
            if !self.keeps_state(state, view, challenger.incarnation) {
                self.propose_once(
                    state,
                    FormationProposal::Yield { winner: challenger.incarnation },
                );
            }
        } else {
            let loser = challenger.incarnation;
            self.send(from, Message::Prevail { nonce, winner, loser });
        }
    }

    /// Handles a `Prevail`: yields if it is the response to the pending challenge.
    pub(super) fn lost_contest(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
        nonce: u64,
        winner: ContestScore,
    ) {
        let is_expected = state.challenge.as_ref().is_some_and(|challenge| {
            challenge.nonce == nonce
                && challenge.rival == winner.incarnation
                && self.now < challenge.again_at
        });
        if is_expected
            && self.may_contest(state, view)
            && !self.keeps_state(state, view, winner.incarnation)
        {
            state.challenge = None;
            self.propose_once(state, FormationProposal::Yield { winner: winner.incarnation });
        }
    }

    /// Returns true if this incarnation must not yield to an unrelated winner. That may be the group which a
    /// restore has replaced, or one that an empty node has founded. It may as well be the one in use, so an
    /// operator stops one side.
    fn keeps_state(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
        winner: IncarnationId,
    ) -> bool {
        let ours = view.lineage.root().unwrap_or(view.incarnation);
        let theirs = self.peers.leader_of(winner).and_then(|(_, status)| status.lineage.root());
        let theirs = theirs.unwrap_or(winner);

        let is_restored = view.is_restored && self.config.strict.is_some() && ours != theirs;
        let is_established = ours.founded_ms() < self.config.date_us / 1000
            || ours.founded_ms().saturating_add(FOUNDING_RACE_MS) < theirs.founded_ms();
        let would_lose_data = self.config.is_on_disk && !self.config.replays && view.logged > 0;
        let is_kept = is_restored || would_lose_data && is_established && ours < theirs;

        if is_kept && state.refused_winner.replace(winner) != Some(winner) {
            self.event(FormationEvent::YieldRefused { winner });
        }
        is_kept
    }

    /// Keeps the log after a yield until a winner is seen alive, then leaves. The leader withdraws
    /// the yield if the winner stays unseen, or to break a cycle.
    fn follow(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
        winner: IncarnationId,
    ) -> Option<PartingPhase> {
        let ours = state.incarnation;
        let seen = *state.winner_wait_since.get_or_insert(self.now);
        let take_back = FormationProposal::Yield { winner: ours };
        match self.end_of_chain(ours, winner) {
            Winner::Alive(kept) => {
                // The leader leaves last, because the followers learn of the yield from it.
                let mut members = view
                    .membership
                    .voters()
                    .into_iter()
                    .chain(view.membership.learners.iter().copied());
                let has_followers =
                    members.any(|member| member != self.me && !self.peers.is_dead(&member));
                if view.leading && has_followers && !self.is_due(seen + self.config.retry) {
                    return None;
                }

                self.ended.insert(ours, IncarnationEnd::Yielded(winner));
                // A member that has not applied the yield may lack calls that the others can replay.
                let has_lost = view.yielded_to == Some(winner) || !self.config.replays;
                let next = NextStep::Join { target: kept, has_lost };
                Some(self.retain(view, DiscardReason::Yielded { winner: kept }, next))
            }
            Winner::Cycle(smallest) if smallest == ours && view.leading => {
                self.propose_once(state, take_back);
                None
            }
            Winner::Cycle(_) | Winner::Unseen => {
                if view.leading && self.is_due(seen + self.config.reform_after) {
                    let proposed = state.proposed.map(|(proposal, _)| proposal);
                    if proposed != Some(take_back) {
                        self.event(FormationEvent::YieldWithdrawn { incarnation: ours });
                    }
                    self.propose_once(state, take_back);
                }
                None
            }
        }
    }

    fn end_of_chain(&self, ours: IncarnationId, winner: IncarnationId) -> Winner {
        let mut passed = BTreeSet::from([ours]);
        let mut at = winner;
        while passed.insert(at) {
            let alive = self.peers.leader_of(at).is_some_and(|(_, status)| status.leads_open());
            if alive {
                return Winner::Alive(at);
            }

            let reported = self
                .peers
                .bonded()
                .filter(|(_, status)| status.incarnation == Some(at))
                .find_map(|(_, status)| status.yielded_to);
            let remembered = match self.ended.get(at).or_else(|| self.yields.get(at)) {
                Some(IncarnationEnd::Yielded(next)) => Some(next),
                _ => None,
            };
            match reported.or(remembered) {
                Some(next) => at = next,
                None => return Winner::Unseen,
            }
        }
        passed.first().map_or(Winner::Unseen, |smallest| Winner::Cycle(*smallest))
    }

    /// Leaves for an open rival if this incarnation cannot make progress.
    fn leave_if_stuck(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
    ) -> Option<PartingPhase> {
        let ours = state.incarnation;
        let kept = self.peers.best_to_join().map(|(_, incarnation)| incarnation)?;
        let lost = view.is_stranded && view.membership.is_lost(|member| self.peers.is_dead(member));
        // A voter on disk may hold the last copy, and the rival may be empty: an operator decides.
        let is_kept = self.config.is_on_disk
            && view.logged > 0
            && view.membership.voters().contains(&self.me);
        if lost && kept != ours && !is_kept && self.successor(ours).is_none() {
            // Without a quorum, not even `Yield` can be committed.
            self.event(FormationEvent::Merged { kept, merged: ours, dropped: view.applied });
            return Some(self.discard(ours, DiscardReason::Yielded { winner: kept }));
        }

        // An elastic founding that has not opened here and holds no command is safe to leave.
        let empty = !view.open && view.logged == 0 && self.config.strict.is_none();
        if !empty || !self.is_leaderless(state, view) {
            state.stuck_since = None;
            return None;
        }

        let until = *state.stuck_since.get_or_insert(self.now) + self.config.dissolve_after;
        self.is_due(until).then(|| self.abandon(ours, view.log_end, DiscardReason::NoLeader))
    }
}

fn score(state: &MemberPhase, view: &FormationView) -> ContestScore {
    ContestScore {
        incarnation: state.incarnation,
        index: view.logged,
        voters: u16::try_from(view.membership.voters().len()).unwrap_or(u16::MAX),
    }
}
