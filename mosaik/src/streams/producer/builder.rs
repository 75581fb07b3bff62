//! The builder of a producer.

use std::{any::TypeId, ops::Deref, sync::Arc, time::Duration};

use tokio::sync::mpsc::UnboundedSender;

use super::{BuilderError, OnLag, OnlineWhen, Producer, ProducerConfig, UndeliveredSink};
use crate::{
    discovery::PeerInfo,
    eligibility::Conditions,
    id::{StreamId, UniqueId},
    schema::{Datum, Payload},
    streams::{
        Streams,
        codec::{Codec, name_of},
        declared::{DeclaredItemType, TypeOptions},
        requirement_id::{RequirementId, RequirementIds},
    },
    tickets::{self, TicketValidator, ZoneRef},
};

/// The highest start of a series; higher ones are clamped, so that item numbers cannot overflow.
const LAST_OF_SERIES: u64 = 1 << 62;

/// Builds a [`Producer`].
///
/// A type that has a stream name of its own (a [`Datum`]) can be built at once; any other type
/// with serde's traits after [`with_stream_id`](BySerde::with_stream_id).
#[derive(derive_more::Debug)]
#[must_use = "nothing is produced before `build`"]
pub struct Builder<'s, D, S = Unnamed> {
    options: BySerde<'s, D>,
    #[debug(skip)]
    state: S,
}

/// State of a [`Builder`] whose stream has the name of its type, if that has one.
#[derive(Clone, Copy, Debug)]
pub struct Unnamed;

/// State of a [`Builder`] whose stream has a name: how to encode is settled with it.
#[derive(Debug)]
pub struct Named<D>(Codec<D>);

impl<D> Named<D> {
    pub(in crate::streams) fn new(codec: Codec<D>) -> Self {
        Self(codec)
    }

    pub(in crate::streams) fn codec(&self) -> Codec<D> {
        self.0
    }
}

/// The part of a [`Builder`] that accepts types without a stream name.
#[derive(derive_more::Debug)]
pub struct BySerde<'s, D> {
    #[debug(skip)]
    streams: &'s Streams,
    config: ProducerConfig,
    #[debug(skip)]
    choices: ProducerChoices,
    #[debug(skip)]
    undelivered: Option<UnboundedSender<D>>,
}

/// The builder's values for the options that the item type may declare too. The type is known to have
/// a declaration only when the stream is named, so they are merged last.
#[derive(Clone, Default)]
struct ProducerChoices {
    of_type: Option<TypeOptions>,
    buffer_size: Option<usize>,
    on_lag: Option<OnLag>,
    retain: Option<usize>,
    max_consumers: Option<usize>,
    online_when: Option<OnlineWhen>,
    required: RequirementIds,
}

impl ProducerChoices {
    /// Sets the declared options and then these. Returns the requirements of both.
    fn apply(mut self, streams: &Streams, config: &mut ProducerConfig) -> RequirementIds {
        if let Some(of_type) = self.of_type
            && of_type.stream_id == config.stream_id
        {
            let declared = (of_type.producer)(Builder::new(streams)).options;
            config.require.extend(declared.config.require);
            config.ticket_validators.extend(declared.config.ticket_validators);
            self.required.declared.extend(declared.choices.apply(streams, config).all());
        }

        config.buffer_size = self.buffer_size.unwrap_or(config.buffer_size);
        config.on_lag = self.on_lag.unwrap_or(config.on_lag);
        config.retain = self.retain.unwrap_or(config.retain);
        config.max_consumers = self.max_consumers.unwrap_or(config.max_consumers);
        if let Some(online_when) = self.online_when {
            config.online_when = online_when;
        }
        self.required
    }
}

impl<'s, D> Builder<'s, D, Unnamed> {
    pub(in crate::streams) fn new(streams: &'s Streams) -> Self {
        // The id is set when the stream gets its name.
        let config = ProducerConfig::new(StreamId::zero(), streams.network_id());
        let choices = ProducerChoices::default();
        Self { options: BySerde { streams, config, choices, undelivered: None }, state: Unnamed }
    }

    /// Builds the producer of the type's own stream, and announces it: consumers find it from now
    /// on.
    ///
    /// # Errors
    /// [`BuilderError::AlreadyExists`] with the producer of this stream, if there is one on this
    /// node; [`BuilderError::TypeMismatch`] if it is of another type;
    /// [`BuilderError::RequirementMismatch`] if it lacks a requirement that is declared for this one;
    /// [`BuilderError::NotAnnounced`] if the node's record would become too large.
    pub fn build(self) -> Result<Producer<D>, BuilderError<D>>
    where
        D: Datum,
    {
        self.of_datum(None).build()
    }

    pub(in crate::streams) fn of_datum(self, id: Option<StreamId>) -> Builder<'s, D, Named<D>>
    where
        D: Datum,
    {
        let mut options = self.options;
        let (id, name) = name_of::<D>(id);
        options.config = options.config.with_stream(id, name);
        options.config.zone = options.config.zone.or_else(ZoneRef::of::<D>);
        options.choices.of_type = TypeOptions::of::<D>();
        Builder { options, state: Named::new(Codec::of_datum()) }
    }
}

impl<'s, D: Datum> Builder<'s, D, Unnamed> {
    /// Names the stream. Default: the type's own name.
    pub fn with_stream_id(self, id: impl Into<StreamId>) -> Builder<'s, D, Named<D>> {
        self.of_datum(Some(id.into()))
    }
}

/// Reached by types without a stream name only: for the others the method above comes first.
impl<'s, D> Deref for Builder<'s, D, Unnamed> {
    type Target = BySerde<'s, D>;

    fn deref(&self) -> &Self::Target {
        &self.options
    }
}

impl<'s, D> BySerde<'s, D> {
    /// Names the stream of a type that has no name of its own.
    pub fn with_stream_id(&self, id: impl Into<StreamId>) -> Builder<'s, D, Named<D>>
    where
        D: Payload,
    {
        let id = id.into();
        let mut config = self.config.clone().with_stream(id, id.name().into());
        let (of_type, zone) = DeclaredItemType::find(TypeId::of::<D>(), id);
        config.zone = config.zone.or(zone);

        let options = BySerde {
            streams: self.streams,
            config,
            choices: ProducerChoices { of_type, ..self.choices.clone() },
            undelivered: self.undelivered.clone(),
        };
        Builder { options, state: Named::new(Codec::of_payload()) }
    }
}

impl<D> Builder<'_, D, Named<D>> {
    /// Names the stream differently.
    pub fn with_stream_id(mut self, id: impl Into<StreamId>) -> Self {
        let id = id.into();
        self.options.config = self.options.config.with_stream(id, id.name().into());
        self
    }

    /// Builds the producer and announces the stream: consumers find it from now on.
    ///
    /// # Errors
    /// [`BuilderError::AlreadyExists`] with the producer of this stream, if there is one on this
    /// node; [`BuilderError::TypeMismatch`] if it is of another type;
    /// [`BuilderError::RequirementMismatch`] if it lacks a requirement that is declared for this one;
    /// [`BuilderError::NotAnnounced`] if the node's record would become too large.
    pub fn build(self) -> Result<Producer<D>, BuilderError<D>>
    where
        D: Send + 'static,
    {
        let BySerde { streams, mut config, choices, undelivered } = self.options;
        let required = choices.apply(streams, &mut config);

        let zone = config.zone.take();
        let zone = streams.enter(zone, &mut config.stream_id, &mut config.ticket_validators);
        config.entered_zone = zone;

        let codec = self.state.codec().in_zone(zone);
        let undelivered = undelivered.map(|sink| UndeliveredSink::new(sink, codec));
        streams.open_producer(config, &required, codec, undelivered)
    }
}

impl<D, S> Builder<'_, D, S> {
    /// Serves only consumers for which the predicate holds; several must all hold. Checked again
    /// whenever the consumer's record changes, or tickets that it names have arrived: one that does
    /// not pass any more is cut.
    ///
    /// A predicate sees the connection's current round-trip time. A change in it does not trigger a
    /// new check, so a consumer near a limit is not repeatedly cut and admitted.
    ///
    /// If the predicate panics, the consumer is refused. A refused consumer retries at least every
    /// 30 s.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// let indoor = mosaik::tag!("indoor");
    /// let builder = network.streams().producer::<String>();
    /// let producer = builder.require(move |peer| peer.tags().contains(&indoor)).build()?;
    /// # Ok(()) }
    /// ```
    #[track_caller]
    pub fn require<F>(mut self, predicate: F) -> Self
    where
        F: Fn(&PeerInfo) -> bool + Send + Sync + 'static,
    {
        self.options.choices.required.added.push(RequirementId::of_predicate::<F>());
        self.options.config.require.push(Arc::new(predicate));
        self
    }

    /// Serves only consumers one of whose tickets this validator passes; several must all be
    /// passed. Checked again when the consumer's tickets change and at the moment they expire: one
    /// that does not pass any more is cut. Tickets that are replaced before they expire interrupt
    /// nothing.
    pub fn require_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.options.choices.required.added.extend(RequirementId::of_validator(&validator));
        self.options.config.ticket_validators.push(tickets::required(validator));
        self
    }

    /// Marks the requirements so far as those of a declaration.
    #[doc(hidden)]
    pub fn __declared(mut self) -> Self {
        let required = &mut self.options.choices.required;
        required.declared.append(&mut required.added);
        self
    }

    /// Puts this end into a trust zone: a [`TrustZone`](crate::tickets::TrustZone), or the name of
    /// one that is [defined](crate::Network::zones). The stream is one of that zone then, apart
    /// from those of the same name elsewhere, and both ends require of each other what the zone
    /// requires.
    pub fn zone(mut self, zone: impl Into<ZoneRef>) -> Self {
        self.options.config.zone = Some(zone.into());
        self
    }

    /// Sets the condition for being online. Default: at least one consumer is connected.
    ///
    /// While it is offline sends wait, and `try_send` fails.
    pub fn online_when<F>(mut self, condition: F) -> Self
    where
        F: Fn(Conditions) -> Conditions + Send + Sync + 'static,
    {
        self.options.choices.online_when = Some(Arc::new(condition));
        self
    }

    /// Sets the number of items that a consumer may lag before [`on_lag`](Builder::on_lag)
    /// applies. Default 1,024; at least 1. The lag is also limited to 4 MiB of encoded items.
    pub fn with_buffer_size(mut self, items: usize) -> Self {
        self.options.choices.buffer_size = Some(items);
        self
    }

    /// Sets the policy for a consumer that lags by more than
    /// [`with_buffer_size`](Builder::with_buffer_size). Default: the producer waits for it.
    ///
    /// For a share group, [`OnLag::Disconnect`] acts like [`OnLag::DropOldest`], because the
    /// backlog belongs to no single member.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// use mosaik::streams::producer::OnLag;
    ///
    /// let ticks = network.streams().producer::<u64>().on_lag(OnLag::DropOldest).build()?;
    /// # Ok(()) }
    /// ```
    pub fn on_lag(mut self, on_lag: OnLag) -> Self {
        self.options.choices.on_lag = Some(on_lag);
        self
    }

    /// Sets the number of recent items sent to a late consumer, up to 16 MiB. Default 0: it
    /// gets only new items. Only items sent while the producer was online count; see
    /// [`online_when`](Builder::online_when).
    ///
    /// A share group gets each item once, so these go only to its first member to connect.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// let builder = network.streams().producer::<u64>();
    /// let price = builder.retain(1).online_when(|consumers| consumers.minimum_of(0)).build()?;
    /// price.send(100).await?; // also for consumers that come later
    /// # Ok(()) }
    /// ```
    pub fn retain(mut self, items: usize) -> Self {
        self.options.choices.retain = Some(items);
        self
    }

    /// This producer is one of several, on as many nodes, that send the same items in the same
    /// order; the next one is number `next` of them, counted from 0 and below 2^62.
    ///
    /// A consumer that [prefers](crate::streams::consumer::Builder::prefer) one of them switches to
    /// another with no gap and no duplicate, provided that one [retains](Builder::retain) the
    /// items it still needs. The program must ensure that the items are the same.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// let builder = network.streams().producer::<u64>();
    /// let prices = builder.in_series("prices of today", 0).retain(10_000).build()?;
    /// # Ok(()) }
    /// ```
    pub fn in_series(mut self, series: impl Into<UniqueId>, next: u64) -> Self {
        self.options.config.series = Some((series.into(), next.min(LAST_OF_SERIES)));
        self
    }

    /// Sets exactly how long a consumer's position is kept after the producer notices that its
    /// connection broke. Within that time the consumer resumes with no gap and no duplicate. Zero
    /// keeps nothing, `Duration::MAX` keeps it for ever.
    ///
    /// Meanwhile the consumer does not count as subscribed. Under [`OnLag::Block`] the producer
    /// waits for it when its window is full; if other consumers are connected, only at 32 MiB or
    /// 500,000 items. A share group is kept for as long after its last member has left.
    ///
    /// If this is not set, the window is 10 s. After it, a reliable producer without an undelivered sink
    /// waits no more, but still keeps up to 32 MiB or 500,000 items, until discovery
    /// [forgets](crate::discovery::Config::purge_after) the consumer's node. It also keeps a share group
    /// [longer](crate::streams::consumer::Builder::in_group).
    ///
    /// The other consumers pause for about a second at most, in which the producer finds that the
    /// consumer's node is silent. Outside a share group, nothing is kept for a consumer whose
    /// handle was dropped, or whose node has left or restarted.
    pub fn with_resume_window(mut self, window: Duration) -> Self {
        self.options.config.resume_window = window;
        self.options.config.successor_window = Duration::ZERO;
        self
    }

    /// Sets how long, under [`OnLag::Block`], a consumer that makes no progress may leave other
    /// consumers without items. Default 30 s; at least 100 ms. One that holds up only the producer
    /// is waited for; [`Producer::send_timeout`] limits that wait.
    ///
    /// The consumer is then cut with [`TooSlow`](crate::transport::CloseReason::TooSlow), and
    /// resubscribes for new items only. No new consumer of that peer can hold up others until one
    /// has taken something. Those consumers may miss items meanwhile, a share group only beyond
    /// 32 MiB or 500,000 of them.
    ///
    /// Under the other policies, the timeout applies after the last handle is dropped, to a
    /// consumer with items still to be sent.
    pub fn with_stall_timeout(mut self, timeout: Duration) -> Self {
        self.options.config.stall_timeout = timeout;
        self
    }

    /// Sets a sink for items that the producer discards although no consumer's application has
    /// taken them: because no consumer is subscribed, all skipped them, the last one's resume
    /// window passed, or the producer ended. With [`retain`](Builder::retain) they reach the sink
    /// when they are no longer retained.
    ///
    /// They are decoded from what was sent. An item that a consumer took and whose acknowledgement
    /// was lost with the connection comes out too.
    pub fn with_undelivered_sink(mut self, sink: UnboundedSender<D>) -> Self {
        self.options.undelivered = Some(sink);
        self
    }

    /// Limits the number of consumers served at once; others wait until one leaves. Default:
    /// unlimited, except for a limit of 64 per peer.
    pub fn with_max_consumers(mut self, consumers: usize) -> Self {
        self.options.choices.max_consumers = Some(consumers);
        self
    }
}
