//! A reading of a peer's clock.

use std::time::Duration;

use tokio::time::Instant;

/// Two clocks that differ by less count as equal.
const TOLERANCE: Duration = Duration::from_millis(100);
/// The time for which a clock must have run evenly before the group's time jumps to it.
const STEADY_AFTER: Duration = Duration::from_secs(5);
/// The age from which a reading justifies no jump.
const STALE_AFTER: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockReading {
    /// The time since 1970 at some moment between `requested` and `received`.
    time: Duration,
    requested: Instant,
    received: Instant,
    /// The first reading after the clock's last jump.
    even_since: Instant,
}

impl ClockReading {
    pub(crate) fn new(time: Duration, requested: Instant, received: Instant) -> Self {
        Self { time, requested, received, even_since: received }
    }

    /// Takes a further reading of the same clock, unless it was overtaken.
    pub(crate) fn update(&mut self, mut next: Self) {
        let expected = self.nearest(next.time, next.received);
        if next.nearest(expected, next.received) == expected {
            next.even_since = self.even_since;
        }
        if next.requested >= self.requested {
            *self = next;
        }
    }

    /// Returns the time nearest to `time` that the clock can show at `now`. So a slow response makes no
    /// clock seem wrong.
    pub(crate) fn nearest(&self, time: Duration, now: Instant) -> Duration {
        let earliest = (self.time + (now - self.received)).saturating_sub(TOLERANCE);
        time.clamp(earliest, self.time + (now - self.requested) + TOLERANCE)
    }

    /// Returns the milliseconds since 1970 that the clock shows at least at `now`.
    pub(super) fn earliest_ms(&self, now: Instant) -> u64 {
        u64::try_from((self.time + (now - self.received)).as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn is_steady(&self, now: Instant) -> bool {
        self.received - self.even_since >= STEADY_AFTER && now - self.received < STALE_AFTER
    }
}
