//! Decides when a checkpoint is due. Nothing here does I/O.

use std::time::Duration;

use tokio::time::Instant;

use crate::groups::types::index::Index;

/// The shortest time between two checkpoints that are due whatever they cost.
const EVERY: Duration = Duration::from_secs(10);
/// The shortest time between two checkpoints that follow any write. It leaves 2 s of the promised 10
/// for the comparison.
const AFTER_WRITES: Duration = Duration::from_secs(8);
/// Those are also this many times as far apart as one takes.
const COST_FACTOR: u32 = 1000;

#[derive(Debug, Default)]
pub(crate) struct CheckpointSchedule {
    /// The time and the command index of the last checkpoint logged or reached here.
    last: Option<(Instant, Index)>,
    /// The last command that was undecodable or panicked here, and that the leader was notified of.
    refused: Index,
    /// True if a command was undecodable or panicked at a member, and no checkpoint has followed.
    is_requested: bool,

    /// True if a checkpoint is due after any command, since `apply` may exceed the agreed format, or
    /// a reader of another build shows its own state.
    pub(super) is_eager: bool,
    /// The times that the last two checkpoints took, the latest first.
    costs: [Duration; 2],
}

/// The state of a member that decides whether a checkpoint is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct CheckpointView {
    pub(super) leads: bool,
    /// The last command that was undecodable or panicked here.
    pub(super) refused: Index,
    pub(super) applied: Index,
    /// The number of commands between two regular checkpoints.
    pub(super) interval: u64,
}

impl CheckpointSchedule {
    /// Requests an early checkpoint: a member could not apply a command, or the last was not decided.
    pub(crate) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Replaces the cost that was recorded last.
    pub(super) fn correct_cost(&mut self, cost: Duration) {
        self.costs[0] = cost;
    }

    pub(super) fn record_cost(&mut self, cost: Duration) {
        self.costs = [cost, self.costs[0]];
    }

    /// Returns the time at which a leader's writes since the last checkpoint are due for one.
    pub(super) fn due(&self, view: CheckpointView) -> Option<Instant> {
        let (at, _) = self.last.filter(|(_, index)| view.leads && *index < view.applied)?;
        // One slow checkpoint may only have waited for a busy core.
        Some(at + AFTER_WRITES.max(self.costs[0].min(self.costs[1]) * COST_FACTOR))
    }

    /// Returns true if a leader has a checkpoint to log, or another member one to request.
    pub(super) fn is_pending(&self, view: CheckpointView) -> bool {
        match self.last {
            _ if !view.leads => view.refused > self.refused,
            None => !view.applied.is_zero(),
            Some((_, before)) if self.is_eager && view.applied > before => true,
            Some((_, before)) => self.is_requested || view.applied >= before + view.interval,
        }
    }

    /// Returns true if this member is to log a checkpoint. Another member than the leader passes a
    /// command that it could not apply to `notify_leader`, until that returns true.
    pub(super) fn poll(
        &mut self,
        view: CheckpointView,
        now: Instant,
        notify_leader: impl FnOnce(Index) -> bool,
    ) -> bool {
        if view.refused > self.refused && (view.leads || notify_leader(view.refused)) {
            self.refused = view.refused;
            self.request();
        }

        let is_due = view.leads
            && self.is_pending(view)
            && self.last.is_none_or(|(at, _)| at + EVERY <= now)
            || self.due(view).is_some_and(|at| at <= now);
        if is_due {
            self.last = Some((now, view.applied));
            self.is_requested = false;
        }
        is_due
    }

    /// Records that this member has reached a checkpoint. If it becomes leader, the next one is not
    /// due at once.
    pub(super) fn on_reached(&mut self, index: Index, now: Instant) {
        self.last = Some((now, index));
        self.is_requested &= index < self.refused;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_follows_a_write_unless_that_costs_too_much() {
        let mut schedule = CheckpointSchedule::default();
        let now = Instant::now();
        schedule.on_reached(Index(1), now);
        assert_eq!(schedule.due(view(true, 1, 0)), None);
        schedule.record_cost(Duration::from_millis(50));
        assert_eq!(schedule.due(view(true, 2, 0)), Some(now + AFTER_WRITES));
        schedule.record_cost(Duration::from_millis(60));
        let mut poll = |seconds| {
            schedule.poll(view(true, 2, 0), now + Duration::from_secs(seconds), |_| unreachable!())
        };
        assert!(!poll(49) && poll(50));
    }

    fn view(leads: bool, applied: u64, refused: u64) -> CheckpointView {
        CheckpointView { leads, applied: Index(applied), refused: Index(refused), interval: 100 }
    }

    #[test]
    fn leader_logs_after_first_command_interval_or_refusal_at_a_limited_rate() {
        let mut checkpoints = CheckpointSchedule::default();
        let now = Instant::now();
        checkpoints.costs = [EVERY; 2];
        let mut poll = |applied, refused, periods| {
            checkpoints.poll(
                view(true, applied, refused),
                now + EVERY * periods,
                |_| unreachable!(),
            )
        };
        assert!(!poll(0, 0, 0) && poll(1, 0, 0));
        assert!(!poll(101, 0, 0) && poll(101, 0, 1));
        assert!(!poll(200, 0, 2) && poll(200, 200, 2) && !poll(200, 200, 3));
    }

    #[test]
    fn follower_notifies_its_leader_of_a_refusal_until_that_succeeds() {
        let mut checkpoints = CheckpointSchedule::default();
        let now = Instant::now();
        let follower = view(false, 9, 7);
        assert!(!checkpoints.poll(follower, now, |_| false) && checkpoints.is_pending(follower));
        assert!(!checkpoints.poll(follower, now, |index| index == Index(7)));
        assert!(!checkpoints.is_pending(follower));
        // As leader it would owe a checkpoint, until one covers the refused command.
        checkpoints.on_reached(Index(6), now);
        assert!(checkpoints.is_pending(view(true, 9, 7)));
        checkpoints.on_reached(Index(7), now);
        assert!(!checkpoints.is_pending(view(true, 9, 7)));
    }
}
