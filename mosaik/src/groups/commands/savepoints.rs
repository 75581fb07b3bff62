//! Decides when and on which thread a state machine is cloned for a savepoint.

use std::time::Duration;

/// A savepoint is stale once the commands after it have taken this long, and `CLONES` times as long as a clone.
const MIN_APPLY_TIME: Duration = Duration::from_millis(10);
const CLONES: u32 = 4;
/// A clone that may take longer gets a thread of its own.
const QUICK_CLONE: Duration = Duration::from_millis(1);
/// A savepoint holds the entries after it in memory. If a clone is quick, it is stale at this many bytes of them.
const MAX_APPLIED_BYTES: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct SavepointSchedule {
    /// The time spent in `apply` since the last savepoint.
    apply_time: Duration,
    applied_bytes: usize,
    /// The times of the last two clones, the latest first.
    clone_times: [Duration; 2],
}

impl SavepointSchedule {
    pub(super) fn on_applied(&mut self, time: Duration, bytes: usize) {
        self.apply_time += time;
        self.applied_bytes = self.applied_bytes.saturating_add(bytes);
    }

    pub(super) fn on_saved(&mut self, time: Duration) {
        *self = Self { clone_times: [time, self.clone_times[0]], ..Self::default() };
    }

    /// One slow clone may only have waited for a busy core.
    pub(crate) fn clone_time(&self) -> Duration {
        self.clone_times[0].min(self.clone_times[1])
    }

    pub(super) fn is_stale(&self) -> bool {
        self.apply_time >= MIN_APPLY_TIME.max(self.clone_time() * CLONES)
            || self.applied_bytes >= MAX_APPLIED_BYTES && self.is_cheap()
    }

    pub(super) fn is_cheap(&self) -> bool {
        self.clone_time() < QUICK_CLONE
    }

    /// A long command may have made the state much larger.
    pub(super) fn is_quick(&self) -> bool {
        self.clone_times[0] < QUICK_CLONE && self.apply_time < MIN_APPLY_TIME * 2
    }
}
