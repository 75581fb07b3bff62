//! The future that submits a transaction and retries it on conflict.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use super::{
    conflict::{ConflictBackoff, ConflictPause},
    contention::{QueuePosition, ReadId},
    member::Store,
    pending::{PendingCall, StoreCallError, submit_within},
    transaction::{self, DIGEST, DONE, RecordedStep},
    tx::{Abort, Trial, TxCore, TxError},
};
use crate::{
    collections::types::error::Error,
    groups::{Reply, member::full::FullCause},
    system::panics::confidentially,
};

/// A transaction of a replicated struct: a future of what its closure returns.
///
/// After [`TxError::Timeout`] it can be awaited again. That resumes waiting for the same
/// transaction, which is not applied twice. A handle [with a timeout](crate::groups::WithTimeout) waits
/// longer in the first place:
///
/// ```
/// # mod example {
/// use std::time::Duration;
///
/// use mosaik::{collections::{Map, TxError}, groups::WithTimeout};
///
/// #[mosaik::replicated("bank")]
/// struct Bank {
///     accounts: Map<String, u64>,
/// }
///
/// async fn open(bank: &BankWriter, name: &str) -> Result<(), TxError> {
///     let bank = bank.with_timeout(Duration::from_secs(30));
///     let opened = bank.transaction(|tx| {
///         tx.accounts().insert(name.to_owned(), 0);
///         Ok(())
///     });
///     opened.await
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
    attempts: TxAttempts,
    run: F,
    phase: TxPhase<R>,
}

/// The part of a [`Transaction`] that does not depend on its closure, and so is compiled only once.
struct TxAttempts {
    store: Arc<Store>,
    /// That of each attempt; `None` for the group's.
    timeout: Option<Duration>,
    /// `None` before the first attempt.
    backoff: Option<ConflictBackoff>,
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

/// The end of one wait for an attempt's response.
enum AttemptOutcome {
    /// The values that the closure has read were current.
    Validated,
    /// The attempt has conflicted, and another follows after this pause.
    Retry(ConflictPause),
    /// The response did not arrive in time.
    Late(PendingCall),
    Failed(TxError),
}

impl TxAttempts {
    fn new(store: Arc<Store>, timeout: Option<Duration>) -> Self {
        Self {
            store,
            timeout,
            backoff: None,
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

    /// Submits the steps of a run; `keep` is false if it has aborted. Returns `None` if its outcome does
    /// not depend on the group.
    fn poll_submit(
        &mut self,
        tx: TxCore,
        keep: bool,
        has_waited: bool,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<TxResponseFuture>, TxError>> {
        let Trial { steps, is_translated } = tx.into_trial()?;
        // With no steps, or an abort that read nothing, there is nothing to validate.
        let is_certain = steps.is_empty() || !keep && steps.iter().all(|step| step.seen.is_none());
        if is_certain {
            return Poll::Ready(Ok(None));
        }
        ready!(self.poll_queues(&steps, has_waited, cx));

        self.backoff.get_or_insert_with(ConflictBackoff::new);
        let command = transaction::encode(self.store.fields, keep, is_translated, &steps);
        self.store.track_presence(&command);
        let response: TxResponseFuture =
            Box::pin(submit_within(&self.store.core, Ok(command), self.timeout));
        Poll::Ready(Ok(Some(response)))
    }

    /// Waits for the response to the submitted attempt.
    fn poll_outcome(
        &mut self,
        response: &mut TxResponseFuture,
        cx: &mut Context<'_>,
    ) -> Poll<AttemptOutcome> {
        Poll::Ready(match ready!(response.as_mut().poll(cx)) {
            Ok(reply) if reply.as_bytes() == [DONE] => {
                self.position.on_commit();
                AttemptOutcome::Validated
            }
            Ok(_) => {
                let backoff = self.backoff.as_mut();
                match backoff.and_then(|backoff| backoff.after_conflict(&self.store)) {
                    Some(pause) => AttemptOutcome::Retry(pause),
                    None => AttemptOutcome::Failed(TxError::Conflict),
                }
            }
            Err(StoreCallError::Pending(call)) => AttemptOutcome::Late(call),
            Err(StoreCallError::Unknown(_)) => AttemptOutcome::Failed(TxError::Lost),
            Err(StoreCallError::Failed(Error::Full(..))) => {
                AttemptOutcome::Failed(TxError::Full(FullCause::of(self.store.member())))
            }
            Err(StoreCallError::Failed(error)) => AttemptOutcome::Failed(error.into()),
        })
    }
}

impl<R, F: Fn(&TxCore) -> Result<R, Abort>> Transaction<R, F> {
    pub(crate) fn new(store: Arc<Store>, timeout: Option<Duration>, run: F) -> Self {
        Self { attempts: TxAttempts::new(store, timeout), run, phase: TxPhase::Ready }
    }

    /// Runs the closure locally and submits its steps. Returns the outcome if it does not depend on
    /// the group.
    fn attempt(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<R, TxError>>> {
        let has_waited = self.attempts.position.is_waiting();
        ready!(self.attempts.position.poll_ready(cx));

        let tx = self.attempts.store.begin_trial();
        let is_in_zone = self.attempts.store.member().config().zone.is_some();
        let result = confidentially(is_in_zone, || (self.run)(&tx));

        let submitted = ready!(self.attempts.poll_submit(tx, result.is_ok(), has_waited, cx));
        Poll::Ready(match submitted {
            Ok(Some(response)) => {
                self.phase = TxPhase::Sent(result, response);
                None
            }
            Ok(None) => Some(result.map_err(TxError::from)),
            Err(error) => Some(Err(error)),
        })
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
                    let Poll::Ready(outcome) = this.attempts.poll_outcome(&mut response, cx) else {
                        this.phase = TxPhase::Sent(result, response);
                        return Poll::Pending;
                    };

                    match outcome {
                        AttemptOutcome::Validated => break result.map_err(TxError::from),
                        AttemptOutcome::Retry(pause) => this.phase = TxPhase::Paused(pause),
                        AttemptOutcome::Late(call) => {
                            this.phase = TxPhase::Late(result, call);
                            break Err(TxError::Timeout);
                        }
                        AttemptOutcome::Failed(error) => break Err(error),
                    }
                }
                TxPhase::Over => panic!("a transaction was awaited again after its end"),
            }
        };

        this.attempts.position.leave();
        Poll::Ready(outcome)
    }
}

/// No field is structurally pinned: the inner future is boxed.
impl<R, F> Unpin for Transaction<R, F> {}
