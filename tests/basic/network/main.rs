//! Node startup, addresses and shutdown.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod access;
mod addresses;
mod ended;
mod first_hour;
mod identity;
mod lifetime;
mod limits;
mod paused;
mod shutdown;
mod sim;
mod superseded;
mod threads;
mod topology;
