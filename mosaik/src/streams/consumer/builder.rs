//! The builder of a consumer.

use std::{any::TypeId, marker::PhantomData, ops::Deref, sync::Arc};

use backon::BackoffBuilder;

use super::{Consumer, ConsumerConfig};
use crate::{
    discovery::PeerInfo,
    eligibility::Conditions,
    functions::Preference,
    id::{StreamId, UniqueId},
    schema::{Datum, Payload},
    streams::{
        Named, Streams, Unnamed,
        codec::{Codec, name_of},
        config,
        declared::{DeclaredItemType, TypeOptions},
        producer::OnlineWhen,
    },
    tickets::{self, TicketValidator, ZoneRef},
};

/// Builds a [`Consumer`].
///
/// A type that has a stream name of its own (a [`Datum`]) can be built at once; any other type
/// with serde's traits after [`with_stream_id`](BySerde::with_stream_id).
#[derive(derive_more::Debug)]
#[must_use = "nothing is consumed before `build`"]
pub struct Builder<'s, D, S = Unnamed> {
    options: BySerde<'s, D>,
    #[debug(skip)]
    state: S,
}

/// The part of a [`Builder`] that accepts types without a stream name.
#[derive(derive_more::Debug)]
pub struct BySerde<'s, D> {
    #[debug(skip)]
    streams: &'s Streams,
    config: ConsumerConfig,
    #[debug(skip)]
    choices: ConsumerChoices,
    #[debug(skip)]
    _item: PhantomData<fn() -> D>,
}

/// The builder's values for the options that the item type may declare too.
#[derive(Clone, Default)]
struct ConsumerChoices {
    of_type: Option<TypeOptions>,
    online_when: Option<OnlineWhen>,
}

impl ConsumerChoices {
    /// Sets the declared options and then these.
    fn apply(self, streams: &Streams, config: &mut ConsumerConfig) {
        if let Some(of_type) = self.of_type
            && of_type.stream_id == config.stream_id
        {
            let declared = (of_type.consumer)(Builder::new(streams)).options;
            config.require.extend(declared.config.require);
            config.ticket_validators.extend(declared.config.ticket_validators);
            config.includes_local |= declared.config.includes_local;
            declared.choices.apply(streams, config);
        }

        if let Some(online_when) = self.online_when {
            config.online_when = online_when;
        }
    }
}

impl<'s, D> Builder<'s, D, Unnamed> {
    pub(in crate::streams) fn new(streams: &'s Streams) -> Self {
        // The id is set when the stream gets its name.
        let config = ConsumerConfig::new(StreamId::zero(), streams.config().backoff.clone());
        let choices = ConsumerChoices::default();
        Self { options: BySerde { streams, config, choices, _item: PhantomData }, state: Unnamed }
    }

    /// Builds the consumer of the type's own stream: it subscribes to every producer that is
    /// eligible, now and later.
    pub fn build(self) -> Consumer<D>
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

        let choices = ConsumerChoices { of_type, ..self.choices.clone() };
        let options = BySerde { streams: self.streams, config, choices, _item: PhantomData };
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

    /// Builds the consumer: it subscribes to every producer that is eligible, now and later.
    pub fn build(self) -> Consumer<D> {
        let BySerde { streams, mut config, choices, .. } = self.options;
        choices.apply(streams, &mut config);

        let zone = config.zone.take();
        let zone = streams.enter(zone, &mut config.stream_id, &mut config.ticket_validators);
        config.entered_zone = zone;
        streams.open_consumer(config, self.state.codec().in_zone(zone))
    }
}

impl<D, S> Builder<'_, D, S> {
    /// Subscribes only to producers for which the predicate holds; several must all hold. Checked
    /// again whenever the producer's record changes, or tickets that it names have arrived: one
    /// that does not pass any more is left.
    ///
    /// The round-trip time is measured before a producer is checked first; when it has changed
    /// noticeably the producer is checked again.
    ///
    /// If the predicate panics, the producer is not used.
    pub fn require<F>(mut self, predicate: F) -> Self
    where
        F: Fn(&PeerInfo) -> bool + Send + Sync + 'static,
    {
        self.options.config.require.push(Arc::new(predicate));
        self
    }

    /// Subscribes only to producers one of whose tickets this validator passes; several must all be
    /// passed. Checked again when the producer's tickets change and at the moment they expire: one
    /// that does not pass any more is left. Tickets that are replaced before they expire interrupt
    /// nothing.
    pub fn require_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.options.config.ticket_validators.push(tickets::required(validator));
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

    /// Follows one producer only, the one that is preferred, instead of all that are eligible. May
    /// be called more than once, see [`Preference`].
    ///
    /// The consumer switches to a producer with a better tag at once, and to a nearer one when that
    /// has been nearer for 10 s. It also switches when its producer refuses it or cannot be
    /// reached. If the producers send [the same
    /// series](crate::streams::producer::Builder::in_series), it resumes at the same position.
    /// Otherwise the first producer's items that the application has not received are an
    /// [`Event::Gap`](super::Event::Gap).
    ///
    /// A producer counts as nearer if its round trip is at least 30% and 2 ms shorter. One that has
    /// refused the consumer or was not reached is avoided for 30 s.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// use mosaik::functions::Preference;
    ///
    /// let prices = network.streams().consumer::<u64>().prefer(Preference::Nearest).build();
    /// # Ok(()) }
    /// ```
    pub fn prefer(mut self, preference: Preference) -> Self {
        self.options.config.preferences.get_or_insert_default().add(preference);
        self.options.config.includes_local |= preference == Preference::Local;
        self
    }

    /// Receives from this node's own producer too, which then counts this consumer like any other.
    /// Default: only from other nodes, unless [`Preference::Local`] is given.
    pub fn include_local(mut self) -> Self {
        self.options.config.includes_local = true;
        self
    }

    /// Makes the consumer a member of a share group. Among all consumers that name the same group,
    /// on any node, each item goes to exactly one: the member with the most free capacity.
    ///
    /// Delivery is at least once: what a member had not taken when its connection broke goes to
    /// another one at once, and is [marked](super::Delivery::redelivered); a member that was cut
    /// off may still read what had come to it, later than the other. Otherwise each member gets
    /// its part in order.
    ///
    /// Items that wait at a busy member move to an idle one, and are marked too. A
    /// [drain](crate::Network::drain) waits until the member reads again or is dropped.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// let mut worker = network.streams().consumer::<String>().in_group("workers").build();
    /// while let Some(delivery) = worker.recv_delivery().await {
    ///     println!("{} (redelivered: {})", delivery.datum, delivery.redelivered);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// A member buffers at most 512 items, or fewer if the producer's buffer size is lower. If no
    /// member is idle, a stalled member's items move to those that read after the producer's stall
    /// timeout.
    ///
    /// # Without a member
    /// The unread items of the last member wait for a successor. So do new items, if other
    /// consumers keep the producer online. They wait for 10 s, and for ten more minutes unless they
    /// hold up `send`, which beside other consumers takes 32 MiB or 500,000 items. The producer
    /// warns when those minutes begin. A later successor gets an [`Event::Gap`](super::Event::Gap)
    /// before its first item. If the producer has `with_resume_window`, a lossy policy or an
    /// undelivered sink, items wait only for the resume window.
    ///
    /// # In a drain
    /// A draining member goes on with items that no other member can take: those of an ended
    /// producer, and those of its own node while the group has no member elsewhere. It begins one
    /// only while the drain has twice the time left that any item has taken of it. `recv` returns
    /// `None` only at the shutdown that follows.
    ///
    /// # After the producer has ended
    /// The members stay connected until all items are delivered. Items still move between them, but
    /// no new member can join. Items cannot move once the producer's node has stopped, because only
    /// their member still has them.
    pub fn in_group(mut self, group: impl Into<UniqueId>) -> Self {
        self.options.config.group = Some(group.into());
        self
    }

    /// The pauses between attempts to reach a producer; at most 30 s each, for as long as it is in
    /// the catalog. Default: that of the network, see [`Config`](crate::streams::Config).
    pub fn with_backoff<B>(mut self, backoff: B) -> Self
    where
        B: BackoffBuilder + Clone + 'static,
    {
        self.options.config.backoff = Some(config::factory(backoff));
        self
    }

    /// Sets the condition for being online. Default: always, with or without a producer.
    pub fn online_when<F>(mut self, condition: F) -> Self
    where
        F: Fn(Conditions) -> Conditions + Send + Sync + 'static,
    {
        self.options.choices.online_when = Some(Arc::new(condition));
        self
    }
}
