//! The services on a group: clients, outboxes, timers and tailing readers.

pub(crate) mod clients;
pub(crate) mod outbox;
pub(crate) mod readers;
pub(crate) mod timers;
