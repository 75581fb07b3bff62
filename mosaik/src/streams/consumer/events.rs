//! Events about a consumer's channels.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{sync::broadcast, time::Instant};

use crate::{
    id::PeerId,
    lifecycle::EventSender,
    streams::{CodecError, SubscribeError, meter::ConsumerMeter, status::Channel},
    util::sync::Mutex,
};

/// The number of events that a listener may lag. Beyond it, it gets the count of missed events.
const BACKLOG: usize = 256;
/// The least time between two warnings of one consumer about gaps. Its metrics count them all.
const GAP_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Something has happened to one of a consumer's channels, see
/// [`Consumer::events`](super::Consumer::events).
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Data flow from this producer.
    Connected {
        /// The sending end.
        #[debug("{}", producer.fmt_short())]
        producer: PeerId,
    },
    /// No data flow from this producer any more. What has arrived can still be received; the
    /// consumer tries to get back as the error says.
    Disconnected {
        /// The sending end.
        #[debug("{}", producer.fmt_short())]
        producer: PeerId,
        /// The cause.
        error: SubscribeError,
    },
    /// Items of a producer are missing. Reported after all earlier items were received, and
    /// before any later one is. It is also logged as a warning, at most once a minute.
    Gap(Gap),
    /// The type refuses an item of a producer, or panics while it reads it, or the item has a
    /// variant or a number that this version of the type cannot hold. The item is skipped, in a
    /// share group for all members; the next one follows at once.
    ///
    /// If the first 16 items of a channel are all undecodable, the consumer closes the channel,
    /// unless it converts them from another version of the type.
    Undecodable {
        /// The sender of the item.
        #[debug("{}", producer.fmt_short())]
        producer: PeerId,
        /// The decoding error.
        error: CodecError,
    },
}

/// Items that a producer sent and that this consumer does not get.
#[derive(Clone, Copy, derive_more::Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The sender of the items.
    #[debug("{}", producer.fmt_short())]
    pub producer: PeerId,
    /// The number of missing items; `None` if it is unknown whether any are missing, because the
    /// producer has restarted, or discovery has dropped its node while it was disconnected.
    pub missed: Option<u64>,
}

/// An item with its delivery metadata.
#[derive(Clone, Copy, derive_more::Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Delivery<D> {
    /// The received item.
    pub datum: D,
    /// The sender of the item.
    #[debug("{}", producer.fmt_short())]
    pub producer: PeerId,
    /// It was given to another member of the share group before, which may have worked on it.
    pub redelivered: bool,
}

/// Publishes events and counts what is missing.
#[derive(Debug)]
pub(super) struct ConsumerEvents {
    sender: EventSender<Event>,
    missed: AtomicU64,
    meter: Arc<ConsumerMeter>,
    gap_logged_at: Mutex<Option<Instant>>,
}

impl ConsumerEvents {
    pub(super) fn new(meter: Arc<ConsumerMeter>) -> Self {
        let sender = EventSender::new(BACKLOG);
        Self { sender, missed: AtomicU64::new(0), meter, gap_logged_at: Mutex::default() }
    }

    pub(super) fn close(&self) {
        self.sender.close();
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<Event> {
        self.sender.subscribe()
    }

    pub(super) fn missed(&self) -> u64 {
        self.missed.load(Ordering::Relaxed)
    }

    pub(super) fn emit(&self, event: Event) {
        self.sender.send(event);
    }

    fn count_missed(&self, missed: u64) {
        let sum = |before: u64| Some(before.saturating_add(missed));
        // The closure always gives a value.
        let _ = self.missed.try_update(Ordering::Relaxed, Ordering::Relaxed, sum);
    }

    pub(super) fn undecodable(&self, producer: PeerId, error: &CodecError) {
        self.count_missed(1);
        self.emit(Event::Undecodable { producer, error: error.clone() });
    }

    pub(super) fn gap(&self, channel: &Channel, missed: Option<u64>) {
        self.count_missed(missed.unwrap_or_default());
        self.meter.count_gap(missed.unwrap_or_default());
        self.log_gap(channel, missed);
        self.emit(Event::Gap(Gap { producer: channel.producer, missed }));
    }

    /// Reports a producer that has gone while it was disconnected. Only it knows what is missing.
    pub(super) fn producer_lost(&self, stream: &str, producer: PeerId) {
        self.meter.count_gap(0);
        if self.may_log_gap() {
            let producer = producer.fmt_short();
            tracing::warn!(
                "\"{stream}\" may have missed the last items of {producer}, which has gone while it was disconnected; see how it ended"
            );
        }
        self.emit(Event::Gap(Gap { producer, missed: None }));
    }

    fn may_log_gap(&self) -> bool {
        let mut logged_at = self.gap_logged_at.lock();
        if logged_at.is_some_and(|at| at.elapsed() < GAP_LOG_INTERVAL) {
            return false;
        }
        *logged_at = Some(Instant::now());
        true
    }

    fn log_gap(&self, channel: &Channel, missed: Option<u64>) {
        if !self.may_log_gap() {
            return;
        }

        let stream = &channel.name;
        let producer = channel.producer.fmt_short();
        match missed {
            Some(count) => tracing::warn!(
                "\"{stream}\" has missed {count} items of {producer}; see that producer's log and its `on_lag`"
            ),
            None => tracing::warn!(
                "\"{stream}\" may have missed items, since {producer} is a new producer; see how the previous one ended"
            ),
        }
    }
}
