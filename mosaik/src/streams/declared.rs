//! The options that a macro declares for a stream, and their way into the builders.

use std::any::{Any, TypeId};

use super::{Streams, consumer, producer};
use crate::{id::StreamId, schema::Datum, tickets::ZoneRef};

/// A declaration with a producing end, for [`Streams::producer_for`]. `#[mosaik::stream]` implements it.
pub trait DeclaredProducer {
    /// The builder of that end.
    type ProducerBuilder<'s>;

    #[doc(hidden)]
    fn __producer_builder(streams: &Streams) -> Self::ProducerBuilder<'_>;
}

/// Like [`DeclaredProducer`], for [`Streams::consumer_for`].
pub trait DeclaredConsumer {
    /// The builder of the consuming end.
    type ConsumerBuilder<'s>;

    #[doc(hidden)]
    fn __consumer_builder(streams: &Streams) -> Self::ConsumerBuilder<'_>;
}

type SetProducerOptions = fn(producer::Builder<'_, ()>) -> producer::Builder<'_, ()>;
type SetConsumerOptions = fn(consumer::Builder<'_, ()>) -> consumer::Builder<'_, ()>;

/// The options of an item type's own stream. They hold for that id, however an end is opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct TypeOptions {
    pub(super) stream_id: StreamId,
    pub(super) producer: SetProducerOptions,
    pub(super) consumer: SetConsumerOptions,
}

impl TypeOptions {
    pub(super) fn of<D: Datum>() -> Option<Self> {
        D::__options()?.downcast_ref().copied()
    }
}

/// An item type with declared options. Generic code that knows only its serde traits finds them here.
#[derive(Clone, Copy, Debug)]
pub struct DeclaredItemType {
    type_id: fn() -> TypeId,
    stream_id: fn() -> StreamId,
    options: fn() -> Option<TypeOptions>,
    zone: fn() -> Option<ZoneRef>,
}

inventory::collect!(DeclaredItemType);

impl DeclaredItemType {
    /// Returns the value that `#[mosaik::stream]` registers.
    pub const fn of<D: Datum>() -> Self {
        Self {
            type_id: TypeId::of::<D>,
            stream_id: D::derived_stream_id,
            options: TypeOptions::of::<D>,
            zone: ZoneRef::of::<D>,
        }
    }

    /// Returns the options of an item type, and its zone if `id` is its own stream.
    pub(super) fn find(item: TypeId, id: StreamId) -> (Option<TypeOptions>, Option<ZoneRef>) {
        let found = inventory::iter::<Self>().find(|declared| (declared.type_id)() == item);
        let Some(declared) = found else { return (None, None) };

        let zone = if (declared.stream_id)() == id { (declared.zone)() } else { None };
        ((declared.options)(), zone)
    }
}

/// Returns the value of `Datum::__options`.
pub fn stream_options(
    stream_id: StreamId,
    producer: SetProducerOptions,
    consumer: SetConsumerOptions,
) -> Box<dyn Any> {
    Box::new(TypeOptions { stream_id, producer, consumer })
}
