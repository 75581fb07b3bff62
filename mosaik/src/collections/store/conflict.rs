//! Paces the attempts of an update or a transaction that conflicts with other writes.

use std::{pin::Pin, time::Duration};

use tokio::time::Instant;

use super::member::Store;

/// The most attempts. Beyond it, the write fails with `Conflict`.
const TRIES: u32 = 8;
/// The longest mean pause between two attempts.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

pub(crate) type ConflictPause = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// Of many writers of one value only one succeeds in each round trip. So the second attempt follows
/// at once, and later ones after a random pause that quadruples, from four round trips on average.
pub(crate) struct ConflictBackoff {
    conflicts: u32,
    started_at: Instant,
    /// The duration of the first attempt.
    latency: Duration,
}

impl ConflictBackoff {
    /// Call it when the first attempt is submitted.
    pub(crate) fn new() -> Self {
        Self { conflicts: 0, started_at: Instant::now(), latency: Duration::ZERO }
    }

    /// Counts a conflict, and returns the pause before the next attempt; `None` after the last.
    pub(crate) fn after_conflict(&mut self, store: &Store) -> Option<ConflictPause> {
        self.conflicts += 1;
        match self.conflicts {
            1 => {
                self.latency =
                    self.started_at.elapsed().clamp(Duration::from_micros(500), LONGEST_PAUSE);
                Some(Box::pin(std::future::ready(())))
            }
            TRIES.. => None,
            conflicts => {
                let mean = LONGEST_PAUSE.min(self.latency * 4_u32.pow(conflicts.min(5) - 1));
                let tasks = store.core.tasks().clone();
                let pause = store.core.random().jittered(mean, 1.0);
                Some(Box::pin(async move { tasks.pause(pause).await }))
            }
        }
    }
}
