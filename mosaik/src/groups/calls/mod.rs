//! This node's unanswered calls to a group.
//!
//! A node opens a client session in the replicated state (Ongaro's dissertation, section 6.3) and
//! gives each call a sequence number. The proposer (`worker/proposer.rs`) sends the calls to the
//! leader in order, and resends from the first unanswered one whenever the leader changes. The
//! state machine applies each sequence number once, so a call has exactly one outcome however often
//! it was sent.

mod call;
mod pending;
mod queue;
#[cfg(test)]
mod tests;
mod unanswered;

pub use self::pending::Pending;
pub(crate) use self::{
    call::{CallOutcome, EncodedCall, Kind},
    queue::{Queue, SubmittedCall, Waiter},
    unanswered::{CallNotifications, CallTable},
};
