//! The writing end of one subscription: shared by the task that owns it and by senders that find
//! it idle.
//!
//! A sender tries to lock the writer, and never waits for it. If nothing older is unsent it writes
//! inline, so a lone item needs no task switch. Data that do not fit stay in the writer for the
//! task to finish, so a cancelled send loses nothing and order is kept.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::poll_fn, task::AtomicWaker};
use tokio::time::Instant;

use super::{core::ProducerState, ring::CursorId};
use crate::{
    streams::status::Channel,
    transport::{CloseReason, SendStream, StreamError},
    util::sync::Mutex,
};

/// The number of batches written before yielding to other tasks.
const BATCHES: usize = 8;
/// A sender writes lone items itself only this long after the last time; those that come faster
/// are gathered by the task meanwhile.
const INLINE_SPACING: Duration = Duration::from_micros(10);
/// With more subscribers than this a sender leaves the writing to their tasks.
const INLINE_OUTLETS: usize = 4;

#[derive(Debug)]
pub(super) struct SubscriberOutlet {
    cursor: CursorId,
    channel: Arc<Channel>,
    half: Mutex<OutletWriter>,
    turn: AtomicWriterTurn,
    task: AtomicWaker,
    consumer: Mutex<ConsumerState>,
}

/// Says who must write the next frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriterTurn {
    /// The task or a sender writes, and checks for more frames before it stops.
    Taken,
    /// The task sleeps, and only held-back frames are unsent. Whoever takes the turn must write the next
    /// frames, or wake the task.
    Idle,
    /// The subscriber was removed from the ring for lagging. No state follows this one.
    Cut,
}

#[derive(Debug)]
struct AtomicWriterTurn(AtomicU8);

impl AtomicWriterTurn {
    fn is(&self, turn: WriterTurn) -> bool {
        self.0.load(Ordering::Acquire) == turn as u8
    }

    /// Returns false, and changes nothing, unless the turn was `from`.
    fn change(&self, from: WriterTurn, to: WriterTurn) -> bool {
        debug_assert_ne!(from, WriterTurn::Cut);
        self.0.compare_exchange(from as u8, to as u8, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    fn take(&self) -> bool {
        self.change(WriterTurn::Idle, WriterTurn::Taken)
    }
}

/// What the producer knows of the consumer. The two parts are independent: a node responds to probes
/// while its program reads nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ConsumerState {
    pub(super) node: NodeState,
    pub(super) reading: ReadingState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum NodeState {
    #[default]
    Responsive,
    /// The response to a probe is outstanding.
    Probed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReadingState {
    #[default]
    Reading,
    /// Senders wait for it, and it has read nothing for long.
    Stalled,
    /// It holds in memory what it was sent, to the end of the stream. No state follows this one.
    HoldsAll,
}

/// The reason why writing to a subscriber stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OutletError {
    TooSlow,
    Failed(StreamError),
}

#[derive(Debug)]
struct OutletWriter {
    stream: SendStream,
    batch: Vec<Bytes>,
    /// The number of chunks of `batch` already written.
    written: usize,
    last_inline: Option<Instant>,
    /// The error of a sender's write, for the task. The stream takes no further one.
    health: Result<(), StreamError>,
}

/// The result of one round of writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OutletStatus {
    /// Everything is written that is not held back.
    Drained,
    /// The transport is full, and will wake the caller.
    Blocked,
    /// More frames remain, but the task must yield.
    More,
}

impl SubscriberOutlet {
    pub(super) fn new(cursor: CursorId, channel: Arc<Channel>, stream: SendStream) -> Self {
        let half = OutletWriter {
            stream,
            batch: Vec::new(),
            written: 0,
            last_inline: None,
            health: Ok(()),
        };
        Self {
            cursor,
            channel,
            half: Mutex::new(half),
            turn: AtomicWriterTurn(AtomicU8::new(WriterTurn::Taken as u8)),
            task: AtomicWaker::new(),
            consumer: Mutex::default(),
        }
    }

    /// Writes new frames inline, or wakes the task to do so.
    fn offer(&self, core: &ProducerState, inline: bool, enough: bool) {
        // If it is not idle, the active writer checks for more frames before it stops.
        if self.turn.take() && !(inline && self.write_inline(core, enough)) {
            self.task.wake();
        }
    }

    /// Writes in the sender's task. Returns true if everything was written.
    fn write_inline(&self, core: &ProducerState, enough: bool) -> bool {
        let Some(mut half) = self.half.try_lock() else { return false };
        if !enough {
            let now = Instant::now();
            if half.last_inline.is_some_and(|last| now - last < INLINE_SPACING) {
                return false;
            }
            half.last_inline = Some(now);
        }

        // No waker is needed: if the write blocks, the task polls again with its own.
        let mut cx = Context::from_waker(Waker::noop());
        let progress = half.write(self, core, false, &mut cx);
        drop(half);
        progress == Ok(OutletStatus::Drained) && self.fall_idle(core)
    }

    /// Marks the outlet idle. Returns false if frames arrived meanwhile, which the caller must
    /// send.
    fn fall_idle(&self, core: &ProducerState) -> bool {
        // No frame is left unsent: a sender adds it before it takes the turn, and this gives the turn
        // up before it looks for one. Both use the ring's lock, so one of them sees the other.
        self.turn.change(WriterTurn::Taken, WriterTurn::Idle);
        !(core.has_more(self.cursor) && self.turn.take())
    }

    /// Writes whatever comes, for ever. Fails when the stream does.
    pub(super) async fn drive(&self, core: &ProducerState) -> Result<(), OutletError> {
        poll_fn(|cx| self.poll_drive(core, false, cx)).await
    }

    /// Writes until all is written, once no more can come. Fails when the stream does.
    pub(super) async fn drive_to_end(&self, core: &ProducerState) -> Result<(), OutletError> {
        // Wake when the node starts to leave, which relaxes `is_drained`.
        let mut leaving = pin!(core.leaving.begun().fuse());
        poll_fn(|cx| {
            let _ = leaving.as_mut().poll(cx);
            self.poll_drive(core, true, cx)
        })
        .await
    }

    fn poll_drive(
        &self,
        core: &ProducerState,
        to_the_end: bool,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), OutletError>> {
        self.task.register(cx.waker());
        loop {
            if self.turn.is(WriterTurn::Cut) {
                return Poll::Ready(Err(OutletError::TooSlow));
            }

            let progress = self.half.lock().write(self, core, to_the_end, cx);
            match progress.map_err(OutletError::Failed)? {
                OutletStatus::Blocked => return Poll::Pending,
                OutletStatus::More => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                OutletStatus::Drained if to_the_end && core.is_drained(self.cursor) => {
                    return Poll::Ready(Ok(()));
                }
                OutletStatus::Drained if self.fall_idle(core) => {
                    // Check again: progress of other group members wakes only idle outlets.
                    if to_the_end && core.is_drained(self.cursor) {
                        return Poll::Ready(Ok(()));
                    }
                    return Poll::Pending;
                }
                OutletStatus::Drained => {}
            }
        }
    }

    /// Sends held-back frames after an acknowledgement.
    pub(super) fn resume(&self, core: &ProducerState) {
        if core.has_more(self.cursor) {
            self.offer(core, false, false);
        }
    }

    pub(super) fn consumer(&self) -> ConsumerState {
        *self.consumer.lock()
    }

    pub(super) fn set_node(&self, state: NodeState) {
        self.consumer.lock().node = state;
    }

    pub(super) fn set_reading(&self, state: ReadingState) {
        let mut consumer = self.consumer.lock();
        if consumer.reading != ReadingState::HoldsAll {
            consumer.reading = state;
        }
    }

    /// Returns true if the node may stop: the consumer has acknowledged or buffered everything
    /// sent.
    pub(super) fn may_stop(&self, core: &ProducerState) -> bool {
        if self.consumer().reading == ReadingState::HoldsAll {
            core.acknowledge(self.cursor, u64::MAX, false);
        }
        !core.owes(self.cursor)
    }

    /// Signals that the subscriber was removed from the ring for lagging.
    fn cut(&self) {
        self.turn.0.store(WriterTurn::Cut as u8, Ordering::Release);
        self.task.wake();
    }

    /// Nothing follows: the consumer sees the end after what was written.
    pub(super) fn finish(&self) {
        self.half.lock().stream.finish();
    }

    pub(super) fn reset(&self, reason: CloseReason) {
        self.half.lock().stream.reset(reason);
    }

    pub(super) fn channel(&self) -> &Arc<Channel> {
        &self.channel
    }

    pub(super) fn cursor(&self) -> CursorId {
        self.cursor
    }
}

impl OutletWriter {
    fn write(
        &mut self,
        outlet: &SubscriberOutlet,
        core: &ProducerState,
        last: bool,
        cx: &mut Context<'_>,
    ) -> Result<OutletStatus, StreamError> {
        self.health.clone()?;
        debug_assert!(self.written <= self.batch.len());

        for _ in 0..BATCHES {
            if self.written == self.batch.len() {
                self.batch.clear();
                self.written = 0;
                let taken = core.next_batch(outlet.cursor, last, &mut self.batch);
                if taken.frames == 0 {
                    return Ok(OutletStatus::Drained);
                }
                // Count before writing, so that the consumer's counters never run ahead.
                outlet.channel.stats.count(taken.frames, taken.payload_bytes);
            }

            while self.written < self.batch.len() {
                let mut rest = &mut self.batch[self.written..];
                let before = rest.len();
                match self.stream.poll_write_chunks(cx, &mut rest) {
                    Poll::Ready(Ok(_)) => self.written += before - rest.len(),
                    Poll::Ready(Err(error)) => {
                        self.health = Err(error.clone());
                        return Err(error);
                    }
                    Poll::Pending => return Ok(OutletStatus::Blocked),
                }
            }
        }
        Ok(OutletStatus::More)
    }
}

/// The outlets of all subscribers; clones share the list.
#[derive(Clone, Debug, Default)]
pub(super) struct SubscriberOutlets(Arc<Vec<Arc<SubscriberOutlet>>>);

impl SubscriberOutlets {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<SubscriberOutlet>> {
        self.0.iter()
    }

    pub(super) fn add(&mut self, outlet: Arc<SubscriberOutlet>) {
        Arc::make_mut(&mut self.0).push(outlet);
    }

    pub(super) fn remove(&mut self, cursor: CursorId) {
        Arc::make_mut(&mut self.0).retain(|outlet| outlet.cursor != cursor);
    }

    /// Signals that the subscriber was removed from the ring for lagging.
    pub(super) fn cut(&self, cursor: CursorId) {
        self.0.iter().filter(|outlet| outlet.cursor == cursor).for_each(|outlet| outlet.cut());
    }

    /// Wakes the idle tasks to check for frames.
    pub(super) fn wake(&self) {
        for outlet in self.0.iter() {
            if outlet.turn.take() {
                outlet.task.wake();
            }
        }
    }

    #[inline]
    pub(super) fn any_idle(&self) -> bool {
        self.0.iter().any(|outlet| outlet.turn.is(WriterTurn::Idle))
    }

    pub(super) fn offer(&self, core: &ProducerState, enough: bool) {
        let inline = self.0.len() <= INLINE_OUTLETS;
        for outlet in self.0.iter() {
            outlet.offer(core, inline, enough);
        }
    }
}
