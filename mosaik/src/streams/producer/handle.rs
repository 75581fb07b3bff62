//! The handle that sends a stream's items.

use std::{
    cell::Cell,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::BytesMut;
use futures::{channel::mpsc::unbounded as channel, future::poll_fn};
use tokio::time::{Instant, timeout_at};

use super::{
    BuilderError, ProducerConfig, ProducerState, SendError, UndeliveredSink, Worker,
    core::{CapacityCheck, FramePushError, PushMode},
};
use crate::{
    discovery::Discovery,
    id::{NetworkId, PeerId, StreamId},
    streams::{
        codec::Codec,
        frames::{MAX_ITEM_BYTES, MAX_PREFIX},
        registry::Registration,
        status::{ChannelInfo, When},
    },
};

/// The cap on timeouts, so that adding one to an instant cannot overflow.
const FOR_EVER: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// The instant `span` from now, capped at [`FOR_EVER`].
pub(super) fn after(span: Duration) -> Instant {
    Instant::now() + span.min(FOR_EVER)
}

/// The largest encoding buffer that a thread keeps for reuse; a larger one is freed.
const SCRATCH_KEPT_BYTES: usize = 256 * 1024;

thread_local! {
    /// Items are encoded here, without any lock: encoding is the user's code.
    static SCRATCH: Cell<BytesMut> = Cell::new(BytesMut::new());
}

/// The sending end of a stream: everything sent goes to every consumer that is subscribed.
///
/// Clones share the stream; it ends, and is no longer announced, with the last of them. What was
/// sent before still reaches the consumers that go on taking it, as long as this node runs. A
/// program that ends calls [`Network::shutdown`](crate::Network::shutdown), which waits for that.
///
/// # Backpressure
/// A send waits while the producer is offline (by default: no consumer is subscribed) and while the
/// slowest consumer is `with_buffer_size` items behind. Nothing is lost between the producer and a
/// consumer that stays subscribed. A cycle of nodes that each wait for the next can block itself.
///
/// # As a [`Sink`](futures::Sink)
/// `feed` gathers items, `flush` waits until they have been handed to the transport for every
/// consumer that the producer waits for, and so does `close`. Neither waits for less than 16 KiB of
/// items if their consumer has not confirmed the last 128 writes. After a handle's 128th `flush`,
/// `flush` never waits for less than 16 KiB, unless a share group subscribes. So `SinkExt::send` is
/// as fast as [`Producer::send`]. The latter method needs no `mut` and no import, and does not wait:
/// the stream goes on with the item by itself.
///
/// `feed`, `flush` and `close` are cancel safe: a `feed` that is dropped before it returns has
/// taken nothing, and the others can be called again. `SinkExt::send` is not: it feeds the item,
/// then flushes. If it is dropped while it flushes, the item is sent all the same, and trying
/// again sends it twice. In `select!` use [`Producer::send`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # use mosaik::Network;
/// # let name = mosaik::UniqueId::random();
/// # let n0 = Network::builder(name).offline().build().await?;
/// # let n1 = Network::builder(name).offline().build().await?;
/// let mut consumer = n1.streams().consume::<String>();
///
/// let producer = n0.streams().produce::<String>();
/// producer.when().online().await;
/// producer.send("hello, world".to_string()).await?;
///
/// assert_eq!(consumer.recv().await.as_deref(), Some("hello, world"));
/// # Ok(())
/// # }
/// ```
///
/// # Lost items
/// Under [`OnLag::Block`](super::OnLag::Block), the producer counts the items that it gives up in the metric
/// `mosaik.streams.producer.items.lost`, once for each consumer or share group. It logs each cause
/// at once, and then at most once a minute.
///
/// | `reason` | cause |
/// | --- | --- |
/// | `too_slow` | a consumer [stalled](super::Builder::with_stall_timeout) |
/// | `disconnected` | a consumer did not [reconnect](super::Builder::with_resume_window) while its items could be kept |
/// | `consumer_restarted` | a consumer's node was killed and started again |
/// | `not_allowed` | a consumer stopped meeting the producer's requirements |
/// | `no_member` | a share group's last member had no successor in time |
/// | `producer_ended` | the producer ended before delivery was confirmed |
/// | `consumer_left` | a consumer was dropped, shut down or switched producers, with items unread |
/// | `no_consumer` | the producer was online without any consumer, and retains nothing |
///
/// The last two are logged as information, the others as warnings. An item also counts if only its
/// acknowledgement was lost. Items sent after a consumer or share group was given up are added when
/// it returns.
///
/// # After the last handle
/// The node disconnects a consumer that then stops reading for 10 minutes, or for the [stall
/// timeout](super::Builder::with_stall_timeout) if that is longer. Under a lossy policy, the stall timeout
/// alone applies until all items have reached the consumer's node.
///
/// A shutdown transfers up to 32 MiB of remaining items to each consumer, even one that is not
/// reading. It stops waiting when all remaining consumers have been silent for the [departure
/// window](crate::discovery::Config::graceful_departure_window). Otherwise it goes on until a second
/// before the [shutdown timeout](crate::network::NetworkBuilder::with_shutdown_timeout). Items that
/// have not arrived by then are lost.
pub struct Producer<D> {
    pub(super) handle: Arc<ProducerOwner>,
    pub(super) codec: Codec<D>,
    /// An item that the sink took while online and could not pass on before the producer went
    /// offline.
    pub(super) parked: Option<BytesMut>,
    /// The key of this handle's waker, assigned when it first waits.
    pub(super) key: Option<u64>,
    /// The number of the frame up to which the flush that is under way waits.
    pub(super) flushing: Option<u64>,
    /// Something was sent since then, which the next flush must wait for.
    pub(super) sent: AtomicBool,
    /// The flushes of this handle, up to 255.
    pub(super) flushes: u8,
    /// This handle was closed as a sink.
    pub(super) closed: bool,
}

/// The owner of the stream, shared by a producer's clones. Dropping it ends the stream.
#[derive(Debug)]
pub(in crate::streams) struct ProducerOwner {
    pub(super) core: Arc<ProducerState>,
    /// None if the stream never was registered.
    registration: Option<Registration>,
}

impl ProducerOwner {
    /// A producer's shared part, and the worker that is to be run.
    pub(in crate::streams) fn new<D>(
        config: ProducerConfig,
        codec: Codec<D>,
        registration: Registration,
        discovery: Discovery,
        local: PeerId,
        epoch: u64,
        undelivered: Option<UndeliveredSink>,
    ) -> (Self, Worker) {
        // A tokio channel would allocate more than 1 KB up front.
        let (requests, receiver) = channel();

        // All producers of a series share one epoch, so that their positions match.
        let epoch = match config.series {
            Some((series, _)) => {
                let [a, b, c, d, e, f, g, h, ..] = *series.as_bytes();
                u64::from_be_bytes([a, b, c, d, e, f, g, h])
            }
            None => epoch,
        };

        let core = ProducerState::new(config, epoch, codec.schema(), requests, undelivered);
        let core = Arc::new(core.with_leaving(registration.leaving()));
        let worker = Worker::new(core.clone(), receiver, discovery, local);
        (Self { core, registration: Some(registration) }, worker)
    }

    /// The handle of a producer that could not be opened: every send fails.
    fn closed(stream_id: StreamId) -> Self {
        let config = ProducerConfig::new(stream_id, NetworkId::zero());
        let (requests, _) = channel();
        let core = Arc::new(ProducerState::new(config, 0, None, requests, None));
        core.end();
        core.close();
        core.roster.close();
        Self { core, registration: None }
    }

    /// Polls a future in the node's runtime context, so that timers work under any executor.
    async fn entered<F: Future>(&self, future: F) -> F::Output {
        match self.registration.as_ref().and_then(Registration::tasks) {
            Some(tasks) => tasks.entered(future).await,
            None => future.await,
        }
    }

    pub(in crate::streams) fn core(&self) -> &Arc<ProducerState> {
        &self.core
    }

    /// Pushes a frame without waiting for capacity.
    fn try_push(&self, frame: &mut BytesMut) -> Result<(), FramePushError> {
        match self.core.push(frame, CapacityCheck::Everybody, PushMode::Flush) {
            Err(FramePushError::Full) => {
                // The window may be full of unflushed frames.
                self.core.flush();
                self.core.push(frame, CapacityCheck::Awaited, PushMode::Flush)
            }
            pushed => pushed,
        }
    }

    /// Takes no more items. What was fed and not flushed counts as sent.
    pub(in crate::streams) fn close(&self) {
        self.core.flush();
        self.core.close();
    }

    /// The channels to the current consumers.
    pub(in crate::streams) fn channels(&self) -> impl Iterator<Item = ChannelInfo> + use<> {
        self.core.channels.iter()
    }
}

impl Drop for ProducerOwner {
    fn drop(&mut self) {
        if let Some(registration) = self.registration.take() {
            registration.end();
        }
        // Items that were fed but not flushed are still sent.
        self.core.flush();
        self.core.end();
    }
}

impl<D> Producer<D> {
    pub(in crate::streams) fn new(handle: Arc<ProducerOwner>, codec: Codec<D>) -> Self {
        Self {
            handle,
            codec,
            parked: None,
            key: None,
            flushing: None,
            sent: AtomicBool::new(false),
            flushes: 0,
            closed: false,
        }
    }

    /// Unwraps a builder's result into the new or the existing producer. On any other error, such
    /// as a type mismatch, logs it and returns a closed producer.
    pub(crate) fn opened(built: Result<Self, BuilderError<D>>) -> Self {
        let error = match built {
            Ok(producer) | Err(BuilderError::AlreadyExists(producer)) => return producer,
            Err(error) => error,
        };

        tracing::error!(%error, "a producer could not be opened; its sends fail");
        let mut closed =
            Self::new(Arc::new(ProducerOwner::closed(error.stream_id())), Codec::none());
        closed.closed = true;
        closed
    }

    /// The stream.
    #[must_use]
    pub fn stream_id(&self) -> &StreamId {
        &self.handle.core.config.stream_id
    }

    /// The producer's awaitable conditions.
    #[must_use]
    pub fn when(&self) -> &When {
        &self.handle.core.when
    }

    /// The producer's configuration.
    #[must_use]
    pub fn config(&self) -> &ProducerConfig {
        &self.handle.core.config
    }

    /// Returns true if the `online_when` condition is met: by default, if a consumer is subscribed.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.when().is_online()
    }

    /// The channels to the current consumers.
    pub fn consumers(&self) -> impl Iterator<Item = ChannelInfo> + use<D> {
        self.handle.core.channels.iter()
    }

    /// Sends an item to all consumers; waits while the producer is offline or the slowest consumer
    /// is too far behind. It does not wait until the item is received:
    /// [`Network::shutdown`](crate::Network::shutdown) does, so call that before the program ends.
    ///
    /// Cancel safe: a send that is dropped before it returns has sent nothing, and trying again
    /// doubles nothing. The item is dropped with it: in `select!`, send a clone.
    ///
    /// # Errors
    /// [`SendError::Closed`], [`SendError::Encoding`], [`SendError::TooLarge`]; the item was not
    /// sent and is in the error.
    pub async fn send(&self, item: D) -> Result<(), SendError<D>> {
        let core = &self.handle.core;
        let mut waiter = SendWaiter { core, key: None };
        loop {
            if self.closed || poll_fn(|cx| core.poll_ready(&mut waiter.key, cx)).await.is_err() {
                return Err(SendError::Closed(Some(item)));
            }

            let pushed = self.with_encoded(&item, |frame| {
                core.push(frame, CapacityCheck::Nobody, PushMode::Flush)
            });
            match pushed {
                Ok(Ok(())) => return Ok(()),
                // It went offline in between: wait again.
                Ok(Err(FramePushError::Offline | FramePushError::Full)) => {}
                Ok(Err(FramePushError::Closed)) => return Err(SendError::Closed(Some(item))),
                Err(refused) => return Err(refused.with(item)),
            }
        }
    }

    /// Sends an item as [`send`](Producer::send) does, but waits at most `limit`: not at all if the
    /// time is zero, for ever if it is `Duration::MAX`. The way out of a cycle of nodes that wait
    /// for each other. Cancel safe as [`send`](Producer::send) is.
    ///
    /// ```no_run
    /// # async fn example(producer: mosaik::streams::Producer<u64>) -> anyhow::Result<()> {
    /// use std::time::Duration;
    ///
    /// use mosaik::streams::producer::SendError;
    ///
    /// match producer.send_timeout(7, Duration::from_secs(1)).await {
    ///     Err(SendError::Full(item) | SendError::Offline(item)) => println!("{item} was not sent"),
    ///     sent => sent?,
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of [`try_send`](Producer::try_send): after the time, [`SendError::Offline`] or
    /// [`SendError::Full`]. The item was not sent and is in the error.
    pub async fn send_timeout(&self, item: D, limit: Duration) -> Result<(), SendError<D>> {
        let core = &self.handle.core;
        let deadline = after(limit);
        let mut waiter = SendWaiter { core, key: None };
        let mut item = item;

        loop {
            let ready = poll_fn(|cx| core.poll_ready(&mut waiter.key, cx));
            let in_time = self.handle.entered(async { timeout_at(deadline, ready).await.is_ok() });
            let in_time = in_time.await;
            match self.try_send(item) {
                // Another sender took the capacity first.
                Err(SendError::Offline(back) | SendError::Full(back))
                    if in_time && Instant::now() < deadline =>
                {
                    item = back;
                }
                sent => return sent,
            }
        }
    }

    /// Sends an item to all consumers, or fails without waiting.
    ///
    /// # Errors
    /// [`SendError::Offline`], [`SendError::Full`], [`SendError::Closed`],
    /// [`SendError::Encoding`], [`SendError::TooLarge`]; the item was not sent and is in the
    /// error.
    pub fn try_send(&self, item: D) -> Result<(), SendError<D>> {
        if self.closed {
            return Err(SendError::Closed(Some(item)));
        }

        match self.with_encoded(&item, |frame| self.handle.try_push(frame)) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(FramePushError::Offline)) => Err(SendError::Offline(item)),
            Ok(Err(FramePushError::Full)) => Err(SendError::Full(item)),
            Ok(Err(FramePushError::Closed)) => Err(SendError::Closed(Some(item))),
            Err(refused) => Err(refused.with(item)),
        }
    }

    /// Encodes the item after [`MAX_PREFIX`] free bytes, and passes the buffer to `then`.
    pub(super) fn with_encoded<T>(
        &self,
        item: &D,
        then: impl FnOnce(&mut BytesMut) -> T,
    ) -> Result<T, ItemError> {
        // An item whose encoding sends another one finds an empty scratch, not a locked one.
        let mut frame = SCRATCH.take();
        frame.clear();
        frame.extend_from_slice(&[0; MAX_PREFIX]);
        self.codec.encode(item, &mut frame).map_err(ItemError::Encoding)?;
        self.sent.store(true, Ordering::Relaxed);

        let bytes = frame.len() - MAX_PREFIX;
        if bytes > MAX_ITEM_BYTES {
            return Err(ItemError::TooLarge(bytes));
        }

        let out = then(&mut frame);
        if frame.capacity() == 0 {
            // It was long and was taken as it is; the next one may be as long.
            frame.reserve((bytes + MAX_PREFIX).min(SCRATCH_KEPT_BYTES));
        }
        if frame.capacity() <= SCRATCH_KEPT_BYTES {
            SCRATCH.set(frame);
        }
        Ok(out)
    }
}

/// The waker registration of one `send`, removed on drop.
struct SendWaiter<'a> {
    pub(super) core: &'a ProducerState,
    pub(super) key: Option<u64>,
}

impl Drop for SendWaiter<'_> {
    fn drop(&mut self) {
        self.core.forget(self.key);
    }
}

/// The reason why an item can never be sent.
pub(super) enum ItemError {
    Encoding(crate::streams::CodecError),
    TooLarge(usize),
}

impl ItemError {
    pub(super) fn with<D>(self, item: D) -> SendError<D> {
        match self {
            Self::Encoding(error) => SendError::Encoding(item, error),
            Self::TooLarge(bytes) => {
                SendError::TooLarge { datum: item, bytes, limit: MAX_ITEM_BYTES }
            }
        }
    }
}

impl<D> Drop for Producer<D> {
    fn drop(&mut self) {
        if let Some(frame) = self.parked.take() {
            self.handle.core.push_last(frame);
        }
        self.handle.core.forget(self.key);
    }
}

impl<D> Clone for Producer<D> {
    /// Another handle to the same stream.
    fn clone(&self) -> Self {
        let mut clone = Self::new(self.handle.clone(), self.codec);
        clone.closed = self.closed;
        clone
    }
}

impl<D> fmt::Debug for Producer<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("stream_id", self.stream_id())
            .field("is_online", &self.is_online())
            .field("consumers", &self.consumers().count())
            .finish_non_exhaustive()
    }
}
