//! The way of a command: from `proposer.rs` through the leader's `service.rs` and the log to `applier.rs`.

pub(crate) mod acceptance;
pub(crate) mod applier;
pub(crate) mod backup;
mod copies;
pub(crate) mod cursor_tickets;
pub(crate) mod key_limits;
pub(crate) mod method_tickets;
pub(crate) mod notices;
pub(crate) mod proposer;
pub(crate) mod reads;
pub(crate) mod reports;
pub(crate) mod request_error;
pub(crate) mod requests;
mod savepoints;
pub(crate) mod scrub;
pub(crate) mod service;
mod staging;
mod state_hooks;
pub(crate) mod time_reset;
pub(crate) mod tracker;
pub(crate) mod upkeep;
