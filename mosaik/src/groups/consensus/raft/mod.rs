//! The consensus core. Nothing outside of this folder names openraft.
//!
//! [`RaftNode`] is one member in one incarnation of a group. It replicates a [`ReplicatedState`],
//! and sends requests through a [`Wire`]. The receiving side passes them to [`RaftNode::answer`],
//! [`RaftNode::serve_append`] and [`RaftNode::install`]. Each request, append stream and snapshot
//! names its incarnation and recipient; any other node fails it with [`RaftServeError::Gone`].
//!
//! Periodic heartbeats are shared by all groups of two nodes, and bypass both the wire and
//! openraft: see [`RaftNode::tick`] and [`RaftNode::accept_heartbeat`].

mod admission;
mod append;
mod channel;
mod commit_delay;
mod contact;
mod disk;
#[cfg(any(test, feature = "faults"))]
mod early_ack;
mod errors;
mod export;
mod follower;
mod fresh;
mod freshness;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod limits;
mod log;
mod log_filter;
mod machine;
mod maintenance;
mod membership;
mod messages;
mod network;
mod node;
mod propose;
mod reads;
mod reform;
mod replicated;
mod replication;
mod responses;
mod runtime;
mod serve;
mod shutdown;
mod snapshot;
mod stall;
mod stamp;
#[cfg(test)]
mod tests;
mod type_config;
mod view;
mod votes;
mod wire;

pub(crate) use contact::Heartbeat;
pub(crate) use disk::{stored_items, stored_voters};
pub(crate) use errors::ProposeError;
pub(crate) use errors::{ChangeError, RaftServeError};
pub(crate) use export::{ExportedSnapshot, LogMark, LogPage};
pub(crate) use fresh::{CommitHold, FreshSnapshot};
pub(crate) use limits::{RaftLimits, SNAPSHOT_LIMIT, SYNC_LIMIT, Timing, transmission_limit};
#[cfg(test)]
pub(crate) use membership::InitializeOutcome;
pub(crate) use node::{NodeParts, RaftNode};
pub(crate) use propose::ProposalHandle;
pub(crate) use reform::InitialSnapshot;
pub(crate) use replicated::{ReplicatedState, RestoreCheck, SnapshotSource, StateError};
pub(crate) use snapshot::{SnapshotError, SnapshotPurpose};
pub(crate) use stamp::LeaseStamp;
pub(crate) use view::{MemberProgress, MembershipConfig, RaftView, Role};
pub(crate) use wire::{MessageSink, MessageSource, Wire, WireError};
