//! Calls, batches of calls, and their outcomes.

use std::time::Duration;

use bytes::Bytes;

use super::RequestRefusal;
use crate::{
    groups::{
        replica::{
            encoding::{
                annotations::trace_bytes,
                key::CallKey,
                reply::Reply,
                run::{EncodedRun, RunBuilder, call_bytes},
                session_id::SessionId,
            },
            format::Translation,
        },
        types::skip::{CommandRefusal, SkipCause},
        types::{config::MAX_COMMAND_BYTES, error::OnceError, index::Index},
    },
    schema::evolution::Fidelity,
};

/// The commands of one call, each encoded: applied together, or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EncodedCall {
    One(Bytes),
    Many(Vec<Bytes>),
    /// A call and its encoded trace context. Boxed, so that other calls are no larger for it.
    Traced(Box<(Self, Bytes)>),
    /// A call that the group applies once for this key.
    Keyed(Box<(Self, CallKey)>),
    /// A call whose handle has a timeout of its own. That is not sent.
    Timed(Box<(Self, Duration)>),
}

impl EncodedCall {
    /// Adds an encoded trace context, unless the call would exceed its size limit with it.
    pub(crate) fn with_trace(self, trace: Bytes) -> Self {
        match self.bytes() + trace_bytes(&trace) <= MAX_COMMAND_BYTES {
            true => Self::Traced(Box::new((self, trace))),
            false => self,
        }
    }

    /// Gives the call this timeout in place of the group's, if there is one.
    pub(crate) fn with_timeout(self, timeout: Option<Duration>) -> Self {
        match timeout {
            Some(timeout) => Self::Timed(Box::new((self, timeout))),
            None => self,
        }
    }

    pub(super) fn timeout(&self) -> Option<Duration> {
        match self {
            Self::One(_) | Self::Many(_) => None,
            Self::Traced(traced) => traced.0.timeout(),
            Self::Keyed(keyed) => keyed.0.timeout(),
            Self::Timed(timed) => Some(timed.1),
        }
    }

    pub(crate) fn commands(&self) -> &[Bytes] {
        match self {
            Self::One(command) => std::slice::from_ref(command),
            Self::Many(commands) => commands,
            Self::Traced(traced) => traced.0.commands(),
            Self::Keyed(keyed) => keyed.0.commands(),
            Self::Timed(timed) => timed.0.commands(),
        }
    }

    /// Converts the call to the agreed format. The error names what that lacks.
    pub(super) fn translate(&self, down: &Translation) -> Result<Self, Box<str>> {
        match self {
            Self::Traced(traced) => {
                let (call, trace) = &**traced;
                return Ok(call.translate(down)?.with_trace(trace.clone()));
            }
            Self::Keyed(keyed) => {
                let (call, key) = &**keyed;
                return Ok(Self::Keyed(Box::new((call.translate(down)?, *key))));
            }
            Self::Timed(timed) => return timed.0.translate(down),
            Self::One(_) | Self::Many(_) => {}
        }

        let fidelity = Fidelity::Lossless;
        #[cfg(any(test, feature = "faults"))]
        let fidelity = {
            use crate::test_hooks::faults::{Fault, is_present};
            if is_present(Fault::DropsNewFields) { Fidelity::Lossy } else { fidelity }
        };

        let call = Self::Many(
            down.sent_commands(self.commands(), fidelity).map_err(|error| error.needs())?,
        );
        if call.bytes() > MAX_COMMAND_BYTES { Err("a shorter encoding".into()) } else { Ok(call) }
    }

    /// Returns a call that takes as many indices, and that every machine rejects.
    pub(super) fn undecodable(&self) -> Self {
        Self::Many(vec![Bytes::new(); self.commands().len()])
    }

    pub(super) fn add_to(&self, run: &mut RunBuilder) {
        match self {
            Self::One(command) => run.push(command),
            Self::Many(commands) => run.push_many(commands),
            Self::Traced(traced) => {
                traced.0.add_to(run);
                run.trace_last(&traced.1);
            }
            Self::Keyed(keyed) => {
                keyed.0.add_to(run);
                run.key_last(&keyed.1);
            }
            Self::Timed(timed) => timed.0.add_to(run),
        }
    }

    /// Returns the number of commands, each of which takes one index.
    pub(crate) fn count(&self) -> u64 {
        self.commands().len() as u64
    }

    /// Returns the size of the call on the wire and in the log, including length prefixes and its
    /// trace context.
    pub(crate) fn bytes(&self) -> usize {
        let count = u32::try_from(self.count()).unwrap_or(u32::MAX);
        match self {
            Self::One(command) => call_bytes(count, [command.len()].into_iter()),
            Self::Many(commands) => call_bytes(count, commands.iter().map(Bytes::len)),
            Self::Traced(traced) => traced.0.bytes() + trace_bytes(&traced.1),
            Self::Keyed(keyed) => keyed.0.bytes(),
            Self::Timed(timed) => timed.0.bytes(),
        }
    }
}

/// Consecutive calls that are sent to the leader together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) session: SessionId,
    /// The sequence number of the first call.
    pub(crate) first: u64,
    /// The number of calls.
    pub(crate) calls: u64,
    pub(crate) run: EncodedRun,
}

/// The point at which a call completes for its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Once the commands were applied here.
    Execute,
    /// Like `Execute`, but a timeout is never reported as `Lagging`, so the caller can resume
    /// waiting for the response even if the command is already committed.
    Response,
    /// Like `Response`, without a deadline, and even a full queue takes the call. So no later call can
    /// overtake it. Its caller must limit the number of such calls.
    Unbounded,
    /// Like `Unbounded`, but a client that stops does not wait for it.
    Repeated,
    /// Once the leader has appended them.
    Feed,
}

impl Kind {
    pub(super) fn has_deadline(self) -> bool {
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(
            crate::test_hooks::faults::Fault::ResendsAfterOffline,
        ) {
            return true;
        }
        !self.is_unbounded()
    }

    pub(super) fn is_unbounded(self) -> bool {
        matches!(self, Self::Unbounded | Self::Repeated)
    }
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    /// Applied here; the index of the first command, and the encoded replies.
    Applied { index: Index, reply: Reply },
    /// Applied here, but the response could not be encoded.
    Undecodable { index: Index },
    /// Committed, but the state machine could not decode the command, so nothing changed.
    Rejected { index: Index },
    /// Appended by the leader, the first command at this index.
    Appended { index: Index },
    /// Committed, and skipped because the machine panicked.
    Panicked { index: Index, message: Box<str> },
    /// Not sent, because it needs this part of a format that is not agreed yet.
    NotYet(Box<str>),
    /// Not applied, because this client's types are too old, for this reason.
    Outdated(Box<str>),
    /// Not applied, because the leader has refused the request that carried it.
    Refused { index: Index, refusal: RequestRefusal },
    /// Committed, and refused for the limit of a collection's state.
    Full { index: Index },
    /// Committed, and refused for its key.
    KeyRefused { index: Index, error: OnceError },
    /// Timed out before it was sent, and will not be applied.
    Offline,
    /// Timed out after it was sent, and may still be applied.
    Timeout,
    /// Committed at or before this index, but the response is not known here.
    Lagging { index: Index },
    /// The group has forgotten the call's client session. The call may or may not have been
    /// applied.
    Lost,
}

impl CallOutcome {
    pub(super) fn skipped(index: Index, cause: SkipCause) -> Self {
        let refusal = match cause {
            SkipCause::Panic(message) => return Self::Panicked { index, message },
            SkipCause::Refusal(refusal) => refusal,
        };

        match refusal {
            CommandRefusal::Full => Self::Full { index },
            CommandRefusal::KeepsPanicking => {
                Self::Panicked { index, message: refusal.message().into() }
            }
            CommandRefusal::NotAllowed => {
                Self::Refused { index, refusal: RequestRefusal::NotAllowed }
            }
            CommandRefusal::Frozen => Self::Refused { index, refusal: RequestRefusal::Frozen },
            CommandRefusal::KeptTooLong => {
                Self::KeyRefused { index, error: OnceError::KeptTooLong }
            }
        }
    }
}
