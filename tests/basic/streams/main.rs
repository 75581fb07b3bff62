//! Streams between whole nodes.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod admission;
mod conditions;
mod contracts;
mod delivery;
mod local;
mod losses;
mod panics;
mod preferences;
mod snippets;
mod turns;
