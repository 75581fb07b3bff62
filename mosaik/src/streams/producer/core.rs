//! The state shared by a producer's handles, worker and subscriber tasks.

mod state;
mod subscribers;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use bytes::{Bytes, BytesMut};
use futures::channel::mpsc::UnboundedSender;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub(super) use self::state::CapacityCheck;
use self::state::{ProducerPhase, SendState};
use super::{
    config::ProducerConfig,
    dispatcher::FrameDispatcher,
    losses::{LossCause, LossLedger},
    permit::SubscriberRequest,
    ring::{CursorId, FrameBatchSize},
    tap::TapBuffers,
    undelivered::UndeliveredSink,
};
use crate::{
    eligibility::{Roster, WakerBatch, When},
    id::PeerId,
    schema::{Fingerprint, Schema},
    streams::{
        frames::MAX_PREFIX,
        leaving::StreamsDeparture,
        meter::ProducerMeter,
        status::{Channel, Channels},
    },
    util::sync::Mutex,
};

/// A frame of this length or more is kept as it is instead of being copied behind others.
const OWN_SEGMENT_BYTES: usize = 4096;
/// Items gathered by `feed` are sent without a flush once they reach this many bytes.
const FLUSH_BYTES: usize = 32 * 1024;

/// The number of distinct mismatching consumer types that are logged; further ones are not.
const MAX_STRANGE: usize = 16;

/// The reason why a frame was not added to the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FramePushError {
    Closed,
    Offline,
    Full,
}

/// The action after a frame is added to the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PushMode {
    /// Buffers the frame until [`FLUSH_BYTES`] are gathered, or until the next flush.
    Gather,
    /// Starts sending the frame.
    Flush,
}

#[derive(Debug)]
pub(in crate::streams) struct ProducerState {
    pub(super) config: ProducerConfig,
    /// Distinguishes this producer from an earlier one of the same stream on the same node.
    pub(super) epoch: u64,
    /// The type's wire schema; `None` for an opaque encoding.
    pub(super) schema: Option<Arc<Schema>>,
    pub(super) roster: Roster,
    pub(super) when: When,
    pub(super) channels: Channels,
    pub(in crate::streams) meter: Arc<ProducerMeter>,
    pub(super) losses: LossLedger,
    /// Requests to the worker. Each subscriber's task queues at most a few.
    pub(super) requests: UnboundedSender<SubscriberRequest>,
    /// The last handle is gone: no more items come.
    pub(super) closing: CancellationToken,
    /// The departure of the node, which closes the producer as well.
    pub(super) leaving: StreamsDeparture,
    /// True while the producer is online and no window is full; the fast path of `poll_ready`.
    ready: AtomicBool,
    /// Notified when a send or a flush begins to wait for a subscriber.
    blocked: Notify,
    /// The sink for items that no consumer received.
    undelivered: Option<UndeliveredSink>,
    /// The mismatching consumer types that were already logged.
    mismatched: Mutex<BTreeSet<Fingerprint>>,
    state: Mutex<SendState>,
}

impl ProducerState {
    pub(super) fn new(
        config: ProducerConfig,
        epoch: u64,
        schema: Option<Arc<Schema>>,
        requests: UnboundedSender<SubscriberRequest>,
        undelivered: Option<UndeliveredSink>,
    ) -> Self {
        let roster = Roster::new(config.name.clone());
        let when = When::new(roster.clone(), &*config.online_when);
        let meter = Arc::new(ProducerMeter::new(config.stream_id, config.intent.clone()));
        let sending = FrameDispatcher::new(config.ring(undelivered.is_some()));

        Self {
            losses: LossLedger::new(&config, meter.clone()),
            config,
            epoch,
            schema,
            roster,
            when,
            channels: Channels::default(),
            meter,
            requests,
            closing: CancellationToken::new(),
            leaving: StreamsDeparture::default(),
            ready: AtomicBool::new(false),
            blocked: Notify::new(),
            undelivered,
            mismatched: Mutex::default(),
            state: Mutex::new(SendState::new(sending)),
        }
    }

    /// Ties the producer to the node's departure.
    pub(super) fn with_leaving(mut self, leaving: &StreamsDeparture) -> Self {
        self.closing = leaving.closing();
        self.leaving = leaving.clone();
        self
    }

    /// Returns true if a schema mismatch was logged.
    pub(super) fn has_mismatch(&self) -> bool {
        !self.mismatched.lock().is_empty()
    }

    /// Logs a schema mismatch, once for each type. Only the consumer knows which field differs.
    pub(super) fn log_mismatch(&self, consumer: &PeerId, theirs: Fingerprint) {
        let mut mismatched = self.mismatched.lock();
        if mismatched.len() < MAX_STRANGE && mismatched.insert(theirs) {
            let stream = &self.config.name;
            let consumer = consumer.fmt_short();
            tracing::warn!(
                "\"{stream}\" is not sent to {consumer}: its version of the type is another one, and its \
                 log names what differs; run the same version at both ends"
            );
        }
    }

    /// Appends a frame whose body follows [`MAX_PREFIX`] free bytes in `frame`. A long frame is
    /// moved out of `frame`; a short one is copied.
    pub(super) fn push(
        &self,
        frame: &mut BytesMut,
        check: CapacityCheck,
        then: PushMode,
    ) -> Result<(), FramePushError> {
        let mut state = self.state.lock();
        match state.phase {
            ProducerPhase::Closed => return Err(FramePushError::Closed),
            ProducerPhase::Offline => return Err(FramePushError::Offline),
            ProducerPhase::Online if !state.has_capacity(check) => {
                self.shut_if_full(&mut state);
                return Err(FramePushError::Full);
            }
            ProducerPhase::Online => {}
        }

        if state.sending.ring.is_overrun() {
            self.losses.count(LossCause::TooSlow, state.overrun(), None);
            self.meter.dropped(state.sending.ring.dropped());
        }
        if !state.sending.ring.keeps() {
            self.losses.count(LossCause::NoConsumer, 1, None);
        }

        state.unflushed_bytes += frame.len();
        state.taps.offer(&frame[MAX_PREFIX..]);
        if frame.len() < OWN_SEGMENT_BYTES {
            state.sending.ring.push(&frame[MAX_PREFIX..]);
        } else {
            state.sending.ring.push_own(std::mem::take(frame), MAX_PREFIX);
        }

        self.shut_if_full(&mut state);
        if state.sending.ring.is_overrun() {
            state.gate_open = false;
            self.ready.store(false, Ordering::Release);
        }

        let enough = state.unflushed_bytes >= FLUSH_BYTES;
        if enough || then == PushMode::Flush {
            state.unflushed_bytes = 0;
            if state.outlets.any_idle() {
                let outlets = state.outlets.clone();
                self.release(state);
                outlets.offer(self, enough);
                return Ok(());
            }
        }
        self.release(state);
        Ok(())
    }

    /// Appends the parked frame of a dropped handle. On failure it goes to the undelivered sink.
    pub(super) fn push_last(&self, mut frame: BytesMut) {
        let cause = match self.push(&mut frame, CapacityCheck::Nobody, PushMode::Flush) {
            Ok(()) => return,
            Err(FramePushError::Offline) => LossCause::NoConsumer,
            Err(_) => LossCause::ProducerEnded,
        };
        self.losses.count(cause, 1, None);
        if let Some(undelivered) = &self.undelivered {
            undelivered.give(vec![frame.freeze().slice(MAX_PREFIX..)]);
        }
    }

    /// Shuts the gate if a window is full; otherwise senders would spin. This can happen without a
    /// push, when subscribers join or leave.
    #[inline]
    fn shut_if_full(&self, state: &mut SendState) {
        if state.gate_open && !state.sending.ring.has_capacity() {
            state.gate_open = false;
            self.ready.store(false, Ordering::Release);
            self.blocked.notify_waiters();
        }
    }

    /// Unlocks the state, then hands undelivered items to their sink.
    #[inline]
    fn release(&self, mut state: MutexGuard<'_, SendState>) {
        if let Some(undelivered) = &self.undelivered {
            let bodies = state.sending.take_undelivered();
            drop(state);
            undelivered.give(bodies);
        }
    }

    /// Starts sending everything in the ring.
    pub(super) fn flush(&self) {
        self.flush_locked(self.state.lock());
    }

    /// Like [`Self::flush`]. Returns true if no subscriber lacks more than may be held back for batching.
    pub(super) fn flush_is_nearly_written(&self) -> bool {
        let state = self.state.lock();
        let is_nearly_written = state.is_ready() && state.sending.is_nearly_written();
        self.flush_locked(state);
        is_nearly_written
    }

    fn flush_locked(&self, mut state: MutexGuard<'_, SendState>) {
        let enough = state.unflushed_bytes >= FLUSH_BYTES || !state.gate_open;
        if std::mem::take(&mut state.unflushed_bytes) > 0 && state.outlets.any_idle() {
            let outlets = state.outlets.clone();
            drop(state);
            outlets.offer(self, enough);
        }
    }

    /// Marks the subscriber's previous batch as written and takes the next. `last`: nothing
    /// follows.
    pub(super) fn next_batch(
        &self,
        cursor: CursorId,
        last: bool,
        batch: &mut Vec<Bytes>,
    ) -> FrameBatchSize {
        let mut state = self.state.lock();
        if last && self.leaving.has_begun() {
            state.sending.widen_group(cursor);
        }

        let (taken, others) = state.sending.next_batch(cursor, last, batch);
        self.meter.sent.count(taken.frames, taken.payload_bytes);

        let others = others.then(|| state.outlets.clone());
        self.after_progress(state);
        if let Some(others) = others {
            others.wake();
        }
        taken
    }

    /// Returns true if the subscriber has frames to take that are not held back for batching.
    pub(super) fn has_more(&self, cursor: CursorId) -> bool {
        self.state.lock().sending.has_more(cursor)
    }

    /// Returns true if the closed producer has nothing more for the subscriber.
    pub(super) fn is_drained(&self, cursor: CursorId) -> bool {
        // Members of a group cannot take over from each other once the node has stopped.
        let takes_over = !self.leaving.has_begun();
        self.state.lock().sending.is_drained(cursor, takes_over)
    }

    /// Returns true if the subscriber has yet to acknowledge some frames; in a group, some of its
    /// share.
    pub(super) fn owes(&self, cursor: CursorId) -> bool {
        self.state.lock().sending.owes(cursor)
    }

    /// Returns each subscriber's channel, and the number of frames that it has yet to acknowledge.
    pub(super) fn lags(&self) -> Vec<(Arc<Channel>, u64)> {
        let SendState { sending, outlets, .. } = &mut *self.state.lock();
        outlets
            .iter()
            .map(|outlet| (outlet.channel().clone(), sending.lag(outlet.cursor())))
            .collect()
    }

    pub(super) fn with_taps<R>(&self, change: impl FnOnce(&mut TapBuffers) -> R) -> R {
        change(&mut self.state.lock().taps)
    }

    /// The number of frames sent so far.
    pub(super) fn sent(&self) -> u64 {
        self.state.lock().sending.ring.head().frames
    }

    /// Lets waiting senders go on, if a window has become half free meanwhile.
    fn after_progress(&self, mut state: MutexGuard<'_, SendState>) {
        let mut senders = WakerBatch::default();
        if !state.gate_open && state.sending.ring.is_half_free() {
            state.gate_open = true;
            self.ready.store(state.is_ready(), Ordering::Release);
            senders = state.waiting.take();
        } else {
            self.shut_if_full(&mut state);
        }

        let flushes = state.take_flushes();
        self.release(state);
        senders.wake();
        flushes.wake();
    }

    pub(super) fn set_online(&self, online: bool) {
        self.enter(if online { ProducerPhase::Online } else { ProducerPhase::Offline });
    }

    /// Ends the stream after the items already sent. Called when the last handle is dropped.
    pub(super) fn end(&self) {
        self.closing.cancel();
    }

    /// Refuses all further items.
    pub(super) fn close(&self) {
        self.enter(ProducerPhase::Closed);
    }

    /// Releases all frames, once the last subscriber has left for good.
    pub(super) fn clear(&self) {
        let mut state = self.state.lock();
        self.losses.count(LossCause::ProducerEnded, state.sending.close(), None);
        self.release(state);
        self.losses.log(true);
    }

    fn enter(&self, phase: ProducerPhase) {
        let mut state = self.state.lock();
        if state.phase == ProducerPhase::Closed || state.phase == phase {
            return;
        }

        state.phase = phase;
        self.ready.store(state.is_ready(), Ordering::Release);
        let senders = if phase == ProducerPhase::Offline {
            WakerBatch::default()
        } else {
            state.waiting.take()
        };
        let flushes = if phase == ProducerPhase::Closed {
            state.draining.take()
        } else {
            WakerBatch::default()
        };

        drop(state);
        senders.wake();
        flushes.wake();
    }

    /// Removes the wakers registered under `key`.
    pub(super) fn forget(&self, key: Option<u64>) {
        if let Some(key) = key {
            let mut state = self.state.lock();
            state.waiting.forget(key);
            state.draining.forget(key);
        }
    }

    /// Ready when the producer is online and no window is full; an error when it is closed. Assigns
    /// `key` on the first wait.
    #[inline]
    pub(super) fn poll_ready(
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

        let key = state.key(key);
        state.waiting.register(key, cx.waker());
        Poll::Pending
    }

    /// Ready when the frames sent before the first poll, except those held back for batching, are
    /// handed to the transport for every subscriber that the producer waits for. `up_to` stores
    /// that target between polls.
    pub(super) fn poll_written(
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

        let key = state.key(key);
        state.draining.register(key, cx.waker());
        self.blocked.notify_waiters();
        Poll::Pending
    }
}
