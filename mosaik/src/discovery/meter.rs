//! The metrics of discovery.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use super::{event::Event, shared::DiscoveryState};
use crate::telemetry::{self, Metered, Sample};

/// Counters since the node started, and the current number of neighbours.
#[derive(Debug, Default)]
pub(super) struct DiscoveryCounters {
    neighbors: AtomicUsize,
    syncs: AtomicU64,
    discovered: AtomicU64,
    updated: AtomicU64,
    departed: AtomicU64,
}

impl DiscoveryCounters {
    /// Sets the current number of neighbours.
    pub(super) fn neighbors(&self, count: usize) {
        self.neighbors.store(count, Ordering::Relaxed);
    }

    /// Counts a completed catalog sync.
    pub(super) fn synced(&self) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an emitted event.
    pub(super) fn count_event(&self, event: &Event) {
        let counter = match event {
            Event::PeerDiscovered(_) => &self.discovered,
            Event::PeerUpdated(_) => &self.updated,
            Event::PeerDeparted(_) => &self.departed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// Samples the discovery metrics of a node.
#[derive(Debug)]
pub(super) struct DiscoveryMeter(pub(super) Arc<DiscoveryState>);

impl Metered for DiscoveryMeter {
    fn sample(&self, sample: &mut Sample) {
        let Self(shared) = self;
        let counts = &shared.counts;
        let size = shared.catalog().peers_count() as u64;
        let neighbors = counts.neighbors.load(Ordering::Relaxed) as u64;
        sample.add(&telemetry::CATALOG_SIZE, size);
        sample.add(&telemetry::GOSSIP_NEIGHBORS, neighbors);

        for (metric, counter) in [
            (&telemetry::CATALOG_SYNCS, &counts.syncs),
            (&telemetry::PEERS_DISCOVERED, &counts.discovered),
            (&telemetry::PEERS_UPDATED, &counts.updated),
            (&telemetry::PEERS_DEPARTED, &counts.departed),
        ] {
            sample.add(metric, counter.load(Ordering::Relaxed));
        }

        shared.ticket_refusals.sample(sample);
        for (reason, count) in shared.refusals().iter() {
            sample.of_reason(None, &telemetry::DISCOVERY_REFUSALS, format!("{reason:?}"), count);
        }
    }
}
