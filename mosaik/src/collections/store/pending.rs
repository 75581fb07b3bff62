//! Calls whose response can still be awaited after a timeout: writes, transactions, and workers'
//! commands on their jobs.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::member::Store;
use crate::{
    collections::types::{error::Error, version::Version},
    groups::{
        Access, CallAbort, CallOutcome, EncodedCall, GroupCaller, Index, InvalidCall, Kind,
        MAX_COMMAND_BYTES, Reply, member::full::FullCause,
    },
    schema::EncodeError,
};

/// The result of encoding a command, including its field number.
pub(crate) type EncodedWrite = Result<Bytes, EncodeError>;

/// A call that has timed out but is still pending. Dropping it discards the response and does not
/// cancel the call.
pub(crate) struct PendingCall {
    core: Arc<GroupCaller>,
    id: u64,
    is_kept: bool,
}

/// The reason that a call has no response.
pub(crate) enum StoreCallError {
    /// The call is pending and can be awaited again.
    Pending(PendingCall),
    /// The response is no longer available. The call was applied at or before this index, or never
    /// will be.
    Unknown(Index),
    /// The call was not applied, or the group has ended on this node.
    Failed(Error<()>),
}

/// Submits a call now and waits for its response up to the write timeout. Does not keep the
/// collection open.
pub(crate) fn submit(
    core: &Arc<GroupCaller>,
    command: EncodedWrite,
) -> impl Future<Output = Result<Reply, StoreCallError>> + Send + Sync + 'static + use<> {
    submit_within(core, command, None)
}

/// Like [`submit`], with this timeout if there is one.
pub(super) fn submit_within(
    core: &Arc<GroupCaller>,
    command: EncodedWrite,
    timeout: Option<Duration>,
) -> impl Future<Output = Result<Reply, StoreCallError>> + Send + Sync + 'static + use<> {
    let encoded = command.map_err(|error| Error::Encoding((), error));
    let submitted = encoded.and_then(|command| {
        core.submit(EncodedCall::One(command).with_timeout(timeout), Kind::Response)
            .map_err(|invalid| refused(invalid, ()))
    });

    let core = core.clone();
    async move {
        let submitted = submitted.map_err(StoreCallError::Failed)?;
        let resolved = core.outcome_of(submitted, Kind::Response).await;
        response_of(core, resolved)
    }
}

/// Submits a call now and retries until it is applied or the member ends. Only for idempotent
/// commands.
///
/// Keeps the collection open for at most the write timeout.
pub(crate) fn submit_until_applied(
    store: Arc<Store>,
    command: EncodedWrite,
) -> impl Future<Output = ()> + Send + 'static {
    let core = store.core.clone();
    let when = store.when.clone();
    let first = submit(&core, command.clone());

    async move {
        let mut response = first.await;
        // If this closes the collection, the other members soon consider this node gone.
        drop(store);

        loop {
            response = match response {
                Err(StoreCallError::Pending(call)) => call.wait().await,
                Err(StoreCallError::Unknown(_) | StoreCallError::Failed(Error::Offline(..))) => {
                    let Ok(()) = when.online().or_ended().await else { return };
                    submit(&core, command.clone()).await
                }
                Ok(_) | Err(StoreCallError::Failed(_)) => return,
            };
        }
    }
}

pub(super) fn refused<T>(invalid: InvalidCall, value: T) -> Error<T> {
    match invalid {
        InvalidCall::Encoding(error) => Error::Encoding(value, error),
        InvalidCall::TooLarge(size) => Error::TooLarge { value, size, limit: MAX_COMMAND_BYTES },
        InvalidCall::Once(error) => Error::Once(value, error),
        InvalidCall::Empty | InvalidCall::TooMany => Error::Refused(value),
    }
}

/// Returns the error of a call that has no response.
pub(super) fn error_of<T>(core: &GroupCaller, outcome: CallOutcome, value: T) -> Error<T> {
    match outcome {
        CallOutcome::Offline => Error::Offline(value, core.cause(Access::Write)),
        CallOutcome::Timeout => Error::Timeout(value),
        CallOutcome::NotYet(needs) => Error::NotYet(value, core.formats().not_yet(needs)),
        CallOutcome::Outdated(reason) => Error::Outdated(value, reason.into()),
        CallOutcome::KeyRefused { error, .. } => Error::Once(value, error),
        CallOutcome::Full { .. } => Error::Full(value, FullCause::default()),
        CallOutcome::Refused { refusal, .. } => Error::Request(value, refusal),
        CallOutcome::Rejected { .. } | CallOutcome::Panicked { .. } => Error::Refused(value),
        CallOutcome::Applied { index, .. }
        | CallOutcome::Lagging { index }
        | CallOutcome::Undecodable { index }
        | CallOutcome::Appended { index } => Error::Lagging(Version(index)),
        CallOutcome::Lost => Error::Lost(value),
    }
}

fn response_of(
    core: Arc<GroupCaller>,
    resolved: Result<(u64, CallOutcome), CallAbort>,
) -> Result<Reply, StoreCallError> {
    let failed = |error| Err(StoreCallError::Failed(error));
    match resolved {
        Ok((_, CallOutcome::Applied { reply, .. })) => Ok(reply),
        Ok((id, CallOutcome::Timeout)) => Err(StoreCallError::Pending(PendingCall::new(core, id))),
        Ok((
            _,
            CallOutcome::Lagging { index }
            | CallOutcome::Undecodable { index }
            | CallOutcome::Appended { index },
        )) => Err(StoreCallError::Unknown(index)),
        Ok((_, CallOutcome::Lost)) => Err(StoreCallError::Unknown(Index::zero())),
        Ok((_, outcome)) => failed(error_of(&core, outcome, ())),
        Err(CallAbort::QueueFull) => failed(error_of(&core, CallOutcome::Offline, ())),
        Err(CallAbort::Ended) => failed(Error::ended(&core)),
    }
}

impl PendingCall {
    pub(super) fn new(core: Arc<GroupCaller>, id: u64) -> Self {
        Self { core, id, is_kept: true }
    }

    /// Waits for the response again, up to the write timeout. Waiting again never applies the call
    /// twice.
    pub(crate) async fn wait(self) -> Result<Reply, StoreCallError> {
        response_of(self.core.clone(), self.resume(Kind::Response).await)
    }

    /// Like [`PendingCall::wait`], with the outcome as the group gives it.
    pub(super) async fn resume(mut self, kind: Kind) -> Result<(u64, CallOutcome), CallAbort> {
        self.is_kept = false;
        match self.core.queue().resume(self.id, kind, self.core.limit()) {
            Some(resumed) => resumed.outcome().await.ok_or(CallAbort::Ended),
            None if self.core.queue().is_closed() => Err(CallAbort::Ended),
            None => Ok((self.id, CallOutcome::Lost)),
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if self.is_kept {
            self.core.queue().forget(self.id);
        }
    }
}
