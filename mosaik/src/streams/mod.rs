//! Typed publish and subscribe: producers announce a stream, consumers find and follow it.
//!
//! A stream is known by an id, which comes from the name in `#[mosaik::stream("some.name")]` or is
//! given to a builder. Every consumer gets every item of every producer, in the order of each
//! producer, at the speed of the slowest: see [`Producer`] for backpressure.
//!
//! A producer is online when a consumer is subscribed:
//!
//! ```
//! # use mosaik::{Network, futures::StreamExt};
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> anyhow::Result<()> {
//! # let network = Network::builder("docs-online").offline().build().await?;
//! # let other = Network::builder("docs-online").offline().build().await?;
//! # let mut consumer = other.streams().consume::<String>();
//! let producer = network.streams().produce::<String>();
//! producer.when().online().await;
//! producer.send("hello, world".to_string()).await?;            // futures::SinkExt
//! # assert_eq!(consumer.next().await.as_deref(), Some("hello, world"));
//! # Ok(())
//! # }
//! ```
//!
//! From one node to another:
//!
//! ```
//! # use mosaik::{Network, futures::{SinkExt, StreamExt}};
//! # #[mosaik::stream]
//! # #[derive(Debug, PartialEq)]
//! # struct SensorReading { temp: f64 }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> anyhow::Result<()> {
//! # let n0 = Network::builder("docs-readings").offline().build().await?;
//! # let n1 = Network::builder("docs-readings").offline().build().await?;
//! let mut producer = n0.streams().produce::<SensorReading>();
//! let mut consumer = n1.streams().consume::<SensorReading>();
//! producer.when().subscribed().minimum_of(1).await;
//! SinkExt::send(&mut producer, SensorReading { temp: 21.5 }).await?;    // or producer.send(..)
//! let reading = consumer.next().await.unwrap();
//! # assert_eq!(reading, SensorReading { temp: 21.5 });
//! # Ok(())
//! # }
//! ```

mod absence;
mod codec;
mod config;
pub mod consumer;
pub(crate) mod declared;
mod error;
mod frames;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod leaving;
mod meter;
pub mod producer;
mod protocol;
mod registry;
mod requirement_id;
mod serve;
mod status;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc, time::Duration};

/// The crate of backoffs that [`ConfigBuilder::with_backoff`] takes.
pub use backon as backoff;

use self::{
    codec::Codec,
    consumer::{
        ConsumerConfig,
        report::{ConsumerList, ConsumerReport},
    },
    producer::{ProducerConfig, ProducerTap, UndeliveredSink, report::ProducerReport},
    registry::ProducerRegistry,
    requirement_id::RequirementIds,
};
pub use self::{
    codec::CodecError,
    config::{BackoffFactory, Config, ConfigBuilder, ConfigBuilderError},
    consumer::handle::Consumer,
    declared::{DeclaredConsumer, DeclaredProducer},
    error::SubscribeError,
    producer::{
        builder::{Named, Unnamed},
        handle::Producer,
    },
    status::{ChannelInfo, State, Stats, When},
};
use crate::{
    discovery::Discovery,
    id::{NetworkId, PeerId, StreamId},
    lifecycle::Shutdown,
    schema::{Datum, declaration::Declarations, sealed::ZoneLabel},
    system::{random::Random, tasks::Tasks},
    telemetry::Meters,
    tickets::{TicketValidator, ZoneRef, Zones},
    transport::{StreamKind, Transport},
};
pub use crate::{eligibility::Conditions, schema::Difference as SchemaDifference};

/// The dependencies of [`Streams`].
#[derive(Debug)]
pub(crate) struct StreamsParts {
    /// Not yet listening: the handler of subscriptions is set here.
    pub(crate) transport: Transport,
    pub(crate) discovery: Discovery,
    /// Cancelled before the connections are closed.
    pub(crate) tasks: Tasks,
    pub(crate) shutdown: Shutdown,
    pub(crate) random: Random,
    pub(crate) config: Config,
    pub(crate) local: PeerId,
    pub(crate) network_id: NetworkId,
    pub(crate) telemetry: Meters,
    pub(crate) zones: Zones,
}

/// The streams of a node: where producers and consumers are opened. Cheap to clone.
///
/// It is handed out by the network; what is opened lives until its last handle is dropped, or the
/// network is.
#[derive(Clone)]
pub struct Streams(Arc<StreamsState>);

struct StreamsState {
    transport: Transport,
    discovery: Discovery,
    tasks: Tasks,
    shutdown: Shutdown,
    random: Random,
    config: Config,
    network_id: NetworkId,
    registry: Arc<ProducerRegistry>,
    consumed: ConsumerList,
    telemetry: Meters,
    zones: Zones,
}

impl Streams {
    /// Starts to serve subscription requests.
    pub(crate) fn start(parts: StreamsParts) -> Self {
        let StreamsParts { transport, discovery, tasks, random, config, local, .. } = parts;
        let network_id = parts.network_id;
        let telemetry = parts.telemetry;
        let zones = parts.zones;

        let registry = Arc::new(ProducerRegistry::new(
            discovery.clone(),
            local,
            random.clone(),
            tasks.clone(),
            telemetry.clone(),
        ));

        // The transport never drops its handlers: a strong reference would form a cycle.
        let known = Arc::downgrade(&registry);
        transport.serve(StreamKind::Subscribe, move |link, send, recv| {
            serve::handle_request(known.clone(), link, send, recv)
        });

        Self(Arc::new(StreamsState {
            transport,
            discovery,
            tasks,
            shutdown: parts.shutdown,
            random,
            config,
            network_id,
            registry,
            consumed: ConsumerList::default(),
            telemetry,
            zones,
        }))
    }

    /// Produces the stream of a type. If this node does so already, the producer is the same one;
    /// see [`Streams::producer`] for options and errors.
    ///
    /// If the stream is produced here with another type, or without a requirement that the type
    /// declares, the error is logged and all sends fail with
    /// [`SendError::Closed`](producer::SendError::Closed).
    #[must_use]
    pub fn produce<D: Datum>(&self) -> Producer<D> {
        Producer::opened(self.producer::<D>().build())
    }

    /// Begins to build a producer, with options. Those that `#[mosaik::stream]` declares for the type's
    /// own stream hold too: the builder adds to their requirements, and can replace the other values.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// let builder = network.streams().producer::<(u32, String)>();
    /// let lines = builder.with_stream_id("log.lines").build()?;
    /// lines.send((1, "started".into())).await?;
    /// # Ok(()) }
    /// ```
    pub fn producer<D>(&self) -> producer::Builder<'_, D> {
        producer::Builder::new(self)
    }

    /// Begins to build a producer with the id and the options of a declaration, which need not be the
    /// item type.
    pub fn producer_for<S: DeclaredProducer>(&self) -> S::ProducerBuilder<'_> {
        S::__producer_builder(self)
    }

    /// Consumes the stream of a type; see [`Streams::consumer`] for options.
    #[must_use]
    pub fn consume<D: Datum>(&self) -> Consumer<D> {
        self.consumer::<D>().build()
    }

    /// Begins to build a consumer, with options. Declared ones hold as for a [producer](Self::producer).
    pub fn consumer<D>(&self) -> consumer::Builder<'_, D> {
        consumer::Builder::new(self)
    }

    /// Like [`Streams::producer_for`], for a consumer.
    pub fn consumer_for<S: DeclaredConsumer>(&self) -> S::ConsumerBuilder<'_> {
        S::__consumer_builder(self)
    }

    /// Ends all producers and waits until their consumers have received what was sent, or hold it
    /// in memory; as long as they report something at least once in each `window`, with a bound.
    pub(crate) async fn depart(&self, window: Duration) {
        self.0.registry.depart(window).await;
    }

    /// Lists the consumers of every stream that this node produces.
    pub(crate) fn consumers_of_all(&self) -> Vec<(StreamId, PeerId)> {
        self.0.registry.consumers()
    }

    /// Lists the producers of every stream that this node consumes.
    pub(crate) fn producers_of_all(&self) -> Vec<(StreamId, PeerId)> {
        let channels = self.0.consumed.channels();
        channels.map(|channel| (*channel.stream_id(), *channel.producer_id())).collect()
    }

    pub(crate) fn producer_reports(&self, declarations: &mut Declarations) -> Vec<ProducerReport> {
        self.0
            .registry
            .handles()
            .map(|handle| ProducerReport::of(handle.core(), declarations))
            .collect()
    }

    pub(crate) fn consumer_reports(&self, declarations: &mut Declarations) -> Vec<ConsumerReport> {
        self.0.consumed.reports(declarations)
    }

    /// Returns a tap for up to `capacity` items, if this node produces the stream.
    pub(crate) fn tap(&self, stream: &StreamId, capacity: usize) -> Option<ProducerTap> {
        Some(ProducerTap::new(self.0.registry.get(stream)?, capacity))
    }

    fn network_id(&self) -> NetworkId {
        self.0.network_id
    }

    fn config(&self) -> &Config {
        &self.0.config
    }

    /// Puts an end of a stream into `zone`, if there is one: derives the zone's stream id and adds
    /// the zone's validators.
    fn enter(
        &self,
        zone: Option<ZoneRef>,
        stream: &mut StreamId,
        validators: &mut Vec<Arc<dyn TicketValidator>>,
    ) -> Option<&'static ZoneLabel> {
        let zone = self.0.zones.enter(&zone?);
        *stream = stream.derive(zone.digest().as_bytes());
        validators.extend(zone.validators());
        Some(zone.label())
    }

    fn open_producer<D: 'static>(
        &self,
        config: ProducerConfig,
        required: &RequirementIds,
        codec: Codec<D>,
        undelivered: Option<UndeliveredSink>,
    ) -> Result<Producer<D>, producer::BuilderError<D>> {
        self.0.registry.open(config, required, codec, undelivered)
    }

    fn open_consumer<D>(&self, config: ConsumerConfig, codec: Codec<D>) -> Consumer<D> {
        let inner = &self.0;
        let consumer = Consumer::open(config, codec, inner);
        inner.consumed.add(&consumer);
        consumer
    }
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams").field("registry", &self.0.registry).finish_non_exhaustive()
    }
}
