//! Collection definitions, which are independent of any network.

use std::marker::PhantomData;

use super::{
    client::{CollectionClient, declared_client},
    handle::Handle,
};
use crate::{
    collections::store::{collection::Collection, config::CollectionConfig},
    id::UniqueId,
    network::Network,
};

/// A collection type that can be opened from a definition. All collections implement it.
#[doc(hidden)]
pub trait CollectionFromDef {
    /// The handle that only reads.
    type Reader: Handle;
    /// The handle that writes as well.
    type Writer: Handle;

    /// Opens it for reading.
    fn reader_with_config(
        network: &Network,
        store_id: UniqueId,
        config: CollectionConfig,
    ) -> Self::Reader;

    /// Opens it for writing.
    fn writer_with_config(
        network: &Network,
        store_id: UniqueId,
        config: CollectionConfig,
    ) -> Self::Writer;

    /// Opens it for reading, with the defaults.
    fn reader(network: &Network, store_id: UniqueId) -> Self::Reader {
        Self::reader_with_config(network, store_id, CollectionConfig::default())
    }

    /// Opens it for writing, with the defaults.
    fn writer(network: &Network, store_id: UniqueId) -> Self::Writer {
        Self::writer_with_config(network, store_id, CollectionConfig::default())
    }
}

/// A definition that opens a collection for reading. Implemented by
/// `collection!`.
pub trait CollectionReader {
    /// The handle.
    type Reader;

    /// Opens the collection for reading.
    fn reader(network: &Network) -> Self::Reader;

    /// Opens the collection for reading and waits until it is online. One that has ended is never
    /// returned, since it would read as empty; to get an error, use `reader` and
    /// [`when().online().or_ended()`](crate::Wait::or_ended).
    fn online_reader(
        network: &Network,
    ) -> impl Future<Output = Self::Reader> + Send + Sync + 'static;
}

/// A definition that opens a collection for writing. Implemented by
/// `collection!`.
pub trait CollectionWriter {
    /// The handle.
    type Writer;

    /// Opens the collection for writing.
    fn writer(network: &Network) -> Self::Writer;

    /// Opens the collection for writing and waits until it is online, as
    /// [`online_reader`](CollectionReader::online_reader) does.
    fn online_writer(
        network: &Network,
    ) -> impl Future<Output = Self::Writer> + Send + Sync + 'static;
}

/// The handle by which a defined collection is read.
pub type ReaderOf<C> = <C as CollectionReader>::Reader;
/// The handle by which a defined collection is written.
///
/// ```no_run
/// use mosaik::collections::{Map, WriterOf};
///
/// mosaik::collection!(Scores = Map<String, u64>, "game.scores");
///
/// struct Game {
///     scores: WriterOf<Scores>,
/// }
/// ```
pub type WriterOf<C> = <C as CollectionWriter>::Writer;

macro_rules! definition {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[doc(hidden)]
        #[derive(derive_more::Debug)]
        pub struct $name<C> {
            /// The collection's id.
            pub store_id: UniqueId,
            #[debug(skip)]
            config: fn() -> CollectionConfig,
            #[debug(skip)]
            collection: PhantomData<fn() -> C>,
        }

        impl<C> $name<C> {
            /// A collection with this id, opened with the defaults.
            #[must_use]
            pub const fn new(store_id: UniqueId) -> Self {
                Self { store_id, config: CollectionConfig::default, collection: PhantomData }
            }

            /// Sets the function that supplies the options each time the collection is opened.
            #[must_use]
            pub const fn with_config(mut self, config: fn() -> CollectionConfig) -> Self {
                self.config = config;
                self
            }
        }

        impl<C> Clone for $name<C> {
            fn clone(&self) -> Self {
                *self
            }
        }

        impl<C> Copy for $name<C> {}

    };
}

definition! {
    /// A collection that can be opened for reading and for writing.
    ///
    /// ```
    /// use mosaik::{Network, collections::{CollectionDef, Map}, unique_id};
    ///
    /// const SCORES: CollectionDef<Map<String, u64>> = CollectionDef::new(unique_id!("scores"));
    ///
    /// fn open(network: &Network) -> Map<String, u64> {
    ///     SCORES.writer(network)
    /// }
    /// ```
    CollectionDef
}

definition! {
    /// A collection that can only be opened for reading. Give it to code that must not write.
    ReaderDef
}

definition! {
    /// A collection that can be opened for writing.
    WriterDef
}

impl<C> CollectionDef<C> {
    /// Creates the full definition from its reading side.
    #[must_use]
    pub const fn from_reader(reader: &ReaderDef<C>) -> Self {
        Self { store_id: reader.store_id, config: reader.config, collection: PhantomData }
    }

    /// Creates the full definition from its writing side.
    #[must_use]
    pub const fn from_writer(writer: &WriterDef<C>) -> Self {
        Self { store_id: writer.store_id, config: writer.config, collection: PhantomData }
    }

    /// The reading side alone.
    #[must_use]
    pub const fn as_reader(&self) -> ReaderDef<C> {
        ReaderDef { store_id: self.store_id, config: self.config, collection: PhantomData }
    }

    /// The writing side alone.
    #[must_use]
    pub const fn as_writer(&self) -> WriterDef<C> {
        WriterDef { store_id: self.store_id, config: self.config, collection: PhantomData }
    }
}

impl<C: CollectionFromDef> CollectionDef<C> {
    /// Opens the collection for reading.
    #[must_use]
    pub fn reader(&self, network: &Network) -> C::Reader {
        self.as_reader().open(network)
    }

    /// Opens the collection for writing.
    #[must_use]
    pub fn writer(&self, network: &Network) -> C::Writer {
        self.as_writer().open(network)
    }
}

impl<C: Collection> CollectionDef<C> {
    /// Opens a client of the collection.
    #[must_use]
    pub fn client(&self, network: &Network) -> CollectionClient<C::Writer> {
        declared_client::<C>(network, self.store_id, (self.config)())
    }
}

impl<C: CollectionFromDef> ReaderDef<C> {
    /// Opens the collection for reading.
    #[must_use]
    pub fn open(&self, network: &Network) -> C::Reader {
        C::reader_with_config(network, self.store_id, (self.config)())
    }
}

impl<C: CollectionFromDef> WriterDef<C> {
    /// Opens the collection for writing.
    #[must_use]
    pub fn open(&self, network: &Network) -> C::Writer {
        C::writer_with_config(network, self.store_id, (self.config)())
    }
}
