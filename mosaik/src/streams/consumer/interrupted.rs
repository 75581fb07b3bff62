//! A consumer's positions at the producers that it has lost in the middle of their streams.
//!
//! A subscription ends when discovery forgets its producer. If that returns, the position lets the next
//! subscription resume, or report the gap.

use std::collections::VecDeque;

use crate::{id::PeerId, streams::protocol::StreamOffset, util::sync::Mutex};

/// The most positions that are kept. Beyond it the oldest is dropped, and its producer counts as new.
const MAX_POSITIONS: usize = 1024;

/// The positions, oldest first.
#[derive(Debug, Default)]
pub(super) struct InterruptedPositions(Mutex<VecDeque<(PeerId, StreamOffset)>>);

impl InterruptedPositions {
    pub(super) fn insert(&self, producer: PeerId, offset: StreamOffset) {
        let mut positions = self.0.lock();
        if positions.len() >= MAX_POSITIONS {
            positions.pop_front();
        }
        positions.push_back((producer, offset));
    }

    /// Takes the position at a producer. That of a consumer which `follows_one` applies at any producer.
    pub(super) fn take(&self, producer: PeerId, follows_one: bool) -> Option<StreamOffset> {
        let mut positions = self.0.lock();
        let at = positions.iter().position(|(known, _)| follows_one || *known == producer)?;
        positions.remove(at).map(|(_, offset)| offset)
    }
}
