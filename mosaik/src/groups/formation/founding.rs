//! The idle phase: joins an incarnation, or founds one with this node as its only voter.

use rand::RngExt;
use tokio::time::Instant;

use super::{
    core::Formation,
    effect::{Effect, FormationEvent},
    phase::Phase,
};
use crate::groups::member::IncarnationId;

impl Formation {
    pub(super) fn settle_idle(&mut self, since: Instant) -> Phase {
        if let Some(incarnation) = self.rejoins {
            let heir = self
                .peers
                .bonded()
                .find(|(_, it)| it.leads_open() && it.lineage.contains(incarnation));
            return match self.peers.leader_of(incarnation).or(heir) {
                Some((leader, status)) if status.yielded_to.is_none() => {
                    self.join(*leader, status.incarnation.unwrap_or(incarnation), !status.open)
                }
                _ => Phase::Idle(since),
            };
        }
        if let Some(mut retention) = self.retention.take() {
            let next = self.settle_retention(&mut retention);
            self.retention = Some(retention);
            return next.unwrap_or(Phase::Idle(since));
        }
        self.look_around();
        if let Some((leader, incarnation)) = self.peers.best_to_join() {
            return self.join(*leader, incarnation, false);
        }
        if self.config.observer {
            return Phase::Idle(since);
        }
        if let Some((leader, incarnation)) = self.peers.oldest_founding()
            && !self.sees_too_many()
        {
            return self.join(leader, incarnation, true);
        }
        match self.turn_at(since) {
            Some(at) if at <= self.now => return self.found(),
            Some(at) => self.wake_at(at),
            None => {}
        }
        Phase::Idle(since)
    }

    /// Allows founding once all known candidates are bonded, or after `bootstrap_delay`.
    fn look_around(&mut self) {
        if self.ready_since.is_some() {
            return;
        }
        let until = self.started + self.config.bootstrap_delay;
        if self.now >= until || self.peers.all_answered(&self.peer) {
            self.ready_since = Some(self.now);
        } else {
            self.wake_at(until);
        }
    }

    /// Returns the time at which this node founds, or `None` while it must not.
    fn turn_at(&mut self, idle_since: Instant) -> Option<Instant> {
        let ready_since = self.ready_since?;
        let is_shut_out = !self.has_ticket && self.peers.eligible(&self.peer).next().is_some();
        let is_blocked = self.peers.any_inside()
            || is_shut_out
            || self.peers.founders().count() < self.veto.founders
            || self.sees_too_many()
            || self.peers.founders().count() + 1 < self.config.strict.unwrap_or(1);
        if is_blocked {
            self.unblocked_since = None;
            return None;
        }
        let since = *self.unblocked_since.get_or_insert(self.now);
        let rank = self.peers.founders().filter(|peer| **peer < self.peer).count();
        let turn = self.config.turn * u32::try_from(rank).unwrap_or(u32::MAX);
        Some(ready_since.max(idle_since).max(since) + turn)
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
            !status.observer && (!status.open || status.incarnation == Some(incarnation))
        });
        self.config.voters_of(1 + candidates.count()).max(self.config.strict.unwrap_or(1))
    }

    /// Returns true if more than 2n-1 nodes could found a `Strict(n)` group. Only up to that number
    /// do any two sets of n nodes overlap.
    fn sees_too_many(&mut self) -> bool {
        let Some(n) = self.config.strict else { return false };
        let seen = self.peers.count(&self.peer, n) + 1;
        let limit = (2 * n).saturating_sub(1);
        let too_many = seen > limit;
        if too_many && !self.too_many_told {
            self.event(FormationEvent::TooManyFounders { seen, limit });
        }
        self.too_many_told = too_many;
        too_many
    }
}
