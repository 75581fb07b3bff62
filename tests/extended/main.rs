//! The integration tests that `cargo test` leaves out: they need more features or processes, or take
//! long to build and run. `tests/extended.sh` runs them.
//!
//! `TEST_TRACE=on` logs, `TIME_FACTOR=3` gives a slow machine more time.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod attested;
mod command;
mod deploying;
mod elastic;
mod examples;
mod guards;
mod guide;
mod hostile;
mod procedures;
mod processes;
mod released;
mod results;
mod services;
mod shards;
mod storage;
mod traces;
mod types;
mod upgrades;
mod zones;
