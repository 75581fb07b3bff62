//! The idle phase: joins an incarnation, or founds one with this node as its only voter.

use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;

use super::{
    config::wanted_voters,
    core::Formation,
    effect::{Effect, FormationEvent},
    phase::Phase,
    status::FoundingQuorum,
};
use crate::groups::types::{
    config::MAX_MEMBERS,
    ids::{IncarnationId, precedence},
};

/// The time for which a peer's lack of capacity counts. The dialer tries again sooner.
pub(crate) const NO_CAPACITY: Duration = Duration::from_secs(10);

impl Formation {
    pub(super) fn step_idle(&mut self, since: Instant) -> Phase {
        if !self.is_due(self.paused_until) {
            return Phase::Idle(since);
        }

        if let Some(incarnation) = self.rejoins {
            let successor = self
                .peers
                .bonded()
                .find(|(_, status)| status.leads_open() && status.lineage.contains(incarnation));
            return match self.peers.leader_of(incarnation).or(successor) {
                Some((leader, status)) if status.yielded_to.is_none() => {
                    self.join(*leader, status.incarnation.unwrap_or(incarnation), !status.open)
                }
                _ => Phase::Idle(since),
            };
        }

        if let Some(mut retention) = self.retention.take() {
            let next = self.step_retention(&mut retention);
            self.retention = Some(retention);
            return next.unwrap_or(Phase::Idle(since));
        }

        self.update_readiness();
        if let Some((leader, incarnation)) = self.peers.best_to_join() {
            return self.join(*leader, incarnation, false);
        }

        let quorum = self.founding_quorum();
        if self.config.observer || quorum == FoundingQuorum::Promised {
            return Phase::Idle(since);
        }
        if let Some((leader, incarnation)) = self.peers.oldest_founding(quorum)
            && !self.check_founder_limit()
        {
            return self.join(leader, incarnation, true);
        }

        if self.founding_time(since).is_some_and(|at| self.is_due(at)) {
            return self.found();
        }
        Phase::Idle(since)
    }

    /// Allows founding once all known candidates are bonded, or after `bootstrap_delay`.
    fn update_readiness(&mut self) {
        if self.ready_since.is_some() {
            return;
        }

        // The handshakes of many groups wait for each other.
        let queued =
            if self.peers.has_candidates(&self.peer) { 3 * self.spread } else { Duration::ZERO };
        let until = self.started + self.config.bootstrap_delay + queued;
        if self.peers.all_responded(&self.peer) || self.is_due(until) {
            self.ready_since = Some(self.now);
        }
    }

    /// Returns the time at which this node founds, or `None` while it must not.
    fn founding_time(&mut self, idle_since: Instant) -> Option<Instant> {
        let ready_since = self.ready_since?;
        let quorum = self.founding_quorum();
        let is_blocked = self.peers.any_inside(quorum, &self.config)
            || self.peers.founders().count() < self.veto.founders
            || self.check_founder_limit()
            || self.veto.expects_members
            || self.is_beside_full_group()
            || self.peers.founders_with(quorum).count() + 1 < self.config.founders_needed();
        if is_blocked {
            self.unblocked_since = None;
            return None;
        }

        let since = *self.unblocked_since.get_or_insert(self.now);
        let order = |peer| precedence(&self.config.group, peer);
        let rank =
            self.peers.founders_with(quorum).filter(|peer| order(peer) < order(&self.peer)).count();
        // A rival of a founder that is only busy would add to its load.
        let stagger = (self.config.stagger + self.spread) * u32::try_from(rank).unwrap_or(u32::MAX);
        Some(ready_since.max(idle_since).max(since) + stagger)
    }

    /// Returns true if a peer has had no capacity for this node, and more nodes are on its side.
    fn is_beside_full_group(&mut self) -> bool {
        let Some(refused_at) = self.refused_at else { return false };
        !self.is_due(refused_at + NO_CAPACITY) && self.peers.founders().count() < MAX_MEMBERS / 2
    }

    pub(crate) fn founding_quorum(&self) -> FoundingQuorum {
        match self.config.founders_needed() {
            _ if self.config.has_lost_log || self.config.never_founds() => FoundingQuorum::Promised,
            needed if needed == self.config.strict.unwrap_or(1) => FoundingQuorum::Voters,
            _ if self.was_removed => FoundingQuorum::Promised,
            needed => FoundingQuorum::Members(needed),
        }
    }

    /// Returns true if this node is in no incarnation because too many nodes could found one.
    pub(crate) fn has_too_many_founders(&self) -> bool {
        self.too_many_reported && self.incarnation().is_none()
    }

    pub(super) fn new_incarnation(&mut self) -> IncarnationId {
        let elapsed = self.now.duration_since(self.started).as_micros();
        let elapsed = u64::try_from(elapsed).unwrap_or(u64::MAX);
        let created_us = self.config.date_us.saturating_add(elapsed);
        IncarnationId::new(created_us, self.rng.random())
    }

    fn found(&mut self) -> Phase {
        let incarnation = self.new_incarnation();
        self.timing = self.config.timing;
        self.emit(Effect::Start { incarnation, timing: self.timing, is_founder: true });
        Phase::Entering(self.entering(incarnation, true))
    }

    /// Returns the number of voters that a founding reaches if all bonded candidates take part.
    pub(super) fn expected_voters(&self, incarnation: IncarnationId) -> usize {
        let candidates = self.peers.bonded().filter(|(_, status)| {
            status.is_founder() && (!status.open || status.incarnation == Some(incarnation))
        });
        let wanted = wanted_voters(1 + candidates.count(), self.config.max_voters);
        wanted.max(self.config.strict.unwrap_or(1))
    }

    /// Returns true if more than 2m-1 nodes could found a strict group that needs m founders. Only
    /// up to that number do any two sets of m nodes overlap.
    fn check_founder_limit(&mut self) -> bool {
        let Some(n) = self.config.strict else { return false };
        let seen = self.peers.count(&self.peer, n) + 1;
        let limit = (2 * self.config.founders_needed()).saturating_sub(1);
        let too_many = seen > limit;

        if too_many && !self.too_many_reported {
            self.event(FormationEvent::TooManyFounders { seen, limit });
        }
        self.too_many_reported = too_many;
        too_many
    }
}
