//! The examples, as the processes that users start.

#[cfg(unix)]
mod archive;
mod attested;
mod auction;
mod bootstrap;
mod calculator;
mod counter;
mod first_hour;
mod group_chat;
mod hello;
mod jobs;
mod ledger;
mod members_only;
mod orderbook;
mod rate_limiter;
mod rollup;
mod traced;
mod upgrade;
