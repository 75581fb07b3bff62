//! The rules by which a leader chooses the next membership change.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    action::{Action, Reason},
    health::{self, Health},
    settings::Settings,
    view::{AutopilotView, VotingPreference},
};
use crate::groups::{
    consensus::formation::wanted_voters,
    types::{
        config::{MAX_MEMBERS, MAX_OBSERVERS},
        ids::MemberId,
        majority::is_majority,
    },
};

/// Plans a leader's membership changes, one at a time.
#[derive(Debug)]
pub(crate) struct Autopilot {
    settings: Settings,
    health: Health,
    deferred_removals: BTreeMap<MemberId, Reason>,
    needed: BTreeSet<MemberId>,
    transferred: Option<Instant>,
    /// The writers that have bonded with the open group, and have not led it since. Followers keep this too.
    returned: BTreeSet<MemberId>,
    /// The end of the log when this leader first saw the incarnation open. A learner must reach it
    /// before it votes, or it could mistake the incarnation for a founding and leave it.
    opened_by: Option<u64>,
}

impl Autopilot {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            settings,
            health: Health::default(),
            deferred_removals: BTreeMap::new(),
            needed: BTreeSet::new(),
            returned: BTreeSet::new(),
            transferred: None,
            opened_by: None,
        }
    }

    /// See [`Settings::fresh`].
    pub(crate) fn set_fresh(&mut self, fresh: Duration) {
        self.settings.fresh = fresh;
    }

    /// Resets the per-leadership state. Call it when this node becomes leader.
    pub(crate) fn begin(&mut self) {
        self.health.begin();
        self.deferred_removals.clear();
        self.needed.clear();
        self.transferred = None;
        self.opened_by = None;
    }

    pub(crate) fn set_returned(&mut self, member: MemberId, has_returned: bool) {
        if has_returned {
            self.returned.insert(member);
        } else {
            self.returned.retain(|other| !other.is_same_peer(&member));
        }
    }

    /// Returns the voters that are due for removal, and stay only because `Strict(n)` needs n
    /// voters. The others form a quorum, so the bonds to these may be closed. The first learners to
    /// catch up replace them.
    pub(crate) fn deferred_removals(&self) -> &BTreeMap<MemberId, Reason> {
        &self.deferred_removals
    }

    /// Returns true if the voter is due for removal, but there is no quorum without it.
    pub(crate) fn is_needed(&self, member: &MemberId) -> bool {
        self.needed.contains(member)
    }

    /// Returns true if [`Autopilot::plan`] must be called periodically (a few times a second), and
    /// not only when the view changes.
    pub(crate) fn wants_ticks(view: &AutopilotView) -> bool {
        let others = view.voters.union(&view.learners).any(|member| *member != view.me);
        others || view.joint || !view.joining.is_empty()
    }

    /// Returns true if no change becomes due as long as all members stay healthy.
    pub(crate) fn is_stable(&self, view: &AutopilotView, now: Instant) -> bool {
        let spares =
            view.learners.iter().filter(|learner| !health::is_observer(view, learner)).count();
        let is_willing = |voter: &MemberId| health::is_willing(view, voter);

        !view.changing
            && !view.joint
            && self.add_learner(view).is_none()
            && self.better_spread(view, now).is_none()
            && self.better_leader(view).is_none()
            && view.voters.union(&view.learners).all(|member| self.is_good(view, member, now))
            && view.voters.len()
                == wanted_voters(view.voters.len() + spares, self.settings.max_voters)
            && (is_willing(&view.me) || !view.voters.iter().any(is_willing))
    }

    /// Returns the next action. Call it again only after that action has completed or failed.
    pub(crate) fn plan(&mut self, view: &AutopilotView, now: Instant) -> Option<Action> {
        self.health.observe(&self.settings, view, now);
        if view.open {
            self.opened_by.get_or_insert(view.log_end);
        }

        if view.yielded {
            self.deferred_removals.clear();
            self.needed.clear();
            return None;
        }
        // `deferred_removals` and `needed` keep their values until the change is committed.
        if view.changing {
            return None;
        }
        if view.joint {
            return Some(Action::FinishJoint { reason: Reason::Unfinished });
        }

        if !view.open {
            return self.add_learner(view).or_else(|| self.promote(view, now));
        }

        self.defer_removals(view, now);
        self.step_down(view, now)
            .or_else(|| self.remove_voter(view, now))
            .or_else(|| self.remove_learners(view, now))
            .or_else(|| self.promote(view, now))
            .or_else(|| self.add_learner(view))
            .or_else(|| self.even_out(view, now))
            .or_else(|| self.spread(view, now))
            .or_else(|| self.prefer(view, now))
            .or_else(|| self.hand_back(view, now))
    }

    fn cause(&self, view: &AutopilotView, member: &MemberId, now: Instant) -> Option<Reason> {
        self.health.cause(&self.settings, view, member, now)
    }

    /// Returns true if the member is healthy, caught up and not due for removal.
    fn is_good(&self, view: &AutopilotView, member: &MemberId, now: Instant) -> bool {
        health::is_fresh(&self.settings, view, member)
            && health::is_caught_up(&self.settings, view, member)
            && self.cause(view, member, now).is_none()
    }

    /// Returns the learners that could vote at once, reluctant ones last.
    fn spares(&self, view: &AutopilotView, now: Instant) -> Vec<MemberId> {
        let mut spares: Vec<MemberId> = view
            .learners
            .iter()
            .filter(|learner| {
                self.is_good(view, learner, now) && !health::is_observer(view, learner)
            })
            .filter(|learner| health::state(view, learner).matched >= self.opened_by)
            .copied()
            .collect();
        spares.sort_by_key(|spare| (!health::is_willing(view, spare), *spare));
        spares
    }

    /// Returns true if there is a healthy quorum both before and after the change to `voters`.
    fn is_safe(&self, view: &AutopilotView, voters: &BTreeSet<MemberId>, now: Instant) -> bool {
        let responds = |voter: &MemberId| {
            health::is_fresh(&self.settings, view, voter) && !health::has_restarted(view, voter)
        };
        // The leader counts until it has transferred leadership, even if it is due for removal, and a
        // member that leaves waits for its own removal.
        let stays = |voter: &MemberId| {
            let cause = self.cause(view, voter, now);
            responds(voter)
                && (*voter == view.me || cause.is_none_or(|cause| cause == Reason::Leaving))
        };
        is_majority(&view.voters, responds) && is_majority(voters, stays)
    }

    fn is_enough(&self, voters: usize) -> bool {
        voters >= self.settings.strict.unwrap_or(1)
    }

    /// Transfers leadership if the leader is due for removal. If it is the only voter, promotes a
    /// learner first.
    fn step_down(&mut self, view: &AutopilotView, now: Instant) -> Option<Action> {
        let reason = self.cause(view, &view.me, now)?;
        if let Some(to) = self.successor(view, now, |_| true) {
            return self.transfer(to, reason, now, self.settings.fresh);
        }

        if view.voters.len() > 1 {
            return None;
        }
        let spare = self.spares(view, now).first().copied()?;
        let mut voters = view.voters.clone();
        voters.insert(spare);
        Some(Action::SetVoters { voters, retain: true, subjects: BTreeSet::from([spare]), reason })
    }

    fn successor(
        &self,
        view: &AutopilotView,
        now: Instant,
        fits: impl Fn(VotingPreference) -> bool,
    ) -> Option<MemberId> {
        view.voters
            .iter()
            .filter(|voter| **voter != view.me && self.is_good(view, voter, now))
            .filter(|voter| fits(health::state(view, voter).preference))
            .max_by_key(|voter| {
                let state = health::state(view, voter);
                // A voter that has just stopped still looks healthy.
                let is_bonded = view.alive.values().any(|bonded| bonded == *voter);
                (
                    is_bonded,
                    !state.is_unconfirmed,
                    health::is_willing(view, voter),
                    state.matched,
                    Reverse(state.precedence),
                )
            })
            .copied()
    }

    fn transfer(
        &mut self,
        to: MemberId,
        reason: Reason,
        now: Instant,
        pause: std::time::Duration,
    ) -> Option<Action> {
        if self.transferred.is_some_and(|at| now.duration_since(at) < pause) {
            return None;
        }
        self.transferred = Some(now);
        Some(Action::Transfer { to, reason })
    }

    /// Returns the other voters that are due for removal, the most certain reason first. Each comes
    /// with the resulting voter set, in which a caught-up learner, if any, replaces it.
    fn due(
        &self,
        view: &AutopilotView,
        now: Instant,
    ) -> Vec<(Reason, MemberId, BTreeSet<MemberId>)> {
        let spare = self.spares(view, now).first().copied();
        let others = view.voters.iter().filter(|voter| **voter != view.me);
        let mut due: Vec<_> = others
            .filter_map(|member| {
                let reason = self.cause(view, member, now)?;
                let rest = view.voters.iter().filter(|voter| *voter != member).copied();
                Some((reason, *member, rest.chain(spare).collect()))
            })
            .collect();
        due.sort_unstable();
        due
    }

    /// Recomputes `deferred_removals` and `needed`: the voters that are due for removal but must stay for now.
    fn defer_removals(&mut self, view: &AutopilotView, now: Instant) {
        let mut deferred_removals = BTreeMap::new();
        let mut needed = BTreeSet::new();
        // A leader that is itself due for removal cannot be counted on, so its successor decides.
        let due = match self.cause(view, &view.me, now) {
            None => self.due(view, now),
            Some(_) => Vec::new(),
        };

        for (reason, member, voters) in due {
            let enough = self.is_enough(voters.len()) || voters.len() == view.voters.len();
            let rest = if enough { &voters } else { &view.voters };
            match self.is_safe(view, rest, now) {
                true if enough => {}
                true => {
                    deferred_removals.insert(member, reason);
                }
                false => {
                    needed.insert(member);
                }
            }
        }

        self.deferred_removals = deferred_removals;
        self.needed = needed;
    }

    /// Removes or replaces the first voter that is due for removal and can safely go.
    fn remove_voter(&mut self, view: &AutopilotView, now: Instant) -> Option<Action> {
        let (reason, member, voters) =
            self.due(view, now).into_iter().find(|(reason, _, voters)| {
                let kept = self.settings.replace_after.is_some() && *reason == Reason::Silent;
                let replaced = voters.len() == view.voters.len();
                (replaced || self.is_enough(voters.len()) && !kept)
                    && self.is_safe(view, voters, now)
            })?;

        if counts(reason) {
            self.health.evicted(member, now);
        }
        let voters = self.without_needed_leavers(view, voters, now);
        let subjects = BTreeSet::from([member]);
        Some(Action::SetVoters { voters, retain: false, subjects, reason })
    }

    /// Drops the followers that leave from a new voter set whose majority would need them, if the rest can
    /// do without them. They may stop at any time, and no further change would commit then.
    fn without_needed_leavers(
        &self,
        view: &AutopilotView,
        voters: BTreeSet<MemberId>,
        now: Instant,
    ) -> BTreeSet<MemberId> {
        let stays = |voter: &MemberId| *voter == view.me || !health::state(view, voter).leaving;
        if is_majority(&voters, stays) {
            return voters;
        }

        let staying = BTreeSet::from_iter(voters.iter().copied().filter(stays));
        if self.is_enough(staying.len()) && self.is_safe(view, &staying, now) {
            staying
        } else {
            voters
        }
    }

    fn remove_learners(&mut self, view: &AutopilotView, now: Instant) -> Option<Action> {
        let due: Vec<(Reason, MemberId)> = view
            .learners
            .iter()
            .filter_map(|learner| Some((self.cause(view, learner, now)?, *learner)))
            .collect();
        let reason = due.iter().map(|(reason, _)| *reason).min()?;
        let members: BTreeSet<MemberId> =
            due.iter().filter(|(other, _)| *other == reason).map(|(_, learner)| *learner).collect();

        // Removing a learner that never received an entry does not count as an eviction.
        if counts(reason) {
            for member in &members {
                if health::state(view, member).matched.is_some() {
                    self.health.evicted(*member, now);
                }
            }
        }
        Some(Action::RemoveLearners { members, reason })
    }

    /// Adds a node that asked to join and is within the limit of its kind, observers last.
    fn add_learner(&self, view: &AutopilotView) -> Option<Action> {
        if view.joining.is_empty() {
            return None;
        }

        // A learner without a bond has no known preference, and must not keep a voter out.
        let may_vote = |learner: &&MemberId| {
            !health::is_observer(view, learner)
                && view.alive.values().any(|bonded| bonded == *learner)
        };
        let members = view.voters.len() + view.learners.iter().filter(may_vote).count();
        let observers = view.voters.len() + view.learners.len() - members;

        let admissible = view.joining.iter().filter(|joiner| {
            let has_capacity = match health::is_observer(view, joiner) {
                true => observers < MAX_OBSERVERS,
                false => members < MAX_MEMBERS,
            };
            has_capacity && may_join(view, joiner)
        });
        let member = *admissible.min_by_key(|joiner| health::is_observer(view, joiner))?;
        Some(Action::AddLearner { member, reason: Reason::JoinRequested })
    }

    /// Promotes stable learners in one change, up to the target number of voters. During founding,
    /// a learner only needs to be healthy and caught up.
    fn promote(&self, view: &AutopilotView, now: Instant) -> Option<Action> {
        let stable: Vec<MemberId> = self
            .spares(view, now)
            .into_iter()
            .filter(|spare| !view.open || self.health.is_stable(&self.settings, spare, now))
            .collect();
        let wanted = wanted_voters(view.voters.len() + stable.len(), self.settings.max_voters);
        let missing = wanted.checked_sub(view.voters.len()).filter(|missing| *missing > 0)?;

        let subjects: BTreeSet<MemberId> = stable.into_iter().take(missing).collect();
        let voters: BTreeSet<MemberId> = view.voters.union(&subjects).copied().collect();
        // A strict group that was recovered grows from one voter.
        ((view.open || self.is_enough(wanted)) && self.is_safe(view, &voters, now))
            .then_some(Action::SetVoters { voters, retain: true, subjects, reason: Reason::Stable })
    }

    /// Demotes one voter if there are more than the target number: four voters tolerate no more
    /// failures than three.
    fn even_out(&self, view: &AutopilotView, now: Instant) -> Option<Action> {
        let wanted = wanted_voters(view.voters.len(), self.settings.max_voters);
        let fewer = view.voters.len().saturating_sub(1);
        if wanted >= view.voters.len() || !self.is_enough(fewer) {
            return None;
        }

        let least = view.voters.iter().filter(|voter| **voter != view.me).min_by_key(|voter| {
            let state = health::state(view, voter);
            let is_fresh = health::is_fresh(&self.settings, view, voter);
            (is_fresh, health::is_willing(view, voter), state.matched, **voter)
        });
        let least = *least?;

        let mut voters = view.voters.clone();
        voters.remove(&least);
        self.is_safe(view, &voters, now).then_some(Action::SetVoters {
            voters,
            retain: true,
            subjects: BTreeSet::from([least]),
            reason: Reason::Even,
        })
    }

    /// Returns a follower, and a learner whose failure domain has at least two votes fewer. Each such swap
    /// evens the domains out, so the swaps end.
    fn better_spread(&self, view: &AutopilotView, now: Instant) -> Option<[MemberId; 2]> {
        let domain = |member: &MemberId| health::state(view, member).domain;
        let mut writers =
            view.voters.union(&view.learners).filter(|member| !health::is_observer(view, member));
        if !writers.all(|writer| domain(writer).is_some() && self.is_good(view, writer, now)) {
            return None;
        }

        let votes = |member: &MemberId| {
            view.voters.iter().filter(|voter| domain(voter) == domain(member)).count()
        };
        let is_reluctant = |member: &MemberId| !health::is_willing(view, member);

        let followers = view.voters.iter().filter(|voter| **voter != view.me);
        let follower = *followers.max_by_key(|voter| (votes(voter), is_reluctant(voter)))?;
        let learner = self.spares(view, now).into_iter().min_by_key(votes)?;
        (votes(&learner) + 1 < votes(&follower)).then_some([follower, learner])
    }

    fn spread(&self, view: &AutopilotView, now: Instant) -> Option<Action> {
        let subjects = BTreeSet::from(self.better_spread(view, now)?);
        let is_stable =
            subjects.iter().all(|member| self.health.is_stable(&self.settings, member, now));
        is_stable.then(|| Action::SetVoters {
            voters: &view.voters ^ &subjects,
            retain: true,
            subjects,
            reason: Reason::Spread,
        })
    }

    /// Returns the voter with the first precedence, if it has returned or joined, and leads at least two
    /// groups fewer than this node. So each such transfer evens the nodes out, a single group stays where
    /// it is, and so does one that an operator has moved away from that voter.
    fn better_leader(&self, view: &AutopilotView) -> Option<MemberId> {
        let state = |member: &MemberId| health::state(view, member);
        let willing = view.voters.iter().filter(|voter| health::is_willing(view, voter));
        let first = willing.min_by_key(|voter| state(voter).precedence)?;
        let evens_out = state(first).led_groups + 1 < state(&view.me).led_groups;
        (self.settings.hands_back && evens_out && self.returned.contains(first)).then_some(*first)
    }

    fn hand_back(&mut self, view: &AutopilotView, now: Instant) -> Option<Action> {
        let to = self.better_leader(view)?;
        let is_ready = self.is_good(view, &to, now)
            && self.health.is_stable(&self.settings, &to, now)
            && !health::state(view, &to).is_unconfirmed;
        (is_ready && self.returned.remove(&to))
            .then_some(Action::Transfer { to, reason: Reason::Spread })
    }

    fn prefer(&mut self, view: &AutopilotView, now: Instant) -> Option<Action> {
        if health::is_willing(view, &view.me) {
            return None;
        }
        let to = self.successor(view, now, |preference| preference == VotingPreference::Normal)?;
        self.transfer(to, Reason::Reluctant, now, self.settings.transfer_every)
    }
}

/// Returns true if a node that asked to join is no member yet, and is not due for removal already.
fn may_join(view: &AutopilotView, joiner: &MemberId) -> bool {
    let state = health::state(view, joiner);
    let is_excluded = state.evict || state.expired || state.leaving;
    let is_member = view.voters.contains(joiner) || view.learners.contains(joiner);
    !is_excluded && !is_member && !health::has_restarted(view, joiner)
}

/// Returns true if a removal for this reason doubles the peer's stabilization time.
fn counts(reason: Reason) -> bool {
    matches!(reason, Reason::Silent | Reason::Restarted | Reason::Evicted)
}
