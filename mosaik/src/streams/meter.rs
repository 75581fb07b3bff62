//! Metrics of producers and consumers.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use super::{consumer::SourceEnd, status::Stats};
use crate::{
    id::StreamId,
    telemetry::{self, Metered, Reasons, Sample},
    transport::CloseReason,
};

/// Counts subscriptions refused before they reach a producer, e.g. for an unknown stream.
#[derive(Debug, Default)]
pub(super) struct UnservedMeter(Reasons);

impl UnservedMeter {
    pub(super) fn rejected(&self, reason: CloseReason) {
        self.0.count(reason.name());
    }
}

impl Metered for UnservedMeter {
    fn sample(&self, sample: &mut Sample) {
        sample.add(&telemetry::PRODUCERS_ACTIVE, 0);
        sample.add(&telemetry::SUBSCRIPTIONS_ACCEPTED, 0);
        self.0.sample(sample, &telemetry::SUBSCRIPTIONS_REJECTED, None);
    }
}

/// The metrics of one producer.
#[derive(Debug)]
pub(super) struct ProducerMeter {
    stream: StreamId,
    intent: Option<Arc<str>>,
    /// Items taken from the ring for subscribers. Counted under the lock of the ring.
    pub(super) sent: Stats,
    dropped: AtomicU64,
    /// Items given up under `OnLag::Block`.
    pub(super) lost: Reasons,
    /// Messages about subscriptions that were not understood.
    pub(super) unknown: AtomicU64,
    accepted: AtomicU64,
    rejected: Reasons,
    consumers: AtomicUsize,
}

impl ProducerMeter {
    pub(super) fn new(stream: StreamId, intent: Option<Arc<str>>) -> Self {
        Self {
            stream,
            intent,
            sent: Stats::new(),
            dropped: AtomicU64::new(0),
            lost: Reasons::default(),
            unknown: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
            rejected: Reasons::default(),
            consumers: AtomicUsize::new(0),
        }
    }

    /// Sets the total number of items not sent to lagging consumers.
    pub(super) fn dropped(&self, total: u64) {
        self.dropped.store(total, Ordering::Relaxed);
    }

    pub(super) fn accepted(&self) {
        self.accepted.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn rejected(&self, reason: CloseReason) {
        self.rejected.count(reason.name());
    }

    /// Sets the number of subscribed consumers.
    pub(super) fn consumers(&self, count: usize) {
        self.consumers.store(count, Ordering::Relaxed);
    }
}

impl Metered for ProducerMeter {
    fn intent(&self) -> Option<&Arc<str>> {
        self.intent.as_ref()
    }

    fn sample(&self, sample: &mut Sample) {
        let accepted = self.accepted.load(Ordering::Relaxed);
        let consumers = self.consumers.load(Ordering::Relaxed) as u64;
        let items = self.sent.datums() as u64;
        let bytes = self.sent.bytes() as u64;

        sample.add(&telemetry::PRODUCERS_ACTIVE, 1);
        sample.add(&telemetry::SUBSCRIPTIONS_ACCEPTED, accepted);
        self.rejected.sample(sample, &telemetry::SUBSCRIPTIONS_REJECTED, None);

        let stream = self.stream;
        sample.of(stream, &telemetry::PRODUCER_CONSUMERS, consumers);
        sample.of(stream, &telemetry::PRODUCER_ACCEPTED, accepted);
        self.rejected.sample(sample, &telemetry::PRODUCER_REJECTED, Some(stream));
        sample.of(stream, &telemetry::PRODUCER_ITEMS_SENT, items);
        let dropped = self.dropped.load(Ordering::Relaxed);
        sample.of(stream, &telemetry::PRODUCER_ITEMS_DROPPED, dropped);
        self.lost.sample(sample, &telemetry::PRODUCER_ITEMS_LOST, Some(stream));
        sample.of(stream, &telemetry::PRODUCER_BYTES_SENT, bytes);
        let unknown = self.unknown.load(Ordering::Relaxed);
        sample.of(stream, &telemetry::MESSAGES_UNKNOWN, unknown);

        sample.of(stream, &telemetry::DATUMS_TOTAL, items);
        sample.of(stream, &telemetry::BYTES_TOTAL, bytes);
    }
}

/// The metrics of one consumer.
#[derive(Debug)]
pub(super) struct ConsumerMeter {
    stream: StreamId,
    intent: Option<Arc<str>>,
    /// Subscriptions that ended because of what the producer sent.
    faults: Reasons,
    undecodable: AtomicU64,
    gaps: AtomicU64,
    /// The items in the gaps whose size is known.
    missed: AtomicU64,
    /// Items that a member left unread, and that no producer can reassign.
    pub(super) lost: AtomicU64,
    /// Messages about subscriptions that were not understood.
    pub(super) unknown: AtomicU64,
    /// Items handed to the application. Counted under the lock of the reader.
    pub(super) received: Stats,
    producers: AtomicUsize,
}

impl ConsumerMeter {
    pub(super) fn new(stream: StreamId, intent: Option<Arc<str>>) -> Arc<Self> {
        Arc::new(Self {
            stream,
            intent,
            faults: Reasons::default(),
            undecodable: AtomicU64::new(0),
            gaps: AtomicU64::new(0),
            missed: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
            received: Stats::new(),
            producers: AtomicUsize::new(0),
        })
    }

    /// Counts the end of a subscription's data if it was the producer's fault.
    pub(super) fn count_end(&self, end: &SourceEnd) {
        if let Some(fault) = end.fault() {
            self.faults.count(fault);
        }
    }

    pub(super) fn count_undecodable(&self) {
        self.undecodable.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_gap(&self, missed: u64) {
        self.gaps.fetch_add(1, Ordering::Relaxed);
        // The number comes from the producer.
        self.missed.update(Ordering::Relaxed, Ordering::Relaxed, |sum| sum.saturating_add(missed));
    }

    /// Sets the number of connected producers.
    pub(super) fn producers(&self, count: usize) {
        self.producers.store(count, Ordering::Relaxed);
    }
}

impl Metered for ConsumerMeter {
    fn intent(&self) -> Option<&Arc<str>> {
        self.intent.as_ref()
    }

    fn sample(&self, sample: &mut Sample) {
        let stream = self.stream;
        let producers = self.producers.load(Ordering::Relaxed) as u64;
        let items = self.received.datums() as u64;
        let bytes = self.received.bytes() as u64;

        sample.of(stream, &telemetry::CONSUMERS_ACTIVE, 1);
        self.faults.sample(sample, &telemetry::CONSUMER_FAULTS, Some(stream));
        let unknown = self.unknown.load(Ordering::Relaxed);
        sample.of(stream, &telemetry::MESSAGES_UNKNOWN, unknown);

        sample.of(stream, &telemetry::CONSUMER_PRODUCERS, producers);
        sample.of(stream, &telemetry::CONSUMER_ITEMS_RECEIVED, items);
        sample.of(stream, &telemetry::CONSUMER_BYTES_RECEIVED, bytes);
        let undecodable = self.undecodable.load(Ordering::Relaxed);
        sample.of(stream, &telemetry::CONSUMER_ITEMS_UNDECODABLE, undecodable);
        sample.of(stream, &telemetry::CONSUMER_ITEMS_LOST, self.lost.load(Ordering::Relaxed));
        sample.of(stream, &telemetry::CONSUMER_GAPS, self.gaps.load(Ordering::Relaxed));
        sample.of(stream, &telemetry::CONSUMER_ITEMS_MISSED, self.missed.load(Ordering::Relaxed));

        sample.of(stream, &telemetry::DATUMS_TOTAL, items);
        sample.of(stream, &telemetry::BYTES_TOTAL, bytes);
    }
}
