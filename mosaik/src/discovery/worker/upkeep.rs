//! The timers of healing and of random syncs.

use std::time::Duration;

use tokio::time::Instant;

use crate::{system::random::Random, util::backoff::Backoff};

/// The first interval, at startup and after a restart of the timer. It then doubles.
const FIRST_INTERVAL: Duration = Duration::from_millis(250);
/// The fraction by which the intervals vary at random.
const JITTER: f64 = 0.5;

/// A jittered timer whose interval doubles up to a maximum.
pub(super) struct UpkeepTimer {
    at: Instant,
    interval: Duration,
    longest: Duration,
    backoff: Backoff,
}

impl UpkeepTimer {
    pub(super) fn new(now: Instant, longest: Duration) -> Self {
        let mut backoff = Backoff::new(FIRST_INTERVAL, longest);
        let at = now + backoff.pause();
        let interval = backoff.pause();
        Self { at, interval, longest, backoff }
    }

    pub(super) fn restart(&mut self, now: Instant) {
        *self = Self::new(now, self.longest);
    }

    /// Returns the time of the next tick.
    pub(super) fn next(&self) -> Instant {
        self.at
    }

    /// Returns true if the interval has reached its maximum.
    pub(super) fn is_steady(&self) -> bool {
        self.interval == self.longest
    }

    /// Returns true if the timer is due, and then schedules its next tick.
    pub(super) fn is_due(&mut self, now: Instant, random: &Random) -> bool {
        if self.at > now {
            return false;
        }
        self.at = now + random.jittered(self.interval, JITTER);
        self.interval = self.backoff.pause();
        true
    }
}
