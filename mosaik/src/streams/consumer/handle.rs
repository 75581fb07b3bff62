//! The handle that receives a stream's items.

use std::{
    collections::BTreeMap,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, Waker},
};

use futures::{Stream, channel::mpsc::unbounded as channel};
use tokio::sync::{broadcast, mpsc::error::TryRecvError};
use tokio_util::sync::DropGuard;

use super::{
    ConsumerConfig, Delivery, Event, context::SubscriptionContext, drain::MemberDrain,
    events::ConsumerEvents, interrupted::InterruptedPositions, reader::Reader, source::ItemSource,
    worker::Worker,
};
use crate::{
    eligibility::Roster,
    id::{PeerId, StreamId},
    schema::Schema,
    streams::{
        StreamsState,
        codec::Codec,
        error::SubscribeError,
        meter::ConsumerMeter,
        status::{ChannelInfo, Channels, Stats, When},
    },
    system::tasks::Tasks,
    util::sync::Mutex,
};

/// The receiving end of a stream. It yields the items of all eligible producers, each producer's
/// in order.
///
/// It discovers producers, connects and reconnects by itself. Unread items apply backpressure: a
/// consumer that is kept but not read makes its producers wait.
///
/// Each producer may have another version of the type: its items are converted by serde's rules for
/// names, aliases and defaults. See [upgrading](crate::guide::upgrading).
///
/// Clones share the channels: each item goes to one of them. The channels end with the
/// last clone.
///
/// ```
/// #[mosaik::stream("sensors.temperature")]
/// #[derive(Debug, Clone)]
/// struct Reading {
///     celsius: f64,
/// }
///
/// # async fn example(network: mosaik::Network) {
/// let mut readings = Reading::consumer(&network);
/// while let Some(reading) = readings.recv().await {
///     println!("{} °C", reading.celsius);
/// }
/// # }
/// ```
///
/// # Lost items
/// A consumer logs two losses that its producer cannot see, and counts them in the metric
/// `mosaik.streams.consumer.items.lost`: the items of an ended producer that it never reads, and
/// the item that a share group's member has in hand when a drain times out.
pub struct Consumer<D> {
    pub(super) core: Arc<ConsumerState>,
    pub(super) codec: Codec<D>,
    /// The key of this handle's waker.
    pub(super) key: u64,
    _ends: Arc<DropGuard>,
}

/// The latest error for each producer, for [`Consumer::refusals`].
pub(super) type ProducerRefusals = BTreeMap<PeerId, SubscribeError>;

/// The state shared by a consumer's handles, worker and subscriptions.
#[derive(Debug)]
pub(super) struct ConsumerState {
    pub(super) config: ConsumerConfig,
    pub(super) schema: Option<Arc<Schema>>,
    /// Distinguishes this consumer from others on the same node.
    pub(super) id: u64,
    pub(super) reader: Mutex<Reader>,
    pub(super) interrupted: InterruptedPositions,
    pub(super) events: Arc<ConsumerEvents>,
    pub(super) meter: Arc<ConsumerMeter>,
    pub(super) roster: Roster,
    when: When,
    pub(super) channels: Channels,
    pub(super) refusals: Mutex<ProducerRefusals>,
    /// Set for a member of a share group.
    pub(super) drain: Option<MemberDrain>,
}

impl ConsumerState {
    pub(super) fn new(
        config: ConsumerConfig,
        schema: Option<Arc<Schema>>,
        id: u64,
        streams: &StreamsState,
    ) -> Self {
        let roster = Roster::new(config.name.clone());
        let when = When::new(roster.clone(), &*config.online_when);
        let meter = ConsumerMeter::new(config.stream_id, config.intent.clone());
        let events = Arc::new(ConsumerEvents::new(meter.clone()));

        Self {
            drain: config.group.map(|group| MemberDrain::new(streams, config.stream_id, group)),
            config,
            schema,
            id,
            reader: Mutex::new(Reader::new(events.clone(), meter.clone())),
            interrupted: InterruptedPositions::default(),
            events,
            meter,
            roster,
            when,
            channels: Channels::default(),
            refusals: Mutex::default(),
        }
    }

    pub(super) fn add_source(&self, number: u64, source: ItemSource) {
        self.meter.received.start();
        self.reader.lock().add(number, source);
    }

    pub(super) fn cut(&self, number: u64) {
        self.reader.lock().cut(number);
    }

    pub(super) fn set_refusal(&self, peer: PeerId, error: Option<SubscribeError>) {
        match error {
            Some(error) => self.refusals.lock().insert(peer, error),
            None => self.refusals.lock().remove(&peer),
        };
    }

    pub(super) fn close(&self) {
        self.reader.lock().close();
        self.channels.set(Vec::new());
        self.roster.close();
        self.events.close();
    }

    pub(super) fn is_draining_member(&self) -> bool {
        self.drain.as_ref().is_some_and(|drain| drain.shutdown.has_started())
    }

    /// Starts the worker of a new consumer. It ends when the returned tasks are cancelled.
    pub(super) fn start(
        config: ConsumerConfig,
        schema: Option<Arc<Schema>>,
        streams: &StreamsState,
    ) -> (Arc<Self>, Tasks) {
        let StreamsState { transport, discovery, random, tasks, telemetry, .. } = streams;
        let tasks = tasks.for_stream(&config.stream_id).child();

        if let Some(fault) = schema.as_ref().and_then(|schema| schema.fault()) {
            // It can be read if the producers have another type.
            tracing::warn!(
                stream = %config.name, %fault,
                "this type cannot read what it writes; its producers must use another type"
            );
        }

        let id = u64::from_le_bytes(random.bytes());
        let core = Arc::new(Self::new(config, schema, id, streams));
        telemetry.add(core.meter.clone());

        // Each subscription queues at most a few reports. A tokio channel would allocate 1.5 KB up
        // front.
        let (reports, received) = channel();
        let context = SubscriptionContext {
            transport: transport.clone(),
            discovery: discovery.clone(),
            random: random.clone(),
            reports,
            tasks: tasks.clone(),
        };

        tracing::debug!(stream = %core.config.name, "consuming");
        let worker = Worker::new(core.clone(), context, received);
        tasks.spawn("streams.consumer", worker.run());

        (core, tasks)
    }

    /// Counts and logs items that their producer takes for delivered.
    fn count_lost(&self, count: u64, cause: &str) {
        self.meter.lost.fetch_add(count, Ordering::Relaxed);

        let line = format!("\"{}\" has given up {count} of its items: {cause}", self.config.name);
        // Outside a share group, nobody else was to get them.
        if self.config.group.is_some() {
            tracing::warn!("{line}");
        } else {
            tracing::info!("{line}");
        }
    }
}

impl Drop for ConsumerState {
    fn drop(&mut self) {
        let count = self.reader.lock().discard_handed_over();
        if count > 0 {
            self.count_lost(count, "this consumer ended after their producer, with items unread");
        }
    }
}

impl<D> Consumer<D> {
    pub(in crate::streams) fn open(
        config: ConsumerConfig,
        codec: Codec<D>,
        streams: &StreamsState,
    ) -> Self {
        let (core, tasks) = ConsumerState::start(config, codec.schema(), streams);
        let key = core.reader.lock().new_key();
        Self { core, codec, key, _ends: Arc::new(tasks.cancel_on_drop()) }
    }

    /// The stream.
    #[must_use]
    pub fn stream_id(&self) -> &StreamId {
        &self.core.config.stream_id
    }

    /// The consumer's awaitable conditions.
    #[must_use]
    pub fn when(&self) -> &When {
        &self.core.when
    }

    /// The consumer's configuration.
    #[must_use]
    pub fn config(&self) -> &ConsumerConfig {
        &self.core.config
    }

    /// Returns true if the `online_when` condition is met. By default it is, until the network is
    /// gone.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.when().is_online()
    }

    /// Counters of the items received from all producers.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.core.meter.received
    }

    /// The channels from the current producers.
    pub fn producers(&self) -> impl Iterator<Item = ChannelInfo> + use<D> {
        self.core.channels.iter()
    }

    /// The producers that are known and eligible but not subscribed to at this moment, and why.
    pub fn refusals(&self) -> impl Iterator<Item = (PeerId, SubscribeError)> + use<D> {
        self.core.refusals.lock().clone().into_iter()
    }

    /// Subscribes to future events: connections, disconnections and missing items. A listener that
    /// falls 256 events behind gets a lag error from the receiver. It closes when the consumer ends.
    ///
    /// ```no_run
    /// # async fn example(consumer: mosaik::streams::Consumer<u64>) -> anyhow::Result<()> {
    /// use mosaik::streams::consumer::Event;
    ///
    /// let mut events = consumer.events();
    /// while let Ok(event) = events.recv().await {
    ///     if let Event::Gap(gap) = event {
    ///         println!("missed {:?} items of {}", gap.missed, gap.producer);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.core.events.subscribe()
    }

    /// The number of items known to be missing, over all producers: the sum of the [gaps](super::Gap) so
    /// far and the [undecodable](Event::Undecodable) items.
    #[must_use]
    pub fn missed(&self) -> u64 {
        self.core.events.missed()
    }

    /// The next item, with the producer that it is from, and whether another member of the share
    /// group was given it before. Otherwise as [`recv`](Consumer::recv). Cancel safe: a cancelled
    /// call takes nothing.
    pub async fn recv_delivery(&mut self) -> Option<Delivery<D>> {
        let wrap = |item, source: &ItemSource, redelivered| Delivery {
            datum: item,
            producer: source.channel.producer,
            redelivered,
        };
        poll_fn(|cx| self.poll_with(Some((self.key, cx.waker())), wrap)).await
    }

    /// The next item; `None` when the network is gone. Cancel safe: a cancelled call takes
    /// nothing.
    pub async fn recv(&mut self) -> Option<D> {
        poll_fn(|cx| self.poll_with(Some((self.key, cx.waker())), |item, _, _| item)).await
    }

    /// The next item if one has arrived.
    ///
    /// # Errors
    /// [`TryRecvError::Empty`] if none has, [`TryRecvError::Disconnected`] if none will: the
    /// network is gone.
    pub fn try_recv(&mut self) -> Result<D, TryRecvError> {
        match self.poll_with(None, |item, _, _| item) {
            Poll::Ready(Some(item)) => Ok(item),
            Poll::Ready(None) => Err(TryRecvError::Disconnected),
            Poll::Pending => Err(TryRecvError::Empty),
        }
    }

    #[inline]
    fn poll_with<T>(
        &self,
        waiter: Option<(u64, &Waker)>,
        wrap: impl FnOnce(D, &ItemSource, bool) -> T,
    ) -> Poll<Option<T>> {
        let decode = |bytes: &[u8]| self.codec.decode(bytes);
        let drain = self.core.drain.as_ref();
        // Counted first, so that a drain which starts now waits for the item.
        let has_time = drain.is_none_or(|drain| drain.acquire(self.key));

        let mut reader = self.core.reader.lock();
        let polled = if has_time {
            reader.poll_next(waiter, decode, &self.core.meter.received, wrap)
        } else {
            reader.poll_closed(waiter).map(|()| None)
        };
        drop(reader);

        if let Some(drain) = drain
            && !matches!(polled, Poll::Ready(Some(_)))
        {
            drain.release(self.key);
        }
        polled
    }
}

/// Cancel safe: a dropped `next()` takes nothing. Ends when the network is gone.
impl<D> Stream for Consumer<D> {
    type Item = D;

    #[inline]
    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<D>> {
        self.poll_with(Some((self.key, cx.waker())), |item, _, _| item)
    }
}

impl<D> Clone for Consumer<D> {
    /// Another handle to the same channels: each item goes to one of them.
    fn clone(&self) -> Self {
        let key = self.core.reader.lock().new_key();
        Self { core: self.core.clone(), codec: self.codec, key, _ends: self._ends.clone() }
    }
}

impl<D> Drop for Consumer<D> {
    fn drop(&mut self) {
        self.core.reader.lock().forget(self.key);
        if let Some(drain) = &self.core.drain
            && drain.release(self.key)
            && drain.has_timed_out()
        {
            let cause = "the drain ended with it in hand; raise --shutdown-timeout, or drop the \
                         consumer sooner if the item was finished";
            self.core.count_lost(1, cause);
        }
    }
}

impl<D> fmt::Debug for Consumer<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("stream_id", self.stream_id())
            .field("is_online", &self.is_online())
            .field("producers", &self.producers().count())
            .field("stats", self.stats())
            .finish_non_exhaustive()
    }
}
