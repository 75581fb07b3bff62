//! The futures of writes, which can be awaited again after a timeout.

use std::{
    future::poll_fn,
    panic::{RefUnwindSafe, UnwindSafe},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::FutureExt;

use super::{
    ConflictBackoff, ConflictPause, Store,
    contention::{QueuePosition, ReadId},
};
use crate::collections::types::{error::Error, version::Version};

/// The outcome of a write and, after a timeout, the rest of the wait.
pub(super) type WriteOutcome<R, T> = (Result<R, Error<T>>, Option<Writing<R, T>>);

/// The future of a write that has been submitted. It gives `R`, or returns `T` in its error.
///
/// After [`Error::Timeout`] the write may still be applied, so a new one could repeat its effect.
/// Await the same future again instead: the write is applied only once.
///
/// ```
/// use mosaik::collections::{Error, Vec, Version};
///
/// async fn append(lines: &Vec<String>, line: String) -> Result<Version, Error<String>> {
///     let mut write = lines.push_back(line);
///     loop {
///         match (&mut write).await {
///             Err(Error::Timeout(_)) => eprintln!("no response yet"),
///             outcome => return outcome,
///         }
///     }
/// }
/// ```
///
/// Dropping it discards the response, and does not cancel the write.
///
/// # Panics
/// If it is awaited again after any other outcome.
#[derive(derive_more::Debug)]
#[must_use = "the outcome of the write is known only if it is awaited"]
#[debug("Writing {{ .. }}")]
pub struct Writing<R, T>(Pin<Box<dyn Future<Output = WriteOutcome<R, T>> + Send + Sync>>);

impl<R: 'static, T: 'static> Writing<R, T> {
    pub(crate) fn new(
        future: impl Future<Output = WriteOutcome<R, T>> + Send + Sync + 'static,
    ) -> Self {
        Self(Box::pin(future))
    }

    /// Returns a write that needs no log entry.
    pub(crate) fn ready(outcome: Result<R, Error<T>>) -> Self
    where
        R: Send + Sync,
        T: Send + Sync,
    {
        Self::new(async move { (outcome, None) })
    }

    pub(crate) fn map<S: 'static>(self, map: fn(R) -> S) -> Writing<S, T> {
        Writing::new(async move {
            let (outcome, rest) = self.0.await;
            (outcome.map(map), rest.map(|rest| rest.map(map)))
        })
    }
}

impl<R, T> Future for Writing<R, T> {
    type Output = Result<R, Error<T>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let (outcome, rest) = ready!(self.0.as_mut().poll(cx));
        if let Some(rest) = rest {
            *self = rest;
        }
        Poll::Ready(outcome)
    }
}

// A panic in a poll leaves no state that another poll could see half changed.
impl<R, T> UnwindSafe for Writing<R, T> {}
impl<R, T> RefUnwindSafe for Writing<R, T> {}

/// Puts the caller's value into the error of a write.
pub(crate) fn with_value<T>(error: Error<()>, value: T) -> Error<T> {
    error.map(|()| value)
}

/// The part of an [`update`] that does not depend on its types: decides when the next attempt runs.
struct UpdateAttempts {
    store: Arc<Store>,
    read: Option<ReadId>,
    /// `None` before the first attempt.
    backoff: Option<ConflictBackoff>,
    pause: Option<ConflictPause>,
    position: QueuePosition,
}

impl UpdateAttempts {
    fn new(store: Arc<Store>, read: Option<ReadId>) -> Self {
        Self { store, read, backoff: None, pause: None, position: QueuePosition::default() }
    }

    /// Waits for the end of the pause and, unless the attempt is sent already, for others of this node.
    fn poll_ready(&mut self, is_sent: bool, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.poll_unpin(cx));
            self.pause = None;
        }
        if let Some(read) = self.read
            && !is_sent
        {
            self.position.join(&self.store, [(read, self.backoff.is_some())]);
            ready!(self.position.poll_ready(cx));
        }

        self.backoff.get_or_insert_with(ConflictBackoff::new);
        Poll::Ready(())
    }

    /// Starts the pause after a conflict. Returns false if that was the last attempt.
    fn back_off(&mut self) -> bool {
        self.pause = self.backoff.as_mut().and_then(|backoff| backoff.after_conflict(&self.store));
        self.pause.is_some()
    }
}

/// Repeats an exchange until it succeeds. `attempt` submits one, and returns the value that it
/// writes; `first` is one that was submitted already. `read` is the value, if exchanges change it.
/// Like a [`Writing`], the future can be awaited again after a timeout.
pub(crate) fn update<V, T>(
    store: Arc<Store>,
    read: Option<ReadId>,
    first: Option<(V, Writing<Version, T>)>,
    attempt: impl Fn() -> (V, Writing<Version, T>),
) -> impl Future<Output = Result<(Version, V), Error<T>>> + Unpin {
    let mut sent = first;
    let mut attempts = UpdateAttempts::new(store, read);

    // Boxed, so that it is `Unpin` whatever the closure holds.
    Box::pin(poll_fn(move |cx| {
        loop {
            ready!(attempts.poll_ready(sent.is_some(), cx));

            let (value, mut write) = sent.take().unwrap_or_else(&attempt);
            let Poll::Ready(outcome) = write.poll_unpin(cx) else {
                sent = Some((value, write));
                return Poll::Pending;
            };
            if outcome.is_ok() {
                attempts.position.on_commit();
            }

            let outcome = match outcome {
                Err(Error::Mismatch(key)) => {
                    if attempts.back_off() {
                        continue;
                    }
                    Err(Error::Conflict(key))
                }
                Err(error @ Error::Timeout(_)) => {
                    sent = Some((value, write));
                    Err(error)
                }
                outcome => outcome.map(|version| (version, value)),
            };
            attempts.position.leave();
            return Poll::Ready(outcome);
        }
    }))
}
