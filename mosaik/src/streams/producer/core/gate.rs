//! Makes senders wait for capacity, and flushes for writes.

use std::{
    sync::atomic::Ordering,
    task::{Context, Poll},
};

use super::{FramePushError, ProducerPhase, ProducerState};

impl ProducerState {
    /// Returns a waiter's key, assigning one on first use. The waiter must
    /// [forget](ProducerState::forget) it on drop.
    fn key(&self, key: &mut Option<u64>) -> u64 {
        *key.get_or_insert_with(|| self.next_key.fetch_add(1, Ordering::Relaxed))
    }

    /// Removes the wakers registered under `key`.
    pub(in crate::streams::producer) fn forget(&self, key: Option<u64>) {
        if let Some(key) = key {
            let mut state = self.state.lock();
            state.waiting.forget(key);
            state.draining.forget(key);
        }
    }

    /// Ready when the producer is online and no window is full; an error when it is closed. Assigns
    /// `key` on the first wait.
    #[inline]
    pub(in crate::streams::producer) fn poll_ready(
        &self,
        key: &mut Option<u64>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), FramePushError>> {
        if self.ready.load(Ordering::Acquire) {
            return Poll::Ready(Ok(()));
        }
        // The window may be full of unflushed frames.
        self.flush();
        let mut state = self.state.lock();
        if state.phase == ProducerPhase::Closed {
            return Poll::Ready(Err(FramePushError::Closed));
        }
        if state.is_ready() {
            return Poll::Ready(Ok(()));
        }
        if state.phase == ProducerPhase::Online && state.sending.ring.has_capacity() {
            // No subscriber blocks the producer. Yield once, so that the tasks of lagging ones can
            // run before they must skip or are cut.
            state.gate_open = true;
            self.ready.store(true, Ordering::Release);
            cx.waker().wake_by_ref();
            // Every path that opens the gate must wake the waiting senders.
            let senders = state.waiting.take();
            drop(state);
            senders.wake();
            return Poll::Pending;
        }
        state.waiting.register(self.key(key), cx.waker());
        Poll::Pending
    }

    /// Ready when the frames sent before the first poll, except those held back for batching, are
    /// handed to the transport for every subscriber that the producer waits for. `up_to` stores
    /// that target between polls.
    pub(in crate::streams::producer) fn poll_written(
        &self,
        up_to: &mut Option<u64>,
        key: &mut Option<u64>,
        cx: &mut Context<'_>,
    ) -> Poll<bool> {
        self.flush();
        let mut state = self.state.lock();
        let frames = *up_to.get_or_insert(state.sending.ring.head().frames);
        let written = state.sending.is_written(frames);
        if written || state.phase == ProducerPhase::Closed {
            *up_to = None;
            return Poll::Ready(written);
        }
        state.draining.register(self.key(key), cx.waker());
        Poll::Pending
    }
}
