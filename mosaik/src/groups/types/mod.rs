//! The plain values of groups: ids, positions, settings and errors.

pub(crate) mod client_tickets;
pub(crate) mod config;
pub(crate) mod encryption;
pub(crate) mod error;
pub(crate) mod ids;
pub(crate) mod index;
pub(crate) mod key;
pub(crate) mod log_end;
pub(crate) mod majority;
pub(crate) mod preference;
pub(crate) mod skip;
