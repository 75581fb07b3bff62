//! Submits encoded calls, for handles of any type.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::MemberState;
use crate::{
    groups::{
        calls::{CallOutcome, EncodedCall, Kind, OnceKey, SubmittedCall},
        config::{MAX_COMMAND_BYTES, MAX_COMMANDS, Quorum},
        error::OnceError,
    },
    schema::EncodeError,
    trace::TraceContext,
};

/// A valid call that is queued or waits for capacity in the queue.
pub(crate) enum StartedCall {
    Queued(SubmittedCall),
    Waiting(EncodedCall),
}

/// The reason why a call was refused before it was queued.
pub(crate) enum InvalidCall {
    Empty,
    TooMany,
    TooLarge(usize),
    Encoding(EncodeError),
    Once(OnceError),
}

/// The reason why a call ended without an outcome.
pub(crate) enum CallAbort {
    /// The queue stayed full until the timeout, so the call was not sent.
    QueueFull,
    /// The group has ended on this node.
    Ended,
}

impl MemberState {
    /// Checks a call against the limits and, if there is capacity, queues it at once, in call
    /// order. The call takes the current trace context along.
    pub(crate) fn submit(&self, call: EncodedCall, kind: Kind) -> Result<StartedCall, InvalidCall> {
        if call.count() == 0 {
            return Err(InvalidCall::Empty);
        }
        if call.count() > MAX_COMMANDS as u64 {
            return Err(InvalidCall::TooMany);
        }
        if call.bytes() > MAX_COMMAND_BYTES {
            return Err(InvalidCall::TooLarge(call.bytes()));
        }
        self.require_raft();
        let call = match TraceContext::current().and_then(|trace| trace.encode()) {
            Some(trace) => call.with_trace(trace),
            None => call,
        };
        Ok(match self.queue().submit(call, kind, self.limit()) {
            Ok(submitted) => StartedCall::Queued(submitted),
            Err(call) => StartedCall::Waiting(call),
        })
    }

    /// Like [`Self::submit`], for a call that may have a key.
    pub(crate) fn submit_once(
        &self,
        call: EncodedCall,
        key: Option<&OnceKey>,
        kind: Kind,
    ) -> Result<StartedCall, InvalidCall> {
        let Some(key) = key else { return self.submit(call, kind) };
        let key = key.logged().map_err(InvalidCall::Encoding)?;
        if self.config().quorum == Quorum::Elastic {
            return Err(InvalidCall::Once(OnceError::Elastic));
        }
        self.submit(EncodedCall::Keyed(Box::new((call, key))), kind)
    }

    /// Executes one of the runtime's own commands, which may be repeated. See [`Self::outcome_within`].
    pub(crate) async fn execute_encoded(
        &self,
        command: Bytes,
        limit: Duration,
    ) -> Option<CallOutcome> {
        let started = self.submit(EncodedCall::One(command), Kind::Response).ok()?;
        self.outcome_within(started, Kind::Response, limit).await.ok()
    }

    /// Waits for an outcome beyond the group's own timeout, for a caller that cannot repeat its call.
    /// After `limit` it is discarded.
    pub(crate) async fn outcome_within(
        &self,
        started: StartedCall,
        kind: Kind,
        limit: Duration,
    ) -> Result<CallOutcome, CallAbort> {
        let since = Instant::now();
        let (id, mut outcome) = self.outcome_of(started, kind).await?;
        while outcome == CallOutcome::Timeout && since.elapsed() < limit {
            let Some(resumed) = self.queue().resume(id, kind, self.limit()) else { break };
            (_, outcome) = resumed.outcome().await.ok_or(CallAbort::Ended)?;
        }
        self.queue().forget(id);
        Ok(outcome)
    }

    /// Waits for the outcome of a call. Also returns the call's id, for resuming after a timeout.
    pub(crate) async fn outcome_of(
        &self,
        started: StartedCall,
        kind: Kind,
    ) -> Result<(u64, CallOutcome), CallAbort> {
        let submitted = match started {
            StartedCall::Queued(submitted) => Some(submitted),
            StartedCall::Waiting(call) => {
                let submitted = self.queue().submit_later(call, kind, self.limit());
                self.tasks().until_cancelled(submitted).await.ok_or(CallAbort::Ended)?
            }
        };
        submitted.ok_or(CallAbort::QueueFull)?.outcome().await.ok_or(CallAbort::Ended)
    }

    /// Returns the timeout of a call.
    pub(crate) fn limit(&self) -> Duration {
        self.config().consensus().forward_timeout
    }
}
