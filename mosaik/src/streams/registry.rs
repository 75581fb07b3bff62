//! The registry of the streams that this node produces, with one shared producer for each.

use std::{
    any::TypeId,
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::{
    codec::Codec,
    leaving::StreamsDeparture,
    meter::UnservedMeter,
    producer::{
        BuilderError, Producer, ProducerConfig, ProducerOwner, ProducerState, UndeliveredSink,
        Worker,
    },
    requirement_id::{RequirementId, RequirementIds},
};
use crate::{
    discovery::{Discovery, PeerInfo},
    id::{PeerId, StreamId},
    schema::Schema,
    system::{random::Random, tasks::Tasks},
    telemetry::Meters,
    util::sync::Mutex,
};

pub(super) struct ProducerRegistry {
    producers: Mutex<Producers>,
    next_number: AtomicU64,
    discovery: Discovery,
    local: PeerId,
    random: Random,
    tasks: Tasks,
    telemetry: Meters,
    leaving: StreamsDeparture,
    /// Counts subscriptions refused before they reach a producer.
    pub(super) unserved: Arc<UnservedMeter>,
}

#[derive(Debug, Default)]
struct Producers(BTreeMap<StreamId, RegisteredProducer>);

#[derive(Debug)]
struct RegisteredProducer {
    number: u64,
    handle: Weak<ProducerOwner>,
    item: TypeId,
    item_name: &'static str,
    required: Box<[RequirementId]>,
}

impl RegisteredProducer {
    fn new<D: 'static>(
        number: u64,
        handle: &Arc<ProducerOwner>,
        required: &RequirementIds,
    ) -> Self {
        let item = TypeId::of::<D>();
        let item_name = std::any::type_name::<D>();
        Self {
            number,
            handle: Arc::downgrade(handle),
            item,
            item_name,
            required: required.all().collect(),
        }
    }
}

/// The producer that a stream has already. It must not be dropped while the registry is locked: it
/// would lock it again.
struct ExistingProducer {
    handle: Arc<ProducerOwner>,
    /// The name of its type, if that is not the one that was asked for.
    other: Option<&'static str>,
    /// A requirement that the new handle declares, and that it lacks.
    lacking: Option<RequirementId>,
}

impl Producers {
    fn found<D: 'static>(
        &self,
        stream: &StreamId,
        required: &RequirementIds,
    ) -> Option<ExistingProducer> {
        let registered = self.0.get(stream)?;
        let is_other = registered.item != TypeId::of::<D>();
        let other = is_other.then_some(registered.item_name);
        let lacking =
            required.declared.iter().copied().find(|id| !registered.required.contains(id));
        Some(ExistingProducer { handle: registered.handle.upgrade()?, other, lacking })
    }
}

impl ExistingProducer {
    fn into_error<D>(self, stream_id: StreamId, codec: Codec<D>) -> BuilderError<D> {
        match (self.other, self.lacking) {
            (Some(existing), _) => BuilderError::TypeMismatch {
                stream_id,
                existing,
                requested: std::any::type_name::<D>(),
            },
            (None, Some(lacking)) => {
                BuilderError::RequirementMismatch { stream_id, option: lacking.option() }
            }
            (None, None) => BuilderError::AlreadyExists(Producer::new(self.handle, codec)),
        }
    }
}

/// A producer's registration, which it uses to withdraw its stream.
#[derive(Debug)]
pub(super) struct Registration {
    registry: Weak<ProducerRegistry>,
    stream: StreamId,
    number: u64,
    leaving: StreamsDeparture,
}

impl Registration {
    /// The departure of the node.
    pub(super) fn leaving(&self) -> &StreamsDeparture {
        &self.leaving
    }

    /// The node's tasks; `None` once the registry is dropped.
    pub(super) fn tasks(&self) -> Option<Tasks> {
        self.registry.upgrade().map(|registry| registry.tasks.clone())
    }

    /// Stops announcing the stream, unless a newer producer has registered it.
    pub(super) fn end(self) {
        let Some(registry) = self.registry.upgrade() else { return };
        let mut producers = registry.producers.lock();
        let registered = producers.0.get(&self.stream);
        if registered.is_some_and(|registered| registered.number == self.number) {
            producers.0.remove(&self.stream);
            registry.discovery.remove_description(self.stream);
            // Removing never makes a record too large.
            let _ = registry.discovery.remove_stream(self.stream);
        }
    }
}

impl fmt::Debug for ProducerRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry")
            .field("producers", &self.producers.lock().0)
            .finish_non_exhaustive()
    }
}

impl ProducerRegistry {
    pub(super) fn new(
        discovery: Discovery,
        local: PeerId,
        random: Random,
        tasks: Tasks,
        telemetry: Meters,
    ) -> Self {
        let unserved = Arc::<UnservedMeter>::default();
        telemetry.add(unserved.clone());
        Self {
            producers: Mutex::default(),
            next_number: AtomicU64::new(0),
            discovery,
            local,
            random,
            tasks,
            telemetry,
            leaving: StreamsDeparture::default(),
            unserved,
        }
    }

    /// The producer of a stream, as its subscribers see it.
    pub(super) fn get(&self, stream: &StreamId) -> Option<Arc<ProducerState>> {
        let handle = self.producers.lock().0.get(stream)?.handle.upgrade()?;
        // Dropped without the lock: it may be the last one meanwhile.
        Some(handle.core().clone())
    }

    /// The producers that are open.
    pub(super) fn handles(&self) -> impl Iterator<Item = Arc<ProducerOwner>> + use<> {
        // Handles are dropped without the lock: each may be the last one meanwhile.
        let handles: Vec<_> =
            self.producers.lock().0.values().map(|registered| registered.handle.clone()).collect();
        handles.into_iter().filter_map(|handle| handle.upgrade())
    }

    /// Ends all producers, see [`Streams::depart`](super::Streams::depart).
    pub(super) async fn depart(&self, window: Duration) {
        for handle in self.handles() {
            handle.close();
        }
        self.leaving.depart(window).await;
    }

    /// The consumers of all streams that are produced here.
    pub(super) fn consumers(&self) -> Vec<(StreamId, PeerId)> {
        let channels = self.handles().flat_map(|handle| handle.channels());
        channels.map(|channel| (*channel.stream_id(), *channel.consumer_id())).collect()
    }

    /// A peer, as producers check it; none if it is not in the catalog.
    pub(super) fn peer(&self, peer: &PeerId, rtt: Option<Duration>) -> Option<PeerInfo> {
        Some(PeerInfo::new(self.discovery.catalog().get(peer)?.clone(), rtt))
    }

    /// Opens the producer of a stream; an error if there is one.
    pub(super) fn open<D: 'static>(
        self: &Arc<Self>,
        config: ProducerConfig,
        required: &RequirementIds,
        codec: Codec<D>,
        undelivered: Option<UndeliveredSink>,
    ) -> Result<Producer<D>, BuilderError<D>> {
        let stream = config.stream_id;
        let name = config.name.clone();
        if let Some(reason) = codec.schema().as_ref().and_then(|schema| schema.fault()) {
            return Err(BuilderError::Unreadable { stream_id: stream, reason: reason.to_owned() });
        }
        let found = self.producers.lock().found::<D>(&stream, required);
        if let Some(found) = found {
            return Err(found.into_error(stream, codec));
        }
        warn_of_unreadable_values(&name, codec.schema().as_deref());

        // Conditions and descriptions are the user's code, and handles lock the registry when they
        // are dropped: both without the lock.
        let description = codec.description();
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let registry = Arc::downgrade(self);
        let leaving = self.leaving.clone();
        let registration = Registration { registry, stream, number, leaving };
        let (handle, worker): (ProducerOwner, Worker) = ProducerOwner::new(
            config,
            codec,
            registration,
            self.discovery.clone(),
            self.local,
            u64::from_le_bytes(self.random.bytes()),
            undelivered,
        );
        let handle = Arc::new(handle);

        let found = {
            let mut producers = self.producers.lock();
            let found = producers.found::<D>(&stream, required);
            if found.is_none() {
                self.discovery.add_stream(stream).map_err(|error| BuilderError::NotAnnounced {
                    stream_id: stream,
                    reason: error.to_string(),
                })?;
                self.discovery.set_description(stream, description);
                producers.0.insert(stream, RegisteredProducer::new::<D>(number, &handle, required));
            }
            found
        };
        if let Some(found) = found {
            return Err(found.into_error(stream, codec));
        }

        self.start_worker(&stream, &name, &handle, worker);
        Ok(Producer::new(handle, codec))
    }

    fn start_worker(&self, stream: &StreamId, name: &str, handle: &ProducerOwner, worker: Worker) {
        self.telemetry.add(handle.core().meter.clone());
        let running = self.leaving.producer();
        self.tasks.for_stream(stream).spawn("streams.producer", async move {
            let _running = running;
            worker.run().await;
        });

        tracing::debug!(stream = %name, "producing");
    }
}

fn warn_of_unreadable_values(name: &str, schema: Option<&Schema>) {
    if let Some(part) = schema.and_then(Schema::unreadable) {
        tracing::warn!("stream {name} has a type with unreadable values: {}", part.text);
    }
}
