//! Events about a consumer's channels.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::broadcast;

use crate::{
    id::PeerId,
    lifecycle::EventSender,
    streams::{CodecError, SubscribeError},
};

/// The number of events that a listener may lag. Beyond it, it gets the count of missed events.
const BACKLOG: usize = 256;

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
    /// before any later one is.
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
    /// The number of missing items; `None` if the producer has restarted, so that it is unknown
    /// whether any are missing.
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
}

impl Default for ConsumerEvents {
    fn default() -> Self {
        Self { sender: EventSender::new(BACKLOG), missed: AtomicU64::new(0) }
    }
}

impl ConsumerEvents {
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

    pub(super) fn gap(&self, producer: PeerId, missed: Option<u64>) {
        self.count_missed(missed.unwrap_or_default());
        tracing::debug!(producer = %producer.fmt_short(), ?missed, "items are missing");
        self.emit(Event::Gap(Gap { producer, missed }));
    }
}
