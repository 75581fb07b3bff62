//! The traits by which a declared stream is opened.

use crate::network::Network;

/// A type whose stream can be produced by name of the type; `#[mosaik::stream]` implements it.
pub trait StreamProducer {
    /// The producing end.
    type Producer;

    /// Opens the producing end, or hands back the one that is open on this network already.
    fn producer(network: &Network) -> Self::Producer;

    /// Opens the producing end and waits until it is online or has ended. Cancel safe: a dropped future gives
    /// its handle back.
    fn online_producer(
        network: &Network,
    ) -> impl Future<Output = Self::Producer> + Send + Sync + 'static;
}

/// A type whose stream can be consumed by name of the type; `#[mosaik::stream]` implements it.
pub trait StreamConsumer {
    /// The consuming end.
    type Consumer;

    /// Opens a consuming end.
    fn consumer(network: &Network) -> Self::Consumer;

    /// Opens a consuming end and waits until it is online or has ended. Cancel safe: a dropped future gives its
    /// handle back, and with it what had arrived.
    fn online_consumer(
        network: &Network,
    ) -> impl Future<Output = Self::Consumer> + Send + Sync + 'static;
}
