//! The integration tests of mosaik: whole nodes, on loopback or simulated.
//!
//! `TEST_TRACE=on` logs, `TIME_FACTOR=3` gives a slow machine more time.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod attested;
mod collections;
mod command;
mod deploying;
mod discovery;
mod elastic;
mod examples;
mod functions;
mod groups;
mod guards;
mod guide;
mod hostile;
mod inspect;
mod macros;
mod metrics;
mod network;
mod procedures;
mod released;
mod results;
mod services;
mod sim;
mod storage;
mod streams;
mod tickets;
mod traces;
mod types;
mod upgrades;
mod zones;
