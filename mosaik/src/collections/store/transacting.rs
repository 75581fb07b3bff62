//! The future that submits a transaction and retries it on conflict.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use super::{
    conflict::{ConflictBackoff, ConflictPause},
    member::Store,
    pending::{PendingCall, StoreCallError, submit},
    transaction::{self, DONE},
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
        Self { store, run, backoff: None, phase: TxPhase::Ready }
    }

    /// Runs the closure locally and submits its steps. Returns the outcome if it does not depend on
    /// the group.
    fn attempt(&mut self) -> Option<Result<R, TxError>> {
        self.backoff.get_or_insert_with(ConflictBackoff::new);
        let Trial { result, steps, is_translated } = match self.store.trial(&self.run) {
            Ok(trial) => trial,
            Err(error) => return Some(Err(error)),
        };
        // With no steps, or an abort that read nothing, there is nothing to validate.
        let is_certain =
            steps.is_empty() || result.is_err() && steps.iter().all(|it| it.seen.is_none());
        if is_certain {
            return Some(result.map_err(TxError::from));
        }
        let command = transaction::encode(self.store.fields, result.is_ok(), is_translated, &steps);
        self.store.track_presence(&command);
        let response = submit(&self.store.core, Ok(command));
        self.phase = TxPhase::Sent(result, Box::pin(response));
        None
    }
}

impl<R, F: Fn(&TxCore) -> Result<R, Abort>> Future for Transaction<R, F> {
    type Output = Result<R, TxError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        loop {
            match std::mem::replace(&mut this.phase, TxPhase::Over) {
                TxPhase::Ready => {
                    if let Some(outcome) = this.attempt() {
                        return Poll::Ready(outcome);
                    }
                }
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
                    return Poll::Ready(match response {
                        Ok(reply) if reply.as_bytes() == [DONE] => result.map_err(TxError::from),
                        Ok(_) => {
                            let backoff = this.backoff.as_mut();
                            match backoff.and_then(|it| it.after_conflict(&this.store)) {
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
                    });
                }
                TxPhase::Over => panic!("a transaction was awaited again after its end"),
            }
        }
    }
}

/// No field is structurally pinned: the inner future is boxed.
impl<R, F> Unpin for Transaction<R, F> {}
