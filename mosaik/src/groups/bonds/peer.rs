//! The state that all bonds with one peer share.

use std::time::Duration;

use tokio::time::Instant;

use crate::{groups::time::ClockReading, util::sync::Mutex};

pub(super) struct SharedPeerState {
    pub(super) clock: Mutex<Option<ClockReading>>,
}

impl SharedPeerState {
    pub(super) fn new() -> Self {
        Self { clock: Mutex::default() }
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
