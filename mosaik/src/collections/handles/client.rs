//! Clients of collections, and the writes that they share with `once`.

use std::{ops::Deref, time::Duration};

use crate::groups::WithTimeout;

/// The writes of a collection that are one command each, and need no local replica. `once` returns it
/// with a [key](crate::groups::OnceKey), and a [`CollectionClient`] dereferences to it.
#[derive(Clone, Debug)]
pub struct Writes<C>(pub(crate) C);

/// Writes and reads a collection without holding a replica. See the
/// [guide](crate::guide::services#clients).
///
/// A read asks a member, and sees every write that was acknowledged before it. Its error is
/// [`Error::Offline`](crate::collections::Error::Offline) if none answers within `query_timeout`.
///
/// ```no_run
/// use mosaik::collections::Map;
///
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// let scores = Map::<String, u64>::client(&network, "scores");
/// scores.insert("alice".into(), 100).await?;
/// let score = scores.get(&"alice".into()).await?;
///
/// // This saves a round trip, and may miss the latest writes of other nodes.
/// let score = scores.weak().get(&"bob".into()).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct CollectionClient<C>(pub(crate) Writes<C>);

impl<C> Deref for CollectionClient<C> {
    type Target = Writes<C>;

    fn deref(&self) -> &Writes<C> {
        &self.0
    }
}

impl<C: WithTimeout> WithTimeout for CollectionClient<C> {
    fn with_timeout(&self, timeout: Duration) -> Self {
        Self(Writes(self.writer().with_timeout(timeout)))
    }
}

impl<C> Writes<C> {
    /// Returns the handle, whose own reads would see an empty replica on a client.
    pub(crate) fn writer(&self) -> &C {
        &self.0
    }
}
