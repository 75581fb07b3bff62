//! Detects peers that have crashed. Discovery keeps their records for minutes, during which they
//! would count as founders of a strict group.
//!
//! A member on the same machine sees that the process has ended, and notifies the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Worker, WorkerTaskReport,
    messages::{WorkerNotice, encode},
    spec,
};
use crate::{
    groups::{bonds::BondHandle, formation::Input},
    id::PeerId,
};

/// The interval between two checks of the same missing peers.
const EVERY: Duration = Duration::from_secs(1);
/// The most dead peers that are remembered; further ones count as founders until discovery has
/// forgotten them.
const MAX_DEAD: usize = 256;

/// The start time of each dead peer's process, in microseconds since 1970. A peer with a later
/// start time has restarted.
pub(super) type DeadPeerStartTimes = BTreeMap<PeerId, u64>;

#[derive(Debug, Default)]
pub(super) struct DeadPeerTracker {
    lives: DeadPeerStartTimes,
    /// The peers that were missing at the last check.
    looked_for: Vec<PeerId>,
    next_look: Option<Instant>,
}

impl DeadPeerTracker {
    /// Records dead peers; returns true if any of them is new.
    fn add(&mut self, lives: DeadPeerStartTimes) -> bool {
        let mut is_news = false;
        for (peer, start) in lives {
            if self.lives.get(&peer).is_some_and(|known| *known >= start) {
                continue;
            }
            if self.lives.len() >= MAX_DEAD && !self.lives.contains_key(&peer) {
                break;
            }
            self.lives.insert(peer, start);
            is_news = true;
        }
        is_news
    }
}

impl Worker {
    /// Until a strict group is founded: checks which of the unbonded peers have died on this
    /// machine.
    pub(super) fn look_for_the_dead(&mut self) {
        // A node on disk keeps its promises when it dies, and so still counts.
        if self.running.is_some()
            || self.store.is_some()
            || spec::strict(self.core.config()).is_none()
        {
            return;
        }
        let missing = self.candidates.iter().filter(|peer| self.bonds.get(peer).is_none());
        let missing: Vec<PeerId> = missing.copied().collect();
        let now = Instant::now();
        let is_due = self.deaths.next_look.is_none_or(|next| next <= now);
        if missing.is_empty() || missing == self.deaths.looked_for && !is_due {
            return;
        }
        self.deaths.looked_for.clone_from(&missing);
        self.deaths.next_look = Some(now + EVERY);
        self.tick_within(EVERY);
        let (discovery, inner) = (self.discovery.clone(), self.inner.clone());
        self.core.tasks().spawn("groups.deaths", async move {
            let lives = discovery.died_here(missing).await;
            if !lives.is_empty() {
                drop(inner.send(WorkerTaskReport::Died(lives)).await);
            }
        });
    }

    /// Handles dead peers that this member or another has detected.
    pub(super) async fn died(&mut self, lives: DeadPeerStartTimes) {
        if self.deaths.add(lives) {
            self.bonds.bonds().iter().for_each(|bond| self.tell_deaths_to(bond));
            self.count_the_dead().await;
        }
    }

    pub(super) fn tell_deaths_to(&self, bond: &BondHandle) {
        if !self.deaths.lives.is_empty() {
            let lives = self.deaths.lives.clone();
            // If this fails, the peer has to wait until discovery forgets them.
            let _ = bond.send(encode(&WorkerNotice::Died { lives }));
        }
    }

    /// Passes the dead peers that have not restarted to the formation.
    pub(super) async fn count_the_dead(&mut self) {
        if self.deaths.lives.is_empty() {
            return;
        }
        let catalog = self.discovery.catalog();
        let is_over = |(peer, start): &(&PeerId, &u64)| {
            let entry = catalog.get(peer);
            entry.is_some_and(|entry| entry.update_version().start() <= **start)
        };
        let dead: BTreeSet<PeerId> =
            self.deaths.lives.iter().filter(is_over).map(|(peer, _)| *peer).collect();
        self.tell(Input::Dead(dead)).await;
    }
}
