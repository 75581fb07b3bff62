//! The replicated state of a group: the state machine, the client sessions and the applied index.

mod annotations;
mod control;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod item;
mod keys;
mod outcome;
mod replica;
mod run;
mod services;
mod session;
mod session_id;
mod snapshot;
mod start;
mod switches;
mod verdict;
mod versions;

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;

pub(crate) use annotations::{AnnotationReader, trace_bytes};
pub(crate) use control::Control;
#[cfg(test)]
pub(crate) use item::DecodedPayload;
pub(crate) use item::LogPayload;
pub(crate) use keys::{CallKey, KeyLimits, KeyUsage};
pub(crate) use outcome::{ApplyOutcome, ApplyOutcomeKind, MachineResponse, Step};
pub(crate) use replica::{Replica, ReplicaFactory};
pub(crate) use run::{
    CallReader, CallsReader, EncodedRun, Run, RunBuilder, Runs, call_bytes, encode_call,
    encode_commands,
};
pub(crate) use services::{ServiceState, TimerPeriod};
pub(crate) use session::MAX_RESPONSES;
pub(crate) use session_id::SessionId;
pub(crate) use snapshot::{
    FrozenReplica, LogTime, RestoreError, StateOrigin, logged_format, machine_state,
    without_hashed_keys,
};
pub(crate) use start::StartState;
pub(crate) use verdict::{CommandRefusal, CommandVerdict, KEPT_TOO_LONG, STATE_IS_FULL};
