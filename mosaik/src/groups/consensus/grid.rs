//! Aligns the periodic ticks of all groups of a node, so that they share one timer wake-up.

use std::time::Duration;

use tokio::time::Instant;

/// The origin that ticks are aligned to: the node's start time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TickGrid(Instant);

impl TickGrid {
    pub(crate) fn new() -> Self {
        Self(Instant::now())
    }

    /// Returns the first instant after `now` that is a whole number of steps from the origin. It is
    /// at most one step later.
    pub(crate) fn after(&self, now: Instant, step: Duration) -> Instant {
        let step = step.max(Duration::from_millis(1)).as_nanos();
        let passed = now.saturating_duration_since(self.0).as_nanos();
        let left = step - passed % step;
        now + Duration::from_nanos(u64::try_from(left).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ticks_align_to_the_same_instants() {
        let step = Duration::from_millis(200);
        let grid = TickGrid::new();
        let begun = Instant::now();
        for (passed, next) in [(0, 200), (1, 200), (199, 200), (200, 400), (250, 400)] {
            let at = |ms| begun + Duration::from_millis(ms);
            assert_eq!(grid.after(at(passed), step), at(next), "{passed} ms");
        }
    }
}
