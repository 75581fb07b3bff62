//! Tests of consensus groups against runtime-api.md, on real nodes.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod batches;
mod bonds;
mod calls;
mod catch_up;
mod commands;
mod determinism;
mod elections;
mod events;
mod failures;
mod founding;
mod handles;
mod identity;
mod idle;
mod leadership;
mod loopback;
mod many_leaders;
mod membership;
mod operations;
mod quorum;
mod semantics;
mod slow_links;
mod stalls;
mod tickets;
mod when;
