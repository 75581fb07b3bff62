//! Schedules the worker's periodic work.

use std::time::Duration;

use tokio::time::Instant;

use crate::groups::consensus::grid::TickGrid;

/// The tick interval of a group that is not quiet. At each tick the leader checks the membership,
/// and each member updates its status.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// The tick interval while a leader has not opened its group yet, while a new member catches up,
/// and while a member leaves.
pub(super) const OPENING: Duration = Duration::from_millis(20);
/// The tick interval of a follower, which Raft notifies of all important changes.
pub(super) const FOLLOWING: Duration = Duration::from_secs(1);
/// The tick interval without a Raft node, at a lone leader, and while only client sessions are left
/// to expire.
pub(super) const REST: Duration = Duration::from_secs(10);
/// The interval at which a quiet group validates its tickets again, since no event announces a
/// revocation. All groups of a node share the wake-up.
pub(super) const REVOCATION: Duration = Duration::from_secs(30);

/// The time of the worker's next tick.
pub(super) struct TickSchedule {
    grid: TickGrid,
    /// `None` while the group is quiet: only an event wakes the worker.
    next: Option<Instant>,
}

impl TickSchedule {
    /// Creates a schedule whose first tick is due at once.
    pub(super) fn new(grid: TickGrid) -> Self {
        Self { grid, next: Some(Instant::now()) }
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Returns true if no tick is due within the usual interval.
    pub(super) fn is_resting(&self) -> bool {
        self.next.is_none_or(|at| at > Instant::now() + TICK)
    }

    /// Returns true if a tick is due, and removes it from the schedule.
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        self.next.take_if(|at| *at <= now).is_some()
    }

    pub(super) fn soon(&mut self) {
        self.within(TICK / 10);
    }

    pub(super) fn within(&mut self, span: Duration) {
        self.no_later_than(Instant::now() + span);
    }

    /// Schedules a regular tick, at an instant that the node's other groups share.
    pub(super) fn regular(&mut self, now: Instant, interval: Duration) {
        self.no_later_than(self.grid.after(now, interval));
    }

    fn no_later_than(&mut self, at: Instant) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn earliest_requested_tick_wins() {
        let mut ticks = TickSchedule::new(TickGrid::new());
        let now = Instant::now();
        assert!(ticks.take_due(now) && !ticks.take_due(now + REST));
        ticks.regular(now, REST);
        assert!(ticks.is_resting());
        ticks.within(TICK);
        ticks.regular(now, FOLLOWING);
        assert_eq!((ticks.next(), ticks.is_resting()), (Some(now + TICK), false));
    }
}
