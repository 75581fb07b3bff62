//! Clients of collections, and the writes that they share with `once`.

use std::ops::Deref;

use crate::network::Network;

/// The writes of a collection that are one command each, and need no local replica. `once` returns it
/// with a [key](crate::groups::OnceKey), and a [`CollectionClient`] dereferences to it.
#[derive(Clone, Debug)]
pub struct Writes<C>(pub(crate) C);

/// Writes and reads a collection without holding a replica. See the
/// [guide](crate::guide::services#clients).
///
/// A read asks a member, and sees every write that was acknowledged before it. Its error is
/// [`Error::Offline`](crate::collections::Error::Offline) if none answers within `query_timeout`.
#[derive(Clone, Debug)]
pub struct CollectionClient<C>(pub(crate) Writes<C>);

impl<C> Deref for CollectionClient<C> {
    type Target = Writes<C>;

    fn deref(&self) -> &Writes<C> {
        &self.0
    }
}

/// Creates the clients of a `#[replicated]` struct. It is a trait so that a type's own `client` wins.
pub trait ConnectStruct {
    /// The generated client. It has a [`CollectionClient`] for each field, `execute`, `execute_many`,
    /// `execute_once` and `online`.
    type Client;

    /// Returns a client of the struct.
    #[must_use]
    fn client(network: &Network) -> Self::Client;
}

impl<C> Writes<C> {
    /// Returns the handle, whose own reads would see an empty replica on a client.
    pub(crate) fn writer(&self) -> &C {
        &self.0
    }
}
