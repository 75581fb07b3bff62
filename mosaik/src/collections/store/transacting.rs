//! The future that submits a transaction and retries it on conflict.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use super::{
    conflict::{ConflictBackoff, ConflictPause},
    contention::{QueuePosition, ReadId},
    member::Store,
    pending::{PendingCall, StoreCallError, submit},
    transaction::{self, DIGEST, DONE, RecordedStep},
    tx::{Abort, Trial, TxCore, TxError},
};
use crate::groups::Reply;

/// A transaction of a replicated struct: a future of what its closure returns.
///
/// After [`TxError::Timeout`] it can be awaited again. That resumes waiting for the same
/// transaction, which is not applied twice:
///
/// ```
/// # mod example {
/// use mosaik::collections::{Map, TxError};
///
/// #[mosaik::replicated("bank")]
/// struct Bank {
///     accounts: Map<String, u64>,
/// }
///
/// async fn open(bank: &BankWriter, name: &str) -> Result<(), TxError> {
///     let mut opened = bank.transaction(|tx| {
///         tx.accounts().insert(name.to_owned(), 0);
///         Ok(())
///     });
///     loop {
///         match (&mut opened).await {
///             Err(TxError::Timeout) => eprintln!("the bank is slow; waiting on"),
///             outcome => return outcome,
///         }
///     }
/// }
/// # }
/// ```
///
/// Dropping it does not cancel an attempt that has been submitted.
///
/// # Panics
/// If it is awaited again after any other outcome.
#[derive(derive_more::Debug)]
#[must_use = "a transaction does nothing unless it is awaited"]
#[debug("Transaction {{ .. }}")]
pub struct Transaction<R, F> {
    store: Arc<Store>,
    run: F,
    /// `None` before the first attempt.
    backoff: Option<ConflictBackoff>,
    phase: TxPhase<R>,
    position: QueuePosition,
    /// The digest of the first response to each read of the last run.
    seen: BTreeMap<ReadId, [u8; DIGEST]>,
}

type TxResponseFuture = Pin<Box<dyn Future<Output = Result<Reply, StoreCallError>> + Send + Sync>>;

enum TxPhase<R> {
    /// The closure is to be run.
    Ready,
    /// The closure has run, and the group is validating its steps.
    Sent(Result<R, Abort>, TxResponseFuture),
    /// The response did not arrive in time.
    Late(Result<R, Abort>, PendingCall),
    /// The last attempt has conflicted.
    Paused(ConflictPause),
    Over,
}

impl<R, F: Fn(&TxCore) -> Result<R, Abort>> Transaction<R, F> {
    pub(crate) fn new(store: Arc<Store>, run: F) -> Self {
        Self {
            store,
            run,
            backoff: None,
            phase: TxPhase::Ready,
            position: QueuePosition::default(),
            seen: BTreeMap::new(),
        }
    }

    /// Takes the reads of a new run. It is pending if the run has to wait for others of this node.
    fn poll_queues(
        &mut self,
        steps: &[RecordedStep],
        has_waited: bool,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let reads = steps.iter().rev().filter_map(|step| {
            step.seen.map(|seen| (ReadId::new(step.field, &step.command), seen))
        });
        let before = std::mem::replace(&mut self.seen, reads.collect());
        let mut changes = self
            .seen
            .iter()
            .map(|(read, seen)| (*read, before.get(read).is_some_and(|known| known != seen)));

        if !has_waited {
            self.position.join(&self.store, changes);
        } else if !changes.any(|(_, has_changed)| has_changed) {
            // Those in front have only read these values, and a queue of such would never end.
            self.position.leave();
        }
        self.position.poll_ready(cx)
    }

    /// Runs the closure locally and submits its steps. Returns the outcome if it does not depend on
    /// the group.
    fn attempt(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<R, TxError>>> {
        let has_waited = self.position.is_waiting();
        ready!(self.position.poll_ready(cx));

        let Trial { result, steps, is_translated } = self.store.trial(&self.run)?;
        // With no steps, or an abort that read nothing, there is nothing to validate.
        let is_certain =
            steps.is_empty() || result.is_err() && steps.iter().all(|step| step.seen.is_none());
        if is_certain {
            return Poll::Ready(Some(result.map_err(TxError::from)));
        }
        ready!(self.poll_queues(&steps, has_waited, cx));

        self.backoff.get_or_insert_with(ConflictBackoff::new);
        let command = transaction::encode(self.store.fields, result.is_ok(), is_translated, &steps);
        self.store.track_presence(&command);
        let response = submit(&self.store.core, Ok(command));
        self.phase = TxPhase::Sent(result, Box::pin(response));
        Poll::Ready(None)
    }
}

impl<R, F: Fn(&TxCore) -> Result<R, Abort>> Future for Transaction<R, F> {
    type Output = Result<R, TxError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let outcome = loop {
            match std::mem::replace(&mut this.phase, TxPhase::Over) {
                TxPhase::Ready => match this.attempt(cx) {
                    Poll::Ready(None) => {}
                    Poll::Ready(Some(outcome)) => break outcome,
                    Poll::Pending => {
                        this.phase = TxPhase::Ready;
                        return Poll::Pending;
                    }
                },
                TxPhase::Paused(mut pause) => {
                    if pause.as_mut().poll(cx).is_pending() {
                        this.phase = TxPhase::Paused(pause);
                        return Poll::Pending;
                    }
                    this.phase = TxPhase::Ready;
                }
                TxPhase::Late(result, call) => {
                    this.phase = TxPhase::Sent(result, Box::pin(call.wait()))
                }
                TxPhase::Sent(result, mut response) => {
                    let Poll::Ready(response) = response.as_mut().poll(cx) else {
                        this.phase = TxPhase::Sent(result, response);
                        return Poll::Pending;
                    };

                    break match response {
                        Ok(reply) if reply.as_bytes() == [DONE] => {
                            this.position.on_commit();
                            result.map_err(TxError::from)
                        }
                        Ok(_) => {
                            let backoff = this.backoff.as_mut();
                            match backoff.and_then(|backoff| backoff.after_conflict(&this.store)) {
                                Some(pause) => {
                                    this.phase = TxPhase::Paused(pause);
                                    continue;
                                }
                                None => Err(TxError::Conflict),
                            }
                        }
                        Err(StoreCallError::Pending(call)) => {
                            this.phase = TxPhase::Late(result, call);
                            Err(TxError::Timeout)
                        }
                        Err(StoreCallError::Unknown(_)) => Err(TxError::Lost),
                        Err(StoreCallError::Failed(error)) => Err(error.into()),
                    };
                }
                TxPhase::Over => panic!("a transaction was awaited again after its end"),
            }
        };

        this.position.leave();
        Poll::Ready(outcome)
    }
}

/// No field is structurally pinned: the inner future is boxed.
impl<R, F> Unpin for Transaction<R, F> {}
