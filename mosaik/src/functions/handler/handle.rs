//! The handle of a function that this node serves.

use std::{fmt, marker::PhantomData, sync::Arc};

use super::Stats;
use crate::{
    functions::{registry::FunctionRegistry, served::ServedFunction},
    id::FunctionId,
};

/// A function that this node serves. Dropping it ends that at once, with the calls that are being
/// worked on; on a [draining](crate::Network::drain) node those finish.
///
/// ```
/// #[mosaik::function("text.count_words")]
/// async fn count_words(text: String) -> usize {
///     text.split_whitespace().count()
/// }
///
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// let handler = count_words::serve(&network)?;
///
/// // Peers can call the function until the handler is dropped.
/// drop(handler);
/// # Ok(())
/// # }
/// ```
#[must_use = "the function is served as long as this is held"]
pub struct Handler<Req, Res, E = ()> {
    pub(super) service: Arc<ServedFunction>,
    pub(super) registry: Arc<FunctionRegistry>,
    pub(super) types: PhantomData<fn(Req) -> Result<Res, E>>,
}

impl<Req, Res, E> Handler<Req, Res, E> {
    /// The id by which callers find handlers, derived from the given id and the required tickets.
    #[must_use]
    pub fn function_id(&self) -> &FunctionId {
        &self.service.id
    }

    /// The call counters of a handler.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.service.stats
    }
}

impl<Req, Res, E> Drop for Handler<Req, Res, E> {
    fn drop(&mut self) {
        self.registry.remove(&self.service);
        if !self.registry.shutdown.has_started() {
            self.service.closing.cancel();
        }
    }
}

impl<Req, Res, E> fmt::Debug for Handler<Req, Res, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handler")
            .field("function_id", &self.service.id)
            .field("stats", self.stats())
            .finish_non_exhaustive()
    }
}
