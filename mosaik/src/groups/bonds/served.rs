//! The Raft side of a group, as bonds see it.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::append::{AppendSink, AppendSource};
use crate::groups::member::MemberId;
use crate::groups::raft::Heartbeat;

/// There is no Raft node for this (any more), or it has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gone;

/// Answers what other members' Raft nodes ask of this one. What is meant for another incarnation or
/// another member is told by the messages themselves, and answered with [`Gone`].
pub(crate) trait Served: Send + Sync + 'static {
    fn heartbeat_interval(&self) -> Duration;

    /// Runs once in each interval. A leader calls `send` for each other member.
    fn tick(&self, now: Instant, send: &mut dyn FnMut(MemberId, Heartbeat));

    /// Returns true if this member follows the sender in the term of the heartbeat.
    fn accept_heartbeat(&self, from: MemberId, heartbeat: Heartbeat, now: Instant) -> bool;

    /// Records a response; `accepted` is the time of sending, or `None` for a refusal.
    fn heartbeat_answered(&self, member: MemberId, heartbeat: Heartbeat, accepted: Option<Instant>);

    /// A vote, a vote in advance, a handing over of leadership, a heartbeat: of this member, or of
    /// another life of its peer.
    fn answer(&self, from: MemberId, request: Bytes) -> BoxFuture<'static, Result<Bytes, Gone>>;

    /// Takes appends of this member until one side ends them.
    fn serve_append(
        &self,
        from: MemberId,
        source: AppendSource,
        sink: AppendSink,
    ) -> BoxFuture<'static, ()>;

    /// Whether a snapshot of this length with this head is to be taken from this member. It is asked
    /// before anything of it is read.
    fn admits(&self, from: MemberId, head: &[u8], length: u64) -> bool;

    /// Takes over a snapshot.
    fn install(&self, head: Bytes, body: Bytes) -> BoxFuture<'static, Result<Bytes, Gone>>;
}

/// The Raft node that runs for a group now.
pub(super) struct Serving(pub(super) Arc<dyn Served>);

impl fmt::Debug for Serving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Serving")
    }
}
