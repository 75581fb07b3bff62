//! The consensus core. Nothing outside of this folder names openraft.
//!
//! [`Node`] is one member in one incarnation of a group. It replicates a [`Replicated`] state, and
//! sends requests through a [`Wire`]. The receiving side passes them to [`Node::answer`],
//! [`Node::serve_append`] and [`Node::install`]. Each request, append stream and snapshot names its
//! incarnation and recipient; any other node fails it with [`AnswerError::Gone`].
//!
//! Periodic heartbeats are shared by all groups of two nodes, and bypass both the wire and
//! openraft: see [`Node::tick`] and [`Node::accept_heartbeat`].

mod admission;
mod append;
mod channel;
mod commit_delay;
mod contact;
#[cfg(any(test, feature = "faults"))]
mod early_ack;
mod errors;
mod follower;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod limits;
mod log;
mod machine;
mod membership;
mod messages;
mod network;
mod node;
mod propose;
mod reads;
mod replicated;
mod replication;
mod responses;
mod runtime;
mod serve;
mod shutdown;
mod snapshot;
mod supervise;
#[cfg(test)]
mod tests;
mod type_config;
mod view;
mod wire;

pub(crate) use contact::Heartbeat;
#[cfg(test)]
pub(crate) use errors::Refusal;
pub(crate) use errors::{AnswerError, ChangeError};
pub(crate) use limits::{Limits, SNAPSHOT_LIMIT, Timing, transmission_limit};
#[cfg(test)]
pub(crate) use membership::InitializeOutcome;
pub(crate) use node::{Node, NodeParts};
pub(crate) use replicated::{Frozen, Replicated, StateError};
pub(crate) use view::{MemberProgress, Members, RaftView, Role};
pub(crate) use wire::{MessageSink, MessageSource, Wire, WireError};
