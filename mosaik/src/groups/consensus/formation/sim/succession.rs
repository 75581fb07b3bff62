//! The first founders of a strict group die for good, one after the other, and others come in their
//! places, under ids of their own.

use std::{collections::BTreeSet, time::Duration};

use rand::RngExt;
use tokio::time::Instant;

use super::{
    raft::Raft,
    world::{Event, World},
};
use crate::{
    groups::{
        consensus::formation::Input,
        types::{
            ids::{IncarnationId, MemberId},
            majority::is_quorum,
        },
    },
    id::PeerId,
};

/// When founders die, in milliseconds, and successors start: after the last death, or all mixed up.
const DEATHS: std::ops::Range<u64> = 10_000..40_000;
const LATE: std::ops::Range<u64> = 45_000..60_000;

impl World {
    /// When a host starts for the first time.
    pub(super) fn first_start(&mut self, host: usize) -> Instant {
        let Some(succession) = self.plan.succession else { return self.soon(2_000) };
        if host < self.plan.hosts / 2 {
            let at = self.now + Duration::from_millis(self.rng.random_range(DEATHS));
            self.push(at, Event::Die { host });
            return self.soon(2_000);
        }
        let starts = if succession.is_orderly { LATE } else { DEATHS };
        self.now + Duration::from_millis(self.rng.random_range(starts))
    }

    pub(super) fn die(&mut self, host: usize) {
        self.stop(host);
        self.hosts[host].is_dead = true;
        self.update_candidates();
    }

    /// Discovery remembers the dead, and knows who is new; not everybody hears of a death.
    pub(super) fn update_candidates(&mut self) {
        let Some(succession) = self.plan.succession else { return };
        let peers = |world: &Self, is_target: &dyn Fn(usize) -> bool| -> BTreeSet<PeerId> {
            let hosts = (0..world.hosts.len()).filter(|host| is_target(*host));
            hosts.map(|host| world.hosts[host].peer).collect()
        };
        let is_dead = |host: usize| self.hosts[host].is_dead;
        let known = peers(&*self, &|host| is_dead(host) || self.hosts[host].formation.is_some());
        let dead = peers(&*self, &is_dead);
        for host in 0..self.hosts.len() {
            let life = self.hosts[host].life;
            let mut inputs = vec![Input::Candidates(known.clone())];
            if succession.is_orderly || self.rng.random_bool(0.7) {
                inputs.push(Input::Dead(dead.clone()));
            }
            for input in inputs {
                // Sooner than anybody founds.
                let at = self.soon(500);
                self.push(at, Event::Deliver { host, life, bond: None, input });
            }
        }
    }

    /// Counts the open incarnations that could commit if the network had no partition.
    pub(super) fn living(&self) -> usize {
        let lives = |incarnation: IncarnationId| {
            let rafts = || self.rafts.iter().flatten();
            let inside = || rafts().filter(move |raft| raft.incarnation == incarnation);
            let furthest = inside().max_by_key(|raft| raft.commit);
            let members: BTreeSet<MemberId> = inside().map(|raft| raft.member).collect();
            furthest.map(Raft::config).is_some_and(|(_, configs, _)| {
                is_quorum(&configs, |member| members.contains(member))
            })
        };
        self.opened.keys().filter(|incarnation| lives(**incarnation)).count()
    }
}
