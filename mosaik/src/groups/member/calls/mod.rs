//! This node's outstanding calls to a group.
//!
//! A node opens a client session in the replicated state (Ongaro's dissertation, section 6.3) and
//! gives each call a sequence number. The proposer (`commands/proposer.rs`) sends the calls to the
//! leader in order, and resends from the first outstanding one whenever the leader changes. The
//! state machine applies each sequence number once, so a call has exactly one outcome however often
//! it was sent.

mod breaker;
mod call;
mod format;
mod once;
mod outcomes;
mod pipeline;
mod queue;
mod refusal;
mod table;
#[cfg(test)]
mod tests;
mod throttle;

pub(crate) use self::{breaker::PanicBreaker, throttle::PanicThrottle};
pub(crate) use self::{
    call::{Batch, CallOutcome, EncodedCall, Kind},
    outcomes::{ClientOutcomes, select_outcomes},
    pipeline::{BatchSender, MAX_BATCH_CALLS, MAX_ENTRY_BYTES, SLOW_COMMIT, send_batches},
    queue::{Queue, SubmittedCall},
    table::CallTable,
};
pub use self::{once::OnceKey, refusal::RequestRefusal};
