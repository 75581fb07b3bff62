//! Models one direction between two nodes and computes arrival times.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{quality::LinkQuality, traffic::TrafficCounters};
use crate::{system::random::Random, util::backoff::Backoff};

/// The payload size of one packet.
const PACKET_BYTES: usize = 1200;
/// The time beyond a round trip after which a sender considers a packet lost.
const LOSS_MARGIN: Duration = Duration::from_millis(25);
/// The cap on the retransmission backoff.
const RESEND_MAX: Duration = Duration::from_secs(1);
/// Maximum losses of one packet. The next attempt succeeds, which bounds the delay.
const LOSSES_MAX: u32 = 16;

/// Tells the connections on one path apart.
pub(super) type LaneId = [u8; 32];

/// The bytes that wait for a path's bandwidth. The lanes that have some get equal shares of it.
#[derive(Debug)]
struct SendQueues {
    unsent: BTreeMap<LaneId, f64>,
    updated_at: Instant,
}

impl SendQueues {
    const fn new(now: Instant) -> Self {
        Self { unsent: BTreeMap::new(), updated_at: now }
    }

    /// Returns the time at which the last of these bytes is sent. Later data of other lanes cannot delay
    /// them any more, and delays this lane's next bytes instead.
    fn push(&mut self, now: Instant, lane: LaneId, bytes: usize, bandwidth: u64) -> Instant {
        let elapsed = now - std::mem::replace(&mut self.updated_at, now);
        self.send(elapsed.as_secs_f64() * bandwidth as f64);

        let own = self.unsent.entry(lane).or_default();
        *own += bytes as f64;
        let own = *own;

        let ahead: f64 = self.unsent.values().map(|unsent| unsent.min(own)).sum();
        now + Duration::from_secs_f64(ahead / bandwidth as f64)
    }

    fn send(&mut self, mut bytes: f64) {
        while let Some(shortest) = self.unsent.values().copied().reduce(f64::min) {
            let lanes = self.unsent.len() as f64;
            let share = shortest.min(bytes / lanes);
            self.unsent.values_mut().for_each(|unsent| *unsent -= share);
            if share < shortest {
                return;
            }

            self.unsent.retain(|_, unsent| *unsent > 0.0);
            bytes -= share * lanes;
        }
    }
}

/// One direction between two nodes.
#[derive(Debug)]
pub(super) struct Path {
    /// The latency that the seed drew.
    drawn: Duration,
    quality: LinkQuality,
    /// True if the path was cut explicitly, regardless of its quality.
    cut: bool,
    /// The time at which the path stopped delivering; `None` while it works.
    dead_since: Option<Instant>,
    queues: SendQueues,
    random: Random,
    pub(super) counters: Arc<TrafficCounters>,
}

impl Path {
    pub(super) fn new(
        drawn: Duration,
        quality: LinkQuality,
        random: Random,
        counters: Arc<TrafficCounters>,
        now: Instant,
    ) -> Self {
        let mut path = Self {
            drawn,
            quality: LinkQuality::default(),
            cut: false,
            dead_since: None,
            queues: SendQueues::new(now),
            random,
            counters,
        };
        path.set_quality(quality, now);
        path
    }

    pub(super) fn latency(&self) -> Duration {
        self.quality.latency.unwrap_or(self.drawn)
    }

    /// The time at which all of `bytes` sent now on this lane arrive, if the path does not change.
    pub(super) fn arrival(&mut self, now: Instant, lane: LaneId, bytes: usize) -> Instant {
        let sent = match self.quality.bandwidth {
            Some(bandwidth) if bandwidth > 0 => self.queues.push(now, lane, bytes, bandwidth),
            _ => now,
        };
        sent + self.latency() + self.jitter() + self.resending(bytes)
    }

    /// Drops what a closed lane has not sent.
    pub(super) fn close_lane(&mut self, lane: LaneId) {
        self.queues.unsent.remove(&lane);
    }

    fn jitter(&self) -> Duration {
        let most = usize::try_from(self.quality.jitter.as_micros()).unwrap_or(usize::MAX - 1);
        if most == 0 {
            return Duration::ZERO;
        }
        Duration::from_micros(self.random.below(most + 1) as u64)
    }

    /// The delay that retransmissions add to the last packet.
    fn resending(&self, bytes: usize) -> Duration {
        if self.quality.loss <= 0.0 || self.quality.is_dead() {
            return Duration::ZERO;
        }

        let limit = (self.quality.loss * 1e6) as usize;
        let most = (0..bytes.div_ceil(PACKET_BYTES).max(1))
            .map(|_| (0..LOSSES_MAX).take_while(|_| self.random.below(1_000_000) < limit).count())
            .max();
        let first = self.latency() * 2 + LOSS_MARGIN;
        Backoff::new(first, RESEND_MAX.max(first)).take(most.unwrap_or(0)).sum()
    }

    /// The time at which the path stopped delivering; `None` while it works.
    pub(super) fn dead_since(&self) -> Option<Instant> {
        self.dead_since
    }

    /// Returns true if data due `at` has arrived by `now`.
    pub(super) fn has_arrived(&self, at: Instant, now: Instant) -> bool {
        at <= now && !self.holds(at)
    }

    /// Returns true if data due `at` is blocked until the path recovers.
    pub(super) fn holds(&self, at: Instant) -> bool {
        self.dead_since.is_some_and(|since| at >= since)
    }

    pub(super) fn quality(&self) -> &LinkQuality {
        &self.quality
    }

    /// Sets the quality and returns the effect on the path.
    pub(super) fn set_quality(&mut self, quality: LinkQuality, now: Instant) -> PathChange {
        self.quality = quality;
        self.queues = SendQueues::new(now);
        self.update_state(now)
    }

    /// Cuts or restores the path and returns the effect.
    pub(super) fn set_cut(&mut self, cut: bool, now: Instant) -> PathChange {
        self.cut = cut;
        self.update_state(now)
    }

    fn update_state(&mut self, now: Instant) -> PathChange {
        match (self.cut || self.quality.is_dead(), self.dead_since) {
            (true, None) => {
                self.dead_since = Some(now);
                PathChange::Died(now)
            }
            (false, Some(since)) => {
                self.dead_since = None;
                // Lost data is retransmitted once a packet from the far end reaches the sender.
                let again = now + self.latency() * 2;
                PathChange::Revived { since, again }
            }
            _ => PathChange::None,
        }
    }
}

/// The effect of a change of settings on a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PathChange {
    None,
    /// Nothing gets through from now on.
    Died(Instant),
    /// The path recovered: data due at or after `since` arrives no earlier than `again`.
    Revived {
        since: Instant,
        again: Instant,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const LANE: LaneId = [1; 32];

    fn path(quality: LinkQuality, now: Instant) -> Path {
        Path::new(10 * MS, quality, Random::from_seed(1), Arc::default(), now)
    }

    #[test]
    fn data_arrives_after_the_latency() {
        let now = Instant::now();
        assert_eq!(path(LinkQuality::default(), now).arrival(now, LANE, 5_000_000), now + 10 * MS);
        let near = LinkQuality::default().with_latency(MS);
        assert_eq!(path(near, now).arrival(now, LANE, 1), now + MS);
    }

    #[test]
    fn data_beyond_the_bandwidth_is_queued() {
        let now = Instant::now();
        let mut path = path(LinkQuality::default().with_bandwidth(1_000_000), now);
        assert_eq!(path.arrival(now, LANE, 20_000), now + 30 * MS);
        assert_eq!(path.arrival(now, LANE, 20_000), now + 50 * MS);
        let later = now + 100 * MS;
        assert_eq!(path.arrival(later, LANE, 20_000), later + 30 * MS);
    }

    #[test]
    fn lanes_share_the_bandwidth() {
        let now = Instant::now();
        let mut path = path(LinkQuality::default().with_bandwidth(1_000_000), now);
        assert_eq!(path.arrival(now, LANE, 500_000), now + 510 * MS);
        assert_eq!(path.arrival(now, [2; 32], 125_000), now + 260 * MS);

        // All bytes together have taken their time.
        assert_eq!(path.arrival(now + 500 * MS, LANE, 125_000), now + 760 * MS);

        path.close_lane(LANE);
        assert_eq!(path.arrival(now + 500 * MS, [2; 32], 125_000), now + 635 * MS);
    }

    #[test]
    fn jitter_lets_packets_overtake_each_other() {
        let now = Instant::now();
        let mut path = path(LinkQuality::default().with_jitter(20 * MS), now);
        let arrivals: Vec<_> = (0..100).map(|_| path.arrival(now, LANE, 1)).collect();
        assert!(arrivals.iter().all(|at| (now + 10 * MS..=now + 30 * MS).contains(at)));
        assert!(!arrivals.is_sorted());
    }

    #[test]
    fn a_lost_packet_comes_after_at_least_one_more_round_trip() {
        let now = Instant::now();
        let mut path = path(LinkQuality::default().with_loss(0.2), now);
        let delays: Vec<_> = (0..1000).map(|_| path.arrival(now, LANE, 1) - now).collect();
        let late: Vec<_> = delays.iter().filter(|delay| **delay > 10 * MS).collect();
        assert!((150..250).contains(&late.len()), "{}", late.len());
        assert!(late.iter().all(|delay| **delay >= 55 * MS));
        // Of many packets some are lost; the whole is there when the last one is.
        assert!(path.arrival(now, LANE, 1_000_000) > now + 55 * MS);
    }

    #[test]
    fn dead_path_delays_data_in_flight() {
        let now = Instant::now();
        let mut path = path(LinkQuality::default(), now);
        let before = path.arrival(now, LANE, 1);
        let cut = now + 11 * MS;
        assert_eq!(path.set_cut(true, cut), PathChange::Died(cut));
        assert_eq!(path.set_cut(true, cut + MS), PathChange::None);
        let during = path.arrival(now + 5 * MS, LANE, 1);
        assert!(path.has_arrived(before, cut));
        assert!(!path.has_arrived(during, now + 1000 * MS));
        let healed = now + 2000 * MS;
        let revived = PathChange::Revived { since: cut, again: healed + 20 * MS };
        assert_eq!(path.set_cut(false, healed), revived);
        assert!(path.has_arrived(during, healed + 20 * MS));
    }

    #[test]
    fn total_loss_is_a_cut() {
        let now = Instant::now();
        let mut path = path(LinkQuality::default(), now);
        assert_eq!(
            path.set_quality(LinkQuality::default().with_loss(1.0), now),
            PathChange::Died(now)
        );
        std::assert_matches!(
            path.set_quality(LinkQuality::default(), now),
            PathChange::Revived { .. }
        );
    }
}
