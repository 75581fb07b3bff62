//! The round-trip times to the peers of a catalog.

use std::{collections::HashMap, time::Duration};

use imbl::OrdSet;

use crate::{discovery::rtt::Estimate, id::PeerId};

/// The estimate for each measured peer, and the peers that are too far away to be used.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    estimates: HashMap<PeerId, Estimate>,
    slow: OrdSet<PeerId>,
}

impl RoundTrips {
    pub(super) fn get(&self, peer: &PeerId) -> Option<&Estimate> {
        self.estimates.get(peer)
    }

    /// Returns the peers whose round-trip time exceeds `max_rtt`.
    pub(super) fn slow(&self) -> &OrdSet<PeerId> {
        &self.slow
    }

    /// Adds a sample. Returns true if the estimate moved noticeably or crossed `max_rtt`.
    pub(super) fn sample(
        &mut self,
        peer: &PeerId,
        sample: Duration,
        max_rtt: Option<Duration>,
    ) -> bool {
        let mut is_news = true;
        let estimate = self.estimates.entry(*peer).and_modify(|known| is_news = known.take(sample));
        let rtt = estimate.or_insert_with(|| Estimate::of(sample)).smoothed();

        let is_slow = max_rtt.is_some_and(|max| rtt > max);
        let was_slow = match is_slow {
            true => self.slow.insert(*peer).is_some(),
            false => self.slow.remove(peer).is_some(),
        };
        is_news || is_slow != was_slow
    }

    pub(super) fn remove(&mut self, peer: &PeerId) {
        self.estimates.remove(peer);
        self.slow.remove(peer);
    }
}
