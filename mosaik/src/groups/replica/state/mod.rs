//! The replicated state of a group: the state machine, the client sessions and the applied index.

mod control;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod item;
mod keys;
mod outcome;
mod replica;
pub(crate) mod retained;
mod services;
mod session;
mod snapshot;
mod start;
mod switches;
mod versions;

#[cfg(test)]
mod properties;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use control::{Control, OperatorMarks, ScrubScope};
#[cfg(test)]
pub(crate) use item::DecodedPayload;
pub(crate) use item::LogPayload;
pub(crate) use keys::{KeyLimits, KeyUsage};
pub(crate) use outcome::{ApplyOutcome, ApplyOutcomeKind, Step};
pub(crate) use replica::{Replica, ReplicaFactory};
pub(crate) use services::{ServiceState, TimerPeriod};
pub(crate) use session::MAX_RESPONSES;
pub(crate) use snapshot::{
    FrozenReplica, LogTime, RestoreError, StateOrigin, logged_format, machine_state, operator_marks,
};
pub(crate) use start::StartState;
