//! Slows down the source of commands that keep panicking, since each panic delays the whole group.

use std::time::Duration;

use tokio::time::Instant;

/// The number of panics without a pause. It counts anew after `CALM` without a panic.
const FREE_PANICS: u32 = 3;
const CALM: Duration = Duration::from_secs(60);
/// A pause is this many times as long as the command took, so panics get a tenth of the group's time.
const FACTOR: u32 = 9;
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct PanicThrottle {
    panics: u32,
    /// The time that recent commands took. Only some of them wait for the clone that follows a panic.
    cost: Duration,
    paused_until: Option<Instant>,
}

impl PanicThrottle {
    /// Returns the pause after a command that took this long. Pauses that overlap add up.
    pub(crate) fn on_panic(&mut self, took: Duration, now: Instant) -> Duration {
        if self.paused_until.is_some_and(|until| until + CALM <= now) {
            *self = Self::default();
        }

        self.panics = self.panics.saturating_add(1);
        self.cost = took.max(self.cost * 3 / 4);

        let pause = match self.panics {
            ..=FREE_PANICS => Duration::ZERO,
            _ => (self.remaining(now) + MIN_PAUSE.max(self.cost * FACTOR)).min(MAX_PAUSE),
        };
        self.paused_until = Some(now + pause);
        pause
    }

    pub(crate) fn remaining(&self, now: Instant) -> Duration {
        self.paused_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_add_up_to_a_limit_and_end_after_a_calm_minute() {
        let mut throttle = PanicThrottle::default();
        let now = Instant::now();
        let took = Duration::from_millis(400);
        let pauses = [(); 7].map(|()| throttle.on_panic(took, now).as_millis());
        assert_eq!(pauses, [0, 0, 0, 3600, 7200, 10_000, 10_000]);
        assert_eq!(throttle.on_panic(took, now + MAX_PAUSE + CALM), Duration::ZERO);
    }
}
