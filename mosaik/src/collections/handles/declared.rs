//! Opens the collections and structs that a macro has declared.

use super::{
    client::{CollectionClient, Writes},
    handle::{Handle, open},
};
use crate::{
    collections::{Collection, CollectionConfig, StoreRole},
    id::UniqueId,
    network::Network,
};

/// Creates the clients of a `#[replicated]` struct or of a `collection!`, with the declared options. It
/// is a trait so that a type's own `client` wins.
///
/// ```no_run
/// use mosaik::collections::{ConnectStruct, Map};
///
/// mosaik::collection!(Scores = Map<String, u64>, "game.scores");
///
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// Scores::client(&network).insert("alice".into(), 100).await?;
/// # Ok(()) }
/// ```
pub trait ConnectStruct {
    /// The [`CollectionClient`] of a `collection!`. That of a struct has one for each field, `execute`,
    /// `execute_many`, `execute_once` and `online`.
    type Client;

    /// Returns a client.
    #[must_use]
    fn client(network: &Network) -> Self::Client;
}

/// Opens the reader of a `collection!`. `Handle` rules out the plain values that a struct keeps in cells.
pub fn declared_reader<C: Collection + Handle>(
    network: &Network,
    id: UniqueId,
    config: CollectionConfig,
) -> C::Reader {
    C::reader_on(open(network, id, config, StoreRole::Reader))
}

/// Opens the writer of a `collection!`.
pub fn declared_writer<C: Collection>(
    network: &Network,
    id: UniqueId,
    config: CollectionConfig,
) -> C::Writer {
    C::writer_on(open(network, id, config, StoreRole::Writer))
}

/// Opens the client of a `collection!`.
pub fn declared_client<C: Collection>(
    network: &Network,
    id: UniqueId,
    config: CollectionConfig,
) -> CollectionClient<C::Writer> {
    CollectionClient(Writes(C::writer_on(open(network, id, config, StoreRole::Client))))
}
