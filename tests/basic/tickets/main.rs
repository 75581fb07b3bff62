//! Ticket-based admission, and when it starts and ends.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use std::time::Duration;

use mosaik_tests::{
    eventually, pass, secs,
    tickets::{DOOR, For, SAFE, in_secs, large_ticket, ticket, ticket_for},
};

mod gate;
mod jwt;
mod late;
mod revocation;
mod streams;

/// Waits up to two minutes of simulated time for `condition`, and returns the time it took.
async fn until(what: &str, condition: impl FnMut() -> bool) -> Duration {
    eventually(secs(120), what, condition).await
}
