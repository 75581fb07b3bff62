//! The state that all bonds with one peer share.

use std::{sync::Arc, time::Duration};

use tokio::{sync::Semaphore, time::Instant};

use crate::{groups::time::ClockReading, util::sync::Mutex};

/// The most pre-vote requests that await one peer's response; further ones wait. Each begins an election,
/// and too many of those at once delay the heartbeats of the leaders that they elect.
const MAX_PRE_VOTES: usize = 16;

pub(super) struct SharedPeerState {
    pub(super) pre_votes: Arc<Semaphore>,
    pub(super) clock: Mutex<Option<ClockReading>>,
}

impl SharedPeerState {
    pub(super) fn new() -> Self {
        Self { pre_votes: Arc::new(Semaphore::new(MAX_PRE_VOTES)), clock: Mutex::default() }
    }

    /// Records the clock in a message that the peer has sent since `requested`.
    pub(super) fn record_clock(&self, clock_ms: Option<u64>, requested: Instant) {
        let reading = |ms| ClockReading::new(Duration::from_millis(ms), requested, Instant::now());
        match (&mut *self.clock.lock(), clock_ms.map(reading)) {
            (Some(known), Some(reading)) => known.update(reading),
            (known, reading) => *known = reading,
        }
    }
}
