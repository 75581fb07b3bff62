//! Submits encoded calls, for handles of any type.

use std::time::Duration;

use super::Core;
use crate::{
    groups::{
        calls::{Call, Kind, Settled, Submitted},
        config::{MAX_COMMAND_BYTES, MAX_COMMANDS},
    },
    schema::EncodeError,
};

/// A valid call that is queued or waits for capacity in the queue.
pub(crate) enum StartedCall {
    Queued(Submitted),
    Waiting(Call),
}

/// The reason why a call was refused before it was queued.
pub(crate) enum Unmade {
    Empty,
    TooMany,
    TooLarge(usize),
    Encoding(EncodeError),
}

/// The reason why a call ended without an outcome.
pub(crate) enum Unsettled {
    /// The queue stayed full until the timeout, so the call was not sent.
    NoRoom,
    /// The group has ended on this node.
    Ended,
}

impl Core {
    /// Checks a call against the limits and, if there is capacity, queues it at once, in call
    /// order.
    pub(crate) fn make(&self, call: Call, kind: Kind) -> Result<StartedCall, Unmade> {
        if call.count() == 0 {
            return Err(Unmade::Empty);
        }
        if call.count() > MAX_COMMANDS as u64 {
            return Err(Unmade::TooMany);
        }
        if call.bytes() > MAX_COMMAND_BYTES {
            return Err(Unmade::TooLarge(call.bytes()));
        }
        Ok(match self.queue().submit(call, kind, self.limit()) {
            Ok(submitted) => StartedCall::Queued(submitted),
            Err(call) => StartedCall::Waiting(call),
        })
    }

    /// Waits for the outcome of a call. Also returns the call's id, for resuming after a timeout.
    pub(crate) async fn settle(
        &self,
        made: StartedCall,
        kind: Kind,
    ) -> Result<(u64, Settled), Unsettled> {
        let submitted = match made {
            StartedCall::Queued(submitted) => Some(submitted),
            StartedCall::Waiting(call) => {
                let submitted = self.queue().submit_later(call, kind, self.limit());
                self.tasks().entered(submitted).await
            }
        };
        submitted.ok_or(Unsettled::NoRoom)?.outcome().await.ok_or(Unsettled::Ended)
    }

    /// Returns the timeout of a call.
    pub(crate) fn limit(&self) -> Duration {
        self.config().consensus().forward_timeout
    }
}
