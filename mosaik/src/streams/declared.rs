//! The options that a macro declares for a stream, and their way into the builders.

use std::any::Any;

use super::{Streams, consumer, producer};
use crate::{id::StreamId, schema::Datum};

/// A declaration with a producing end, for [`Streams::producer_for`]. `#[mosaik::stream]` and
/// `declare::stream!` implement it.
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

/// Returns the value of `Datum::__options`.
pub fn stream_options(
    stream_id: StreamId,
    producer: SetProducerOptions,
    consumer: SetConsumerOptions,
) -> Box<dyn Any> {
    Box::new(TypeOptions { stream_id, producer, consumer })
}
