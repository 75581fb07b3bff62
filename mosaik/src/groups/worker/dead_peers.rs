//! Detects peers that have crashed. Discovery keeps their records for minutes, during which they
//! would count as founders of a strict group.
//!
//! A member on the same machine sees that the process has ended, and notifies the others.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use super::{WorkerTaskReport, context::WorkerContext};
use crate::{
    groups::{
        commands::{
            notices::{DeadPeerStartTimes, WorkerNotice},
            requests::encode,
        },
        consensus::bonds::BondHandle,
    },
    id::PeerId,
};

/// The interval between two checks of the same missing peers.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The most dead peers that are remembered; further ones count as founders until discovery has
/// forgotten them.
const MAX_DEAD: usize = 256;

/// The peers that are known to have died.
#[derive(Debug, Default)]
pub(super) struct DeadPeerTracker {
    start_times: DeadPeerStartTimes,
    /// The peers that were missing at the last check.
    probed: Vec<PeerId>,
    next_probe: Option<Instant>,
}

impl DeadPeerTracker {
    /// Records dead peers; returns true if any of them is new.
    pub(super) fn add(&mut self, start_times: DeadPeerStartTimes) -> bool {
        let mut is_new = false;
        for (peer, start) in start_times {
            if self.start_times.get(&peer).is_some_and(|known| *known >= start) {
                continue;
            }
            if self.start_times.len() >= MAX_DEAD && !self.start_times.contains_key(&peer) {
                break;
            }

            self.start_times.insert(peer, start);
            is_new = true;
        }
        is_new
    }

    pub(super) fn is_empty(&self) -> bool {
        self.start_times.is_empty()
    }

    /// Returns true if the peer's run that began at `start` has died.
    pub(super) fn has_died(&self, peer: &PeerId, start: u64) -> bool {
        self.start_times.get(peer).is_some_and(|died| start <= *died)
    }

    /// Returns the dead peers that have not restarted. `start_of` returns the start time in a
    /// peer's record.
    pub(super) fn still_dead(&self, start_of: impl Fn(&PeerId) -> Option<u64>) -> BTreeSet<PeerId> {
        let is_dead =
            |peer: &PeerId| start_of(peer).is_some_and(|start| self.has_died(peer, start));
        self.start_times.keys().copied().filter(is_dead).collect()
    }

    /// Returns true if the missing peers are to be probed: at once if they have changed.
    pub(super) fn begin_probe(&mut self, missing: &[PeerId], now: Instant) -> bool {
        let is_due = self.next_probe.is_none_or(|next| next <= now);
        if missing.is_empty() || missing == self.probed && !is_due {
            return false;
        }

        self.probed = missing.to_vec();
        self.next_probe = Some(now + PROBE_INTERVAL);
        true
    }

    pub(super) fn send_to(&self, bond: &BondHandle) {
        if !self.is_empty() {
            // If this fails, the peer has to wait until discovery forgets them.
            let _ = bond.send(encode(&WorkerNotice::Died { lives: self.start_times.clone() }));
        }
    }
}

/// Checks in a task which of the peers have died on this machine, and reports them to the worker.
/// `None` stands for all that have run on it.
pub(super) fn probe(cx: &WorkerContext, missing: Option<Vec<PeerId>>) {
    let discovery = cx.discovery.clone();
    let reports = cx.reports.clone();
    cx.core.tasks().spawn("groups.deaths", async move {
        let dead = discovery.died_here(missing).await;
        if !dead.is_empty() {
            drop(reports.send(WorkerTaskReport::Died(dead)).await);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::worker::samples::peer;

    #[test]
    fn peer_is_dead_until_its_record_shows_a_later_start() {
        let mut dead = DeadPeerTracker::default();
        assert!(dead.add([(peer(1), 5)].into()) && !dead.add([(peer(1), 5)].into()));
        assert_eq!(dead.still_dead(|_| Some(5)), [peer(1)].into());
        assert!(dead.still_dead(|_| Some(6)).is_empty() && dead.still_dead(|_| None).is_empty());
    }

    #[test]
    fn same_peers_are_probed_once_an_interval() {
        let mut dead = DeadPeerTracker::default();
        let now = Instant::now();
        assert!(!dead.begin_probe(&[], now));
        assert!(dead.begin_probe(&[peer(1)], now) && !dead.begin_probe(&[peer(1)], now));
        assert!(dead.begin_probe(&[peer(2)], now));
        assert!(dead.begin_probe(&[peer(2)], now + PROBE_INTERVAL));
    }
}
