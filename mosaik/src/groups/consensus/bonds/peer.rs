//! The state that all bonds with one peer share.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::clock::ClockReading;
use crate::{groups::consensus::pacing::Pacer, util::sync::Mutex};

#[derive(Default)]
pub(super) struct SharedPeerState {
    pub(super) pre_votes: Arc<Pacer>,
    pub(super) handshakes: Pacer,
    pub(super) clock: Mutex<Option<ClockReading>>,
}

impl SharedPeerState {
    /// Records the clock and the round trip of a message that the peer has sent since `requested`.
    pub(super) fn record_response(&self, clock_ms: Option<u64>, requested: Instant) {
        self.pre_votes.record_round_trip(requested.elapsed());
        let reading = |ms| ClockReading::new(Duration::from_millis(ms), requested, Instant::now());
        match (&mut *self.clock.lock(), clock_ms.map(reading)) {
            (Some(known), Some(reading)) => known.update(reading),
            (known, reading) => *known = reading,
        }
    }
}
