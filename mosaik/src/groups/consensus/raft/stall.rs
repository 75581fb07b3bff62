//! Detects a state machine whose `apply` does not return, or that waits too long for a query or for memory.
//!
//! Heartbeats would go on meanwhile. A member that is stalled neither claims to lead nor stands for
//! election, so the others replace it. It keeps its log, which it could not do by restarting.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::{Instant, timeout};

use crate::groups::replica::machine::progress::count_commands;

/// The number of checks in a row that must find the same command. Counting these, instead of reading the
/// clock, leaves out the time for which the process was stopped.
const CHECKS: u32 = 4;

/// Counts the starts and the ends of calls to `apply`: it is odd during one. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct ApplyCounter(Arc<Calls>);

#[derive(Debug, Default)]
struct Calls {
    count: AtomicU64,
    /// The number of finished commands. One call applies a log entry, which may have thousands.
    commands: Arc<AtomicU64>,
    waits_for_memory: AtomicBool,
}

impl ApplyCounter {
    pub(super) fn count<T>(&self, apply: impl FnOnce() -> T) -> T {
        self.0.count.fetch_add(1, Relaxed);
        let output = count_commands(&self.0.commands, apply);
        self.0.count.fetch_add(1, Relaxed);
        output
    }

    /// Counts the part of a wait that exceeds `allowed` as one call. Cancel it only when the node ends.
    pub(super) async fn count_wait<T>(
        &self,
        allowed: Duration,
        wait: impl Future<Output = T>,
    ) -> T {
        let mut wait = pin!(wait);
        if let Ok(output) = timeout(allowed, &mut wait).await {
            return output;
        }

        self.0.count.fetch_add(1, Relaxed);
        let output = wait.await;
        self.0.count.fetch_add(1, Relaxed);
        output
    }

    /// Like [`Self::count_wait`], for a wait whose remedy is more memory.
    pub(super) async fn count_memory_wait(
        &self,
        allowed: Duration,
        wait: impl Future<Output = ()>,
    ) {
        self.0.waits_for_memory.store(true, Relaxed);
        self.count_wait(allowed, wait).await;
        self.0.waits_for_memory.store(false, Relaxed);
    }
}

#[derive(Debug)]
pub(super) struct StallDetector {
    counter: ApplyCounter,
    interval: Duration,
    /// The counts of calls and of commands at the last check.
    last_counts: (u64, u64),
    /// The number of later checks that found the same command.
    repeats: u32,
    /// `None` while the whole log is applied, so that an idle group has no timer.
    due: Option<Instant>,
}

impl StallDetector {
    pub(super) fn new(counter: ApplyCounter, limit: Duration) -> Self {
        Self { counter, interval: limit / CHECKS, last_counts: (0, 0), repeats: 0, due: None }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    pub(super) fn waits_for_memory(&self) -> bool {
        self.counter.0.waits_for_memory.load(Relaxed)
    }

    /// Returns true if one command has lasted for the limit. Schedules the next check while entries are
    /// left to apply.
    pub(super) fn check(&mut self, has_unapplied: bool, now: Instant) -> bool {
        let counts = (self.counter.0.count.load(Relaxed), self.counter.0.commands.load(Relaxed));
        let is_same_command = counts.0 % 2 == 1 && counts == self.last_counts;
        self.last_counts = counts;
        self.repeats = if is_same_command { self.repeats.saturating_add(1) } else { 0 };

        self.due = has_unapplied.then_some(now + self.interval);
        self.repeats >= CHECKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_long_call_is_a_stall_and_many_short_ones_are_not() {
        let (counter, now) = (ApplyCounter::default(), Instant::now());
        let mut detector = StallDetector::new(counter.clone(), Duration::from_secs(4));
        assert!((0..10).all(|_| !counter.count(|| detector.check(true, now))));
        let stalled = counter.count(|| [(); 6].map(|()| detector.check(true, now)));
        assert_eq!(stalled, [false, false, false, false, true, true]);
        assert_eq!(detector.due(), Some(now + Duration::from_secs(1)));
        assert_eq!((detector.check(false, now), detector.due()), (false, None));
    }
}
