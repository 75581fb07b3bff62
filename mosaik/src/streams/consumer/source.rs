//! The data of one subscription, and the application's position in them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
};

use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::{
    budget::{Budget, FrameReservation},
    conversion::ItemConverter,
    events::ConsumerEvents,
    inflow::{BufferingStatus, HeldBytes, Inflow},
    position::{ConsumerPosition, MissingItems},
};
use crate::{
    streams::{
        codec::CodecError,
        frames::{DataFrame, FrameError, FrameMark, Splitter},
        protocol::{ConsumerMessage, StreamOffset},
        status::Channel,
    },
    transport::{BulkSlot, CloseReason, RecvStream, StreamError},
};

/// After this many bytes an acknowledgement is sent without delay.
const ACKNOWLEDGED_BYTES: usize = 4 * 1024 * 1024;

/// A chunk of fewer bytes came in a packet that was not full.
const SHORT_CHUNK_BYTES: usize = 1000;
/// After this many short chunks an acknowledgement is sent without delay, because the producer
/// limits the unacknowledged ones.
const ACKNOWLEDGED_CHUNKS: usize = 64;

/// If this many items in a row, from the first on, cannot be decoded, the producer is assumed to
/// send another type and the subscription ends. Not so if items are converted: they may all be of a
/// new variant.
const MAX_UNDECODABLE_AT_FIRST: u64 = 16;

/// Signals that a message to the producer is due: for items that the application has taken, or in
/// response to a request.
#[derive(Debug, Default)]
pub(super) struct TakenSignal {
    some: Notify,
    much: Notify,
    /// Cancelled when the producer announces that it is closing.
    closing: CancellationToken,
    /// True if the producer reads [`ConsumerMessage::Idle`].
    reports_idle: AtomicBool,
    pub(super) probed: Notify,
    recalled: Notify,
    /// The count of items in the latest recall.
    recalled_count: AtomicU64,
}

impl TakenSignal {
    pub(super) fn report_idle(&self) {
        self.reports_idle.store(true, Ordering::Release);
        self.some.notify_one();
    }

    pub(super) fn recall(&self, sent: u64) {
        self.recalled_count.store(sent, Ordering::Release);
        self.recalled.notify_one();
    }

    /// Waits for a recall, and returns the count of items that the producer has sent.
    pub(super) async fn recalled(&self) -> u64 {
        self.recalled.notified().await;
        self.recalled_count.load(Ordering::Acquire)
    }

    /// Waits until there is something to acknowledge.
    pub(super) async fn some(&self) {
        self.some.notified().await;
    }

    /// Signals that the producer is closing, so that its remaining data are buffered.
    pub(super) fn close(&self) {
        self.closing.cancel();
    }

    pub(super) async fn closing(&self) {
        self.closing.cancelled().await;
    }

    /// Waits until an acknowledgement is due without delay.
    pub(super) async fn much(&self) {
        self.much.notified().await;
    }
}

/// The reason why the data of a subscription ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::streams) enum SourceEnd {
    /// The producer has sent everything.
    Complete,
    /// The producer has reset the stream.
    Cut(CloseReason),
    /// The connection is gone.
    Lost(CloseReason),
    /// The data are not a valid sequence of frames.
    Malformed(FrameError),
    /// None of the first frames is an item.
    Undecodable(CodecError),
}

impl SourceEnd {
    /// The metric label of the producer's fault, if this end is one.
    pub(in crate::streams) fn fault(&self) -> Option<&'static str> {
        match self {
            Self::Malformed(FrameError::TooLong) => Some("TooLong"),
            Self::Malformed(FrameError::Truncated) => Some("Truncated"),
            Self::Malformed(FrameError::Overdue) => Some("Overdue"),
            Self::Undecodable(_) => Some("Undecodable"),
            Self::Complete | Self::Cut(_) | Self::Lost(_) => None,
        }
    }
}

/// The reason why the data ended, and the application's position at that time.
#[derive(Clone, Debug)]
pub(super) struct SourceOutcome {
    pub(super) end: SourceEnd,
    pub(super) taken: u64,
}

/// The data of one subscription.
#[derive(Debug)]
pub(super) struct ItemSource {
    inflow: Inflow,
    pub(super) splitter: Splitter,
    /// Set if the producer's version of the type has another encoding.
    pub(super) converter: Option<ItemConverter>,
    pub(super) channel: Arc<Channel>,
    ended: Option<oneshot::Sender<SourceOutcome>>,
    pub(super) position: ConsumerPosition,
    /// The bytes taken since the last acknowledgement. The next signal fires at `acknowledge_at`.
    unacknowledged: usize,
    acknowledge_at: usize,
    /// Short chunks that were read since then.
    short_chunks: usize,
    /// True if the application has found no item here since it last took one.
    is_idle: bool,
    taken: Arc<TakenSignal>,
    /// Items that could not be decoded.
    undecodable: u64,
    /// The reservation for the current partial frame, if it is long.
    reservation: Option<FrameReservation>,
    /// The peer may open as many streams as there are slots.
    _slot: BulkSlot,
}

/// The arguments of [`ItemSource::new`].
#[derive(Debug)]
pub(super) struct ItemSourceParts {
    pub(super) stream: RecvStream,
    pub(super) slot: BulkSlot,
    pub(super) channel: Arc<Channel>,
    /// The start position; `None` in a share group.
    pub(super) offset: Option<StreamOffset>,
    pub(super) taken: Arc<TakenSignal>,
    pub(super) converter: Option<ItemConverter>,
}

impl ItemSource {
    /// Creates a source, and a receiver that resolves when its data end for any reason.
    pub(super) fn new(parts: ItemSourceParts) -> (Self, oneshot::Receiver<SourceOutcome>) {
        let ItemSourceParts { stream, slot, channel, offset, taken, converter } = parts;
        let (ended, end) = oneshot::channel();
        let source = Self {
            inflow: Inflow::new(stream),
            splitter: Splitter::new(),
            converter,
            channel,
            ended: Some(ended),
            position: ConsumerPosition::new(offset),
            unacknowledged: 0,
            acknowledge_at: 1,
            short_chunks: 0,
            is_idle: false,
            taken,
            undecodable: 0,
            reservation: None,
            _slot: slot,
        };
        (source, end)
    }

    /// The position of the next item for the application.
    pub(super) fn offset(&self) -> Option<StreamOffset> {
        self.position.offset()
    }

    /// Resumes at the application's position `offset`: skips duplicates, and reports any gap.
    pub(super) fn follow(&mut self, offset: Option<StreamOffset>, events: &ConsumerEvents) {
        if let Some(MissingItems(count)) = offset.and_then(|offset| self.position.follow(offset)) {
            events.gap(&self.channel, count);
        }
    }

    /// Counts an item that the application takes. Returns true if it was redelivered.
    #[inline]
    pub(super) fn count(&mut self, bytes: usize) -> bool {
        self.channel.stats.count(1, bytes);
        self.take(bytes)
    }

    #[inline]
    fn take(&mut self, bytes: usize) -> bool {
        self.reservation = None;
        self.is_idle = false;
        self.unacknowledged += bytes + 1;
        if self.unacknowledged >= self.acknowledge_at {
            self.request_acknowledgement();
        }
        self.position.take()
    }

    /// Takes an item of this many bytes that cannot be decoded, and reports it. False if the
    /// producer sends another type: nothing that follows can be decoded either.
    #[cold]
    pub(super) fn skip_undecodable(
        &mut self,
        bytes: usize,
        error: &CodecError,
        events: &ConsumerEvents,
    ) -> bool {
        self.take(bytes);
        self.undecodable += 1;

        let Channel { name, producer, stats, .. } = &*self.channel;
        // Rate-limit the log: a producer can send any number of these.
        if self.undecodable.is_power_of_two() {
            let count = self.undecodable;
            tracing::warn!(
                stream = %name, producer = %producer.fmt_short(), %error, count,
                "an item cannot be decoded and is skipped: run the same version of the type at both ends, \
                 or check its `Deserialize`"
            );
        }

        events.undecodable(*producer, error);
        self.converter.is_some()
            || stats.datums() > 0
            || self.undecodable < MAX_UNDECODABLE_AT_FIRST
    }

    /// Records newly read chunks, and requests an acknowledgement if many were short.
    fn count_chunks(&mut self, chunks: usize) {
        let before = self.short_chunks;
        self.short_chunks += self.splitter.filled(chunks, SHORT_CHUNK_BYTES);
        if before < ACKNOWLEDGED_CHUNKS && self.short_chunks >= ACKNOWLEDGED_CHUNKS {
            self.taken.some.notify_one();
            self.taken.much.notify_one();
        }
    }

    #[cold]
    fn request_acknowledgement(&mut self) {
        if self.acknowledge_at < ACKNOWLEDGED_BYTES {
            self.taken.some.notify_one();
            self.acknowledge_at = ACKNOWLEDGED_BYTES;
        } else {
            self.taken.much.notify_one();
            self.acknowledge_at = usize::MAX;
        }
    }

    /// Returns the acknowledgement to send, and resets the unacknowledged counts.
    pub(super) fn acknowledge(&mut self) -> ConsumerMessage {
        self.unacknowledged = 0;
        self.acknowledge_at = 1;
        self.short_chunks = 0;
        if self.is_idle && self.taken.reports_idle.load(Ordering::Acquire) {
            ConsumerMessage::Idle(self.position.next())
        } else {
            ConsumerMessage::Taken(self.position.next())
        }
    }

    /// Records that the application has found no item.
    pub(super) fn set_idle(&mut self) {
        let was_idle = std::mem::replace(&mut self.is_idle, true);
        // Otherwise an acknowledgement is due already.
        let needs_report = !was_idle && self.unacknowledged == 0;
        if needs_report && self.position.offset().is_none() {
            self.taken.some.notify_one();
        }
    }

    /// Records that the application has an item of another producer. Returns true if it was idle.
    pub(super) fn set_busy(&mut self) -> bool {
        let was_idle = std::mem::take(&mut self.is_idle);
        if was_idle {
            self.taken.some.notify_one();
        }
        was_idle
    }

    /// Responds to a recall; see [`ConsumerMessage::Returned`]. `has_data` is true if some arrived
    /// after the application's last attempt to read.
    pub(super) fn return_unread(&mut self, sent: u64, has_data: bool) -> Option<u64> {
        if self.is_idle && !has_data {
            return None;
        }
        self.is_idle = false;
        self.position.return_unread(sent)
    }

    /// Discards the unread items that an ended producer has handed over. Returns their number.
    pub(super) fn discard_handed_over(&mut self) -> u64 {
        let mut cx = Context::from_waker(Waker::noop());
        let mut count = 0;
        while self.inflow.is_complete() {
            match self.splitter.next() {
                Ok(Some(DataFrame::Item(_))) if self.position.has_next() => self.skip_duplicate(),
                Ok(Some(DataFrame::Item(_))) => count += 1,
                Ok(Some(DataFrame::Mark(_))) => {}
                Ok(None) => {
                    let Poll::Ready(None) = self.poll_fill(&mut cx) else { break };
                }
                Err(_) => break,
            }
        }
        count
    }

    /// Returns true if this source uses the signal `taken`.
    pub(super) fn uses_signal(&self, taken: &Arc<TakenSignal>) -> bool {
        Arc::ptr_eq(&self.taken, taken)
    }

    #[cold]
    pub(super) fn apply_mark(&mut self, mark: FrameMark, events: &ConsumerEvents) {
        if let Some(MissingItems(count)) = self.position.apply_mark(mark) {
            events.gap(&self.channel, count);
        }
    }

    /// Skips a duplicate item.
    pub(super) fn skip_duplicate(&mut self) {
        self.position.skip_duplicate();
        self.reservation = None;
        // The producer may not know yet that the application is past these.
        if !self.position.has_next() {
            self.taken.some.notify_one();
        }
    }

    /// Reserves budget for a long partial frame, and returns true if reading may continue.
    /// Otherwise `waker` is woken when budget is released.
    pub(super) fn reserve_frame(&mut self, budget: &Budget, waker: &Waker) -> bool {
        let Some(length) = self.splitter.begun() else { return true };
        if self.reservation.is_none() {
            self.reservation = budget.reserve(length, waker);
            if self.reservation.is_some() {
                self.splitter.reserve(length);
            }
        }
        self.reservation.is_some()
    }

    /// Returns true if the current partial frame has held its reservation for too long.
    pub(super) fn is_overdue(&self) -> bool {
        self.reservation.as_ref().is_some_and(FrameReservation::is_overdue)
    }

    /// Takes what has arrived into memory, to be read later.
    pub(super) fn poll_hold(
        &mut self,
        cx: &mut Context<'_>,
        total: &HeldBytes,
    ) -> Poll<BufferingStatus> {
        self.inflow.poll_hold(cx, total)
    }

    /// Reads more chunks. Returns `Some` if the data have ended.
    pub(super) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Option<SourceEnd>> {
        self.inflow.poll_read_chunks(cx, self.splitter.buffers()).map(|read| match read {
            Ok(Some(chunks)) => {
                self.count_chunks(chunks);
                None
            }
            Ok(None) => match self.splitter.end() {
                Ok(()) => Some(SourceEnd::Complete),
                Err(error) => Some(SourceEnd::Malformed(error)),
            },
            Err(StreamError::Reset(reason)) => Some(SourceEnd::Cut(reason)),
            Err(error) => Some(SourceEnd::Lost(error.reason().unwrap_or(CloseReason::Cancelled))),
        })
    }

    pub(super) fn end(mut self, end: SourceEnd) {
        match &end {
            SourceEnd::Malformed(_) | SourceEnd::Undecodable(_) => {
                self.inflow.stop(CloseReason::ProtocolViolation);
            }
            SourceEnd::Complete | SourceEnd::Cut(_) | SourceEnd::Lost(_) => {}
        }
        if let Some(ended) = self.ended.take() {
            // The subscription may have ended earlier.
            let _ = ended.send(SourceOutcome { end, taken: self.position.next() });
        }
    }
}
