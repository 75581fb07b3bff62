//! The handle of an open pipeline, and the receipt of an item.

use std::{
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, ready},
};

use futures::FutureExt;
use serde::Serialize;
use tokio::sync::oneshot;

use super::{
    ItemError, ItemFailure, ItemId, PipelineReport, SubmitError,
    builder::{KeyHasher, Steps},
    source::Source,
};
use crate::{
    schema::{self, sealed},
    system::panics::{confidentially, panic_text},
};

/// The source of a pipeline, which takes items of type `In` and yields an `Out` for each.
///
/// Cheap to clone. Clones share one window and one order, while each `open` creates another source. It
/// keeps its member or client running. Dropping it cancels no item. [`Builder`](super::Builder) has an
/// example.
///
/// # Stopping
/// A stopping node finishes its window, and still serves its own pipelines' calls. It gives up the
/// rest after 5.5 s of the default shutdown timeout of 9 s, or after that share of another. Nodes
/// that each have all roles may stop together: they stay in the group for each other, unless
/// `--inspection=false` hides their windows.
#[derive(derive_more::Debug)]
#[debug("Pipeline({})", source.name)]
pub struct Pipeline<In, Out> {
    pub(super) source: Arc<Source>,
    pub(super) key: KeyHasher<In>,
    pub(super) steps: Steps<In, Out>,
}

impl<In: Clone + Serialize + Send + 'static, Out: Send + 'static> Pipeline<In, Out> {
    /// Starts an item on its way, and returns its receipt. Waits while the window is full: it holds 1,024
    /// unresolved items or 16 MiB.
    ///
    /// Cancel safe: the item is taken only if this returns a receipt.
    ///
    /// ```no_run
    /// # async fn example(pipeline: mosaik::pipelines::Pipeline<u64, u64>) -> anyhow::Result<()> {
    /// let first = pipeline.submit(1).await?;
    /// let second = pipeline.submit(2).await?; // both are on their way
    /// println!("{} and {}", first.await?, second.await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub async fn submit(&self, item: In) -> Result<Receipt<In, Out>, SubmitError<In>> {
        if let Some(reason) = self.source.unusable() {
            return Err(SubmitError::Unusable(item, reason));
        }

        // An item that cannot be encoded fails at its first step, which names the cause.
        let bytes = sealed::locally(|| schema::encode(&item)).map_or(0, |encoded| encoded.len());
        let key = (self.key)(&item);
        let Some(admitted) = self.source.admit(key, bytes).await else {
            return Err(SubmitError::Stopping(item));
        };

        let (resolved, outcome) = oneshot::channel();
        let receipt = Receipt {
            id: admitted.id(),
            item: Some(Box::new(item.clone())),
            is_in_doubt: admitted.is_in_doubt.clone(),
            outcome,
        };

        let steps = AssertUnwindSafe((self.steps)(admitted.clone(), item)).catch_unwind();
        let work = async move {
            let outcome = steps.await.unwrap_or_else(|panic| {
                let text = confidentially(admitted.source().is_in_zone(), || panic_text(&*panic));
                Err(ItemFailure::SourcePanicked(text.into()))
            });
            if let Err(cause) = &outcome {
                admitted.source().on_failure(&admitted, cause);
            }

            // The receipt may have been dropped.
            let _ = resolved.send(outcome);
        };
        self.source.spawn(receipt.id, work.boxed());
        Ok(receipt)
    }
}

impl<In, Out> Pipeline<In, Out> {
    /// Returns the state of this source, as `mosaik describe` shows it.
    #[must_use]
    pub fn report(&self) -> PipelineReport {
        self.source.report()
    }
}

impl<In, Out> Clone for Pipeline<In, Out> {
    fn clone(&self) -> Self {
        Self { source: self.source.clone(), key: self.key.clone(), steps: self.steps.clone() }
    }
}

/// The future outcome of an item: the result of the pipeline's end, or a stage's refusal.
///
/// It has no timeout. Dropping it cancels nothing, and a failure is still logged and counted.
#[derive(derive_more::Debug)]
#[debug("Receipt({id})")]
pub struct Receipt<In, Out> {
    id: ItemId,
    /// Boxed, so that the receipt is `Unpin`.
    item: Option<Box<In>>,
    is_in_doubt: Arc<AtomicBool>,
    outcome: oneshot::Receiver<Result<Out, ItemFailure>>,
}

impl<In, Out> Receipt<In, Out> {
    /// Returns the id that stages see in their [`CallContext`](crate::functions::CallContext::item_id).
    #[must_use]
    pub fn id(&self) -> ItemId {
        self.id
    }
}

impl<In, Out> Future for Receipt<In, Out> {
    type Output = Result<Out, ItemError<In>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(self.outcome.poll_unpin(cx)).unwrap_or(Err(ItemFailure::Stopped));
        let item = *self.item.take().expect("a receipt is not polled after its outcome");

        Poll::Ready(outcome.map_err(|cause| match self.is_in_doubt.load(SeqCst) {
            true => ItemError::Unknown { item, cause },
            false => ItemError::Failed { item, cause },
        }))
    }
}
