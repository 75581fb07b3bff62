//! The limits and timeouts of a catalog.

use std::{cmp::max, time::Duration};

use crate::{
    discovery::{derived::NetworkTag, version::span_micros},
    id::NetworkId,
};

/// The largest total encoded size of a catalog's records. Memory use is about three times this.
///
/// A full catalog first drops peers without a valid ticket, if one is required, then peers known
/// only through others, and connected peers last. Within a class, the largest record is dropped for
/// smaller ones. A record that can displace none is refused and counted.
const MAX_BYTES: usize = 24 * 1024 * 1024;
/// The time that each peer adds to the announce interval, in microseconds. A large network
/// therefore sends 10 heartbeats a second in total.
const INTERVAL_PER_PEER: u64 = 100_000;
/// The number of silent intervals after which a peer is purged, if the network's size has stretched
/// the interval.
const INTERVALS_MISSED: u64 = 4;
/// The largest burst of updates about one peer that is forwarded; an honest peer sends a third of
/// it. After the burst, 4 a second are forwarded, and the rest are dropped and counted.
pub(super) const GOSSIP_BURST: u64 = 30;
/// The interval between forwarded updates after a burst, in microseconds.
const GOSSIP_PAUSE: u64 = 250_000;

/// The limits and timeouts that a catalog applies to updates. Durations are in microseconds.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(crate) network_id: NetworkId,
    pub(crate) tag: NetworkTag,
    purge_after: u64,
    pub(super) max_time_drift: u64,
    announce_interval: u64,
    pub(super) max_bytes: usize,
    pub(super) max_rtt: Option<Duration>,
}

impl Rules {
    pub(crate) fn new(
        network_id: NetworkId,
        purge_after: Duration,
        max_time_drift: Duration,
    ) -> Self {
        Self {
            tag: NetworkTag::of(&network_id),
            network_id,
            purge_after: span_micros(purge_after),
            max_time_drift: span_micros(max_time_drift),
            announce_interval: span_micros(purge_after),
            max_bytes: MAX_BYTES,
            max_rtt: None,
        }
    }

    /// Sets the announce interval for small networks.
    pub(crate) fn with_announce_interval(self, interval: Duration) -> Self {
        Self { announce_interval: span_micros(interval), ..self }
    }

    /// Sets the round-trip time above which peers are not used.
    pub(crate) fn with_max_rtt(self, max_rtt: Option<Duration>) -> Self {
        Self { max_rtt, ..self }
    }

    /// Overrides the catalog's size limit.
    #[cfg(test)]
    pub(super) fn with_max_bytes(self, max_bytes: usize) -> Self {
        Self { max_bytes, ..self }
    }

    /// Returns the latest date that is accepted at `now`.
    pub(super) fn latest(&self, now: u64) -> u64 {
        now.saturating_add(self.max_time_drift)
    }

    /// Returns the announce interval for a network of this size.
    pub(super) fn interval(&self, size: usize) -> Duration {
        Duration::from_micros(max(self.announce_interval, stretched(size)))
    }

    /// Returns true if the size of the network makes the interval longer than configured.
    pub(super) fn is_stretched(&self, size: usize) -> bool {
        stretched(size) > self.announce_interval
    }

    /// Returns the silence after which a peer is purged, given the interval in its last heartbeat.
    /// It exceeds `purge_after` only as far as the network's size justifies.
    pub(super) fn patience(&self, interval: u64, size: usize) -> u64 {
        let explained = interval.min(stretched(size));
        if explained > self.announce_interval {
            max(self.purge_after, explained.saturating_mul(INTERVALS_MISSED))
        } else {
            self.purge_after
        }
    }

    /// Returns the interval between forwarded updates about one peer after a burst. It is shorter
    /// if heartbeats are very frequent.
    pub(super) fn gossip_pause(&self) -> u64 {
        GOSSIP_PAUSE.min(self.announce_interval / 4)
    }

    /// Returns the silence after which a peer may have restarted with an empty catalog: twice the
    /// interval in its last heartbeat, capped at the purge timeout.
    pub(super) fn suspicion(&self, interval: u64, size: usize) -> u64 {
        let two = max(interval, self.announce_interval).saturating_mul(2);
        two.min(self.patience(interval, size))
    }

    /// Returns the retention time of a departure: as long as a record that it invalidated could
    /// still be accepted.
    pub(super) fn memory(&self, size: usize) -> u64 {
        self.patience(u64::MAX, size)
    }
}

/// Returns true if a node's interval has grown by more than an eighth since it announced `named`.
/// Its peers would then miss its next heartbeat, and may purge it.
pub(super) fn has_outgrown(interval: u64, named: u64, rules: &Rules) -> bool {
    interval - interval / 9 > max(named, rules.announce_interval)
}

fn stretched(size: usize) -> u64 {
    INTERVAL_PER_PEER.saturating_mul(size as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn rules() -> Rules {
        Rules::new("net".into(), Duration::from_secs(300), Duration::from_secs(50))
            .with_announce_interval(Duration::from_secs(45))
    }

    #[test]
    fn the_interval_stretches_with_the_size_beyond_what_is_configured() {
        assert_eq!(rules().interval(10), Duration::from_secs(45));
        assert_eq!(rules().interval(450), Duration::from_secs(45));
        assert_eq!(rules().interval(2000), Duration::from_secs(200));
        assert_eq!(rules().interval(50_000), Duration::from_secs(5000));
    }

    #[test]
    fn a_peer_is_missed_after_two_of_its_intervals() {
        let rules = rules();
        assert_eq!(rules.suspicion(45 * SECOND, 10), 90 * SECOND);
        assert_eq!(rules.suspicion(SECOND, 10), 90 * SECOND);
        assert_eq!(rules.suspicion(1000 * SECOND, 10_000), 2000 * SECOND);
        // It is missed at the latest when it is purged.
        assert_eq!(rules.suspicion(u64::MAX, 10), 300 * SECOND);
        assert_eq!(rules.suspicion(u64::MAX, 10_000), 4000 * SECOND);
    }

    #[test]
    fn a_peer_is_given_more_time_only_where_size_explains_its_interval() {
        let rules = rules();
        assert_eq!(rules.patience(45 * SECOND, 10), 300 * SECOND);
        // It says that it announces seldom, in a network that is small.
        assert_eq!(rules.patience(4000 * SECOND, 10), 300 * SECOND);
        assert_eq!(rules.patience(200 * SECOND, 2000), 800 * SECOND);
        // No more than size explains.
        assert_eq!(rules.patience(4000 * SECOND, 2000), 800 * SECOND);
        // It announces often although the network is large.
        assert_eq!(rules.patience(10 * SECOND, 2000), 300 * SECOND);
        assert_eq!(rules.memory(2000), 800 * SECOND);
        assert_eq!(rules.memory(10), 300 * SECOND);
    }
}
