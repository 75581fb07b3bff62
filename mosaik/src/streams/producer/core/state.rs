//! The data behind a producer's lock: its frames, its subscribers and the tasks that wait for them.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    eligibility::{Waiters, WakerBatch},
    streams::producer::{dispatcher::FrameDispatcher, outlet::SubscriberOutlets, tap::TapBuffers},
};

/// The time for which a woken flush still counts as waiting, since it may register again.
const WOKEN_FLUSH_GRACE: Duration = Duration::from_secs(1);

/// The subscribers that must have capacity for a push to succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::streams::producer) enum CapacityCheck {
    /// None: the caller has checked readiness already.
    Nobody,
    /// Those that the producer waits for; the others skip, or are cut.
    Awaited,
    /// All subscribers.
    Everybody,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProducerPhase {
    Offline,
    Online,
    Closed,
}

#[derive(Debug)]
pub(super) struct SendState {
    pub(super) sending: FrameDispatcher,
    pub(super) phase: ProducerPhase,
    /// Shut when the slowest window is full, open again when it is half free.
    pub(super) gate_open: bool,
    pub(super) unflushed_bytes: usize,
    pub(super) outlets: SubscriberOutlets,
    pub(super) taps: TapBuffers,
    /// Senders that wait for capacity, or for the producer to go online.
    pub(super) waiting: Waiters,
    /// Flushes that wait for frames to be written.
    pub(super) draining: Waiters,
    flushes_woken_at: Option<Instant>,
    next_key: u64,
}

impl SendState {
    pub(super) fn new(sending: FrameDispatcher) -> Self {
        Self {
            sending,
            phase: ProducerPhase::Offline,
            gate_open: true,
            unflushed_bytes: 0,
            outlets: SubscriberOutlets::default(),
            taps: TapBuffers::default(),
            waiting: Waiters::default(),
            draining: Waiters::default(),
            flushes_woken_at: None,
            next_key: 0,
        }
    }

    /// Returns a waiter's key, assigning one on first use. The waiter must forget it on drop.
    pub(super) fn key(&mut self, key: &mut Option<u64>) -> u64 {
        *key.get_or_insert_with(|| {
            self.next_key += 1;
            self.next_key - 1
        })
    }

    pub(super) fn is_ready(&self) -> bool {
        self.phase == ProducerPhase::Online && self.gate_open
    }

    pub(super) fn has_capacity(&self, check: CapacityCheck) -> bool {
        match check {
            CapacityCheck::Nobody => true,
            CapacityCheck::Awaited => self.sending.ring.has_capacity(),
            CapacityCheck::Everybody => {
                self.sending.ring.has_capacity() && !self.sending.ring.is_overrun()
            }
        }
    }

    /// Applies the lag policy to full subscribers that are not waited for: they skip, or are cut.
    /// Returns the number of skipped frames.
    #[cold]
    pub(super) fn overrun(&mut self) -> u64 {
        let overrun = self.sending.ring.overrun();
        for cursor in overrun.cut {
            self.outlets.cut(cursor);
        }
        overrun.skipped
    }

    /// Takes the waiting flushes, to be woken.
    pub(super) fn take_flushes(&mut self) -> WakerBatch {
        if !self.draining.is_empty() {
            self.flushes_woken_at = Some(Instant::now());
        }
        self.draining.take()
    }

    pub(super) fn is_flushing(&self) -> bool {
        !self.draining.is_empty()
            || self.flushes_woken_at.is_some_and(|at| at.elapsed() < WOKEN_FLUSH_GRACE)
    }

    /// Returns true if a send or a flush may be waiting for a subscriber.
    pub(super) fn is_blocked(&self) -> bool {
        self.sending.ring.was_full() || self.is_flushing()
    }
}
