//! The future of a condition whose subject may end first.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use tokio_util::sync::CancellationToken;

/// The subject of a condition has ended on this node, so the condition cannot be met any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the handle has ended on this node: it was dropped, or its network has shut down")]
#[non_exhaustive]
pub struct Ended;

/// A future that resolves when a condition is met. Cancel safe.
///
/// Its output has no error, so it stays pending once its subject has ended. [`Wait::or_ended`]
/// fails instead:
///
/// ```
/// # async fn example(stock: mosaik::collections::Map<String, u64>) -> anyhow::Result<()> {
/// stock.when().online().or_ended().await?;
/// while stock.when().updated().or_ended().await.is_ok() {
///     println!("{} articles", stock.len());
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "a condition does nothing unless it is awaited"]
pub struct Wait<T, E = Ended> {
    met: Pin<Box<dyn Future<Output = T> + Send + Sync>>,
    ended: CancellationToken,
    error: Box<dyn FnOnce() -> E + Send + Sync>,
    was_polled: bool,
}

impl<T, E> Wait<T, E> {
    /// `error` is called after `ended` is cancelled.
    pub(crate) fn new(
        met: impl Future<Output = T> + Send + Sync + 'static,
        ended: CancellationToken,
        error: impl FnOnce() -> E + Send + Sync + 'static,
    ) -> Self {
        Self { met: Box::pin(met), ended, error: Box::new(error), was_polled: false }
    }

    /// Waits for the condition, or for the end of its subject. Cancel safe.
    ///
    /// # Errors
    /// If the subject has ended and the condition is not met.
    pub async fn or_ended(self) -> Result<T, E> {
        let Self { met, ended, error, .. } = self;
        tokio::select! {
            biased;
            met = met => Ok(met),
            () = ended.cancelled() => Err(error()),
        }
    }
}

impl<T, E> Future for Wait<T, E> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let met = self.met.as_mut().poll(cx);
        let is_first = !std::mem::replace(&mut self.was_polled, true);
        if is_first && met.is_pending() && self.ended.is_cancelled() {
            warn_of_endless_wait();
        }
        met
    }
}

impl<T, E> fmt::Debug for Wait<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wait")
            .field("has_ended", &self.ended.is_cancelled())
            .finish_non_exhaustive()
    }
}

/// Logs a wait that begins after its subject's end. One that was in progress is not logged, since an
/// orderly shutdown leaves many of those.
pub(crate) fn warn_of_endless_wait() {
    tracing::warn!(
        "a condition is awaited on a handle that has ended, and will never be met; await its \
         `or_ended()` to get an error"
    );
}
