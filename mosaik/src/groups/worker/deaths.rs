//! Nodes that have died without a word. Discovery remembers them for minutes, and until then they
//! would count where a strict group is founded.
//!
//! Who runs on the same machine sees that a process has ended, and tells the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Inner, Worker,
    messages::{Word, encode},
    spec,
};
use crate::{
    groups::{bonds::Bond, formation::Input},
    id::PeerId,
};

/// How often they are looked for.
const EVERY: Duration = Duration::from_secs(1);
/// So many are remembered.
const MAX_DEAD: usize = 256;

/// When the last life of a node had begun, in microseconds since 1970: a later one is not over.
pub(super) type Lives = BTreeMap<PeerId, u64>;

#[derive(Debug, Default)]
pub(super) struct Deaths {
    lives: Lives,
    /// Who was missing when they were looked for last, and when that is done again.
    looked_for: Vec<PeerId>,
    next_look: Option<Instant>,
}

impl Deaths {
    /// Takes in who has died; says whether that is news.
    fn add(&mut self, lives: Lives) -> bool {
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
    /// While a strict group is not founded: looks who has died on this machine, of those that are
    /// missing.
    pub(super) fn look_for_the_dead(&mut self) {
        if self.running.is_some() || spec::strict(self.core.config()).is_none() {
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
                drop(inner.send(Inner::Died(lives)).await);
            }
        });
    }

    /// Some nodes have died, as this one or another member has seen.
    pub(super) async fn died(&mut self, lives: Lives) {
        if self.deaths.add(lives) {
            self.bonds.bonds().iter().for_each(|bond| self.tell_deaths_to(bond));
            self.count_the_dead().await;
        }
    }

    pub(super) fn tell_deaths_to(&self, bond: &Bond) {
        if !self.deaths.lives.is_empty() {
            let lives = self.deaths.lives.clone();
            // A peer that does not read has to wait until they are forgotten.
            let _ = bond.send(encode(&Word::Died { lives }));
        }
    }

    /// Tells the formation who is dead still.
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
