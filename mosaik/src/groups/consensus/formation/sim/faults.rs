//! The faults injected into hosts and the network.

use std::collections::BTreeSet;

use rand::{RngExt, seq::SliceRandom};

use super::{
    plan::FAULTS,
    raft::Raft,
    world::{Event, World},
};
use crate::groups::{
    replica::{replay::HistorySummary, state::FrozenReplica},
    types::{ids::MemberId, majority::is_quorum},
};

impl World {
    /// Returns true if a restart of this node leaves every open incarnation a quorum.
    pub(super) fn may_die(&self, host: usize) -> bool {
        let Some(raft) = &self.rafts[host] else { return true };
        if !self.opened.contains_key(&raft.incarnation) {
            return true;
        }
        let dies = raft.member;
        let alive: BTreeSet<MemberId> = self
            .rafts
            .iter()
            .flatten()
            .map(|raft| raft.member)
            .filter(|member| *member != dies)
            .collect();
        let inside = |other: &&Raft| other.incarnation == raft.incarnation;
        self.rafts.iter().flatten().filter(inside).all(|raft| {
            let (_, configs, _) = raft.config();
            configs.is_empty() || is_quorum(&configs, |member| alive.contains(member))
        })
    }

    pub(super) fn fault(&mut self) {
        let end = self.base + FAULTS;
        if self.now >= end {
            self.note(|| "all faults end".to_owned());
            self.cut.clear();
            return;
        }
        let hosts = self.hosts.len();
        match self.rng.random_range(0..6) {
            0 | 1 => self.split(),
            2 => {
                let a = self.rng.random_range(0..hosts);
                let b = self.rng.random_range(0..hosts);
                if a != b {
                    self.note(|| format!("nothing gets from {a} to {b}"));
                    self.cut.insert((a, b));
                }
            }
            3 if self.plan.restarts => {
                let host = self.rng.random_range(0..hosts);
                self.crash(host);
            }
            _ => self.heal(),
        }
        let at = self.soon(self.plan.calm_ms).min(end);
        self.push(at, Event::Fault);
    }

    /// Stops a host. It restarts within 3 s, or much later, or never.
    pub(super) fn crash(&mut self, host: usize) {
        // A strict founder in memory must not restart during a partition.
        let is_elastic = self.plan.strict.is_none();
        let allowed = is_elastic || self.cut.is_empty() && self.may_die(host);
        if !allowed || self.hosts[host].formation.is_none() || self.now >= self.faults_ended() {
            return;
        }
        let writers = self.hosts.iter().filter(|other| !other.is_dead && !other.observer).count();
        self.hosts[host].is_dead = is_elastic && writers > 2 && self.rng.random_bool(0.08);
        self.stop(host);
        if !self.hosts[host].is_dead {
            let most_ms = if is_elastic && self.rng.random_bool(0.3) { 40_000 } else { 3_000 };
            let at = self.soon(most_ms).min(self.faults_ended());
            self.push(at, Event::Back { host });
        }
    }

    /// Drops all that a crash destroys, and tells the oracle of last copies.
    pub(super) fn lose_memory(&mut self, host: usize) {
        let lost = self.copy_of(host);
        let raft = self.rafts[host].take();
        let crashed = &mut self.hosts[host];
        let keeps_log = self.plan.is_on_disk && !crashed.is_dead;
        crashed.stored = if keeps_log { crashed.stored.take().or(raft) } else { None };
        (crashed.retained, crashed.handover, crashed.client) = Default::default();
        let writers = (0..self.hosts.len()).filter(|other| !self.hosts[*other].observer);
        let remaining: Vec<_> = writers.filter_map(|writer| self.copy_of(writer)).collect();
        if let Some(lost) = lost
            && self.plan.strict.is_none()
        {
            self.oracle.crashed(&lost, &remaining);
        }
    }

    /// Returns the history that a host would go on from.
    fn copy_of(&self, host: usize) -> Option<HistorySummary> {
        let summary = |state: &FrozenReplica| state.history().summary(state.applied().index());
        if let Some((_, state)) = &self.hosts[host].retained {
            return Some(summary(state));
        }
        let raft = self.rafts[host].as_ref().or(self.hosts[host].stored.as_ref())?;
        Some(summary(&raft.retain(raft.log.len(), 0).1))
    }

    /// May split the network, or crash one of these hosts, within the step that has just begun.
    pub(super) fn strike_soon(&mut self, hosts: &[usize]) {
        self.split_soon(if self.plan.strict.is_some() { 0.15 } else { 0.05 });
        if self.plan.restarts && self.rng.random_bool(0.05) {
            let at = self.soon(200);
            let host = hosts[self.rng.random_range(0..hosts.len())];
            self.push(at, Event::Crash { host });
        }
    }

    /// Splits the network within the step that has just begun, with this probability.
    pub(super) fn split_soon(&mut self, chance: f64) {
        if self.rng.random_bool(chance) {
            let at = self.soon(200);
            self.push(at, Event::Split);
        }
    }

    pub(super) fn heal(&mut self) {
        self.note(|| "the network is whole".to_owned());
        self.cut.clear();
    }

    pub(super) fn split(&mut self) {
        if self.now >= self.base + FAULTS {
            return;
        }
        let mut order: Vec<usize> = (0..self.hosts.len()).collect();
        order.shuffle(&mut self.rng);
        let at = self.rng.random_range(0..=order.len());
        self.note(|| format!("split {order:?} at {at}"));
        for a in &order[..at] {
            for b in &order[at..] {
                self.cut.extend([(*a, *b), (*b, *a)]);
            }
        }
    }
}
