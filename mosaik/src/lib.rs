//! A runtime for self-organizing distributed systems: annotate a type, run the binary on any
//! number of machines, and they find each other and exchange data.
//!
//! A [`Network`] is one running node. Everything else is opened on it:
//!
//! | To | Declare it with | Use it through |
//! |---|---|---|
//! | stream items to other nodes | [`#[mosaik::stream]`](macro@stream) | [`Producer`](streams::Producer), [`Consumer`](streams::Consumer) |
//! | call another node | [`#[mosaik::function]`](macro@function) | [`Caller`](functions::Caller), [`Handler`](functions::Handler) |
//! | share data | [`#[mosaik::replicated]`](macro@replicated), or open one collection by its id | [`Map`](collections::Map) and the other [`collections`] |
//! | replicate a state machine | [`#[mosaik::group_state]`](macro@group_state) | [`Group`] |
//! | spread a state machine over many nodes | `#[mosaik::group_state]` with `shards` | [`ShardHost`](shards::ShardHost), [`ShardedClient`](shards::ShardedClient) |
//! | pass items through functions into a group | [`#[mosaik::pipeline]`](macro@pipeline) | [`Pipeline`](pipelines::Pipeline) |
//!
//! ```
//! use mosaik::{
//!     Network,
//!     futures::StreamExt,
//!     streams::{Consumer, Producer},
//! };
//!
//! #[mosaik::stream("sensors.temperature")]
//! #[derive(Debug, Clone, PartialEq)]
//! pub struct Reading {
//!     pub sensor: u64,
//!     pub celsius: f64,
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> anyhow::Result<()> {
//! // Usually on two machines; here in one program.
//! let here = Network::builder("crate-docs").offline().build().await?;
//! let there = Network::builder("crate-docs").offline().build().await?;
//!
//! let readings: Producer<Reading> = Reading::producer(&here);
//! let mut received: Consumer<Reading> = Reading::consumer(&there);
//! readings.send(Reading { sensor: 1, celsius: 21.5 }).await?;
//! assert_eq!(received.next().await, Some(Reading { sensor: 1, celsius: 21.5 }));
//! # Ok(())
//! # }
//! ```
//!
//! - [`discovery`] finds peers and keeps a catalog of them.
//! - [`streams`] carry typed data from producers to consumers, in order and with backpressure.
//! - [`functions`] are remote calls to any node that serves them.
//! - [`groups`] replicate a state machine and elect a leader.
//! - [`shards`] split a state machine by key, so that it grows with its machines.
//! - [`pipelines`] bring items through functions into a group, once and in order.
//! - [`collections`] are maps, vectors, sets and more that nodes share.
//! - [`tickets`] control access between peers, including by [attestation](guide::attested) and in
//!   [trust zones](guide::zones).
//! - [`inspect`] shows what any node does, as the [`mosaik` command and the
//!   console](guide::operating) do.
//! - [`trace`] carries the context of a distributed trace with calls, commands and stream items.
//! - `web`, with the feature `axum`, has the parts of a [web service](guide::http).
//! - `#[mosaik::main]` runs a program as a node, and `#[mosaik::network_test]` runs a test with
//!   several; [`testing`] injects faults.
//!
//! The [`guide`] has a chapter on each, and says [which to choose](guide::which_tool).

// Labels each item with the features that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod api;
pub mod collections;
#[cfg(feature = "console")]
pub mod console;
pub mod discovery;
mod eligibility;
pub mod functions;
#[cfg(any(test, feature = "fuzzing"))]
mod fuzzing;
pub mod groups;
mod id;
pub mod inspect;
mod lifecycle;
pub mod network;
pub mod pipelines;
mod runtime;
mod schema;
pub mod shards;
pub mod streams;
mod system;
mod telemetry;
mod test_hooks;
pub mod tickets;
pub mod trace;
mod transport;
mod util;
#[cfg(feature = "axum")]
pub mod web;

pub use bytes::{Bytes, BytesMut};
#[cfg(feature = "main")]
pub use clap;
pub use futures;
pub use imbl;
pub use iroh;
pub use iroh::{SecretKey, Signature};
pub use jiff;
pub use metrics;

// Only the command uses these, and cargo would warn of them in a build without it.
#[cfg(feature = "cli")]
use {clap_complete as _, mimalloc as _};

// Programs write `use mosaik::*` beside other globs, so a new name here can make one of theirs
// ambiguous. That is why `Producer`, `Consumer` and `Map` are only in their modules.
pub use api::*;
pub use groups::handles::group::Group;
pub use id::{Digest, GroupId, NetworkId, PeerId, StreamId, Tag, UniqueId};
pub use lifecycle::{Ended, Wait};
#[cfg(feature = "main")]
pub use mosaik_macros::main;
#[cfg(feature = "macros")]
pub use mosaik_macros::{data, function, group_state, network_test, pipeline, replicated, stream};
pub use network::handle::Network;
pub use schema::Datum;
