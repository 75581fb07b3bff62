//! The interface through which bonds call a group's Raft node.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::append::{AppendSink, AppendSource};
use crate::groups::{
    consensus::raft::{Heartbeat, LeaseStamp, Timing},
    types::ids::MemberId,
};

/// The Raft node or the worker that a message is for does not exist, has ended, or has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HandlerGone;

/// Serves the requests of other members' Raft nodes. Each request names its incarnation and member;
/// one that is addressed to another fails with [`HandlerGone`].
pub(crate) trait RaftHandler: Send + Sync + 'static {
    fn timing(&self) -> Timing;

    /// Returns the stamps that keep this member healthy, or `None` if it needs a tick.
    fn stamps(&self) -> Option<Vec<LeaseStamp>>;

    /// Checks the leases. A leader calls `send` for each other member.
    fn tick(&self, now: Instant, send: &mut dyn FnMut(MemberId, Heartbeat));

    /// Returns true if this member follows the sender in the term of the heartbeat.
    fn accept_heartbeat(&self, from: MemberId, heartbeat: Heartbeat, stamp: &LeaseStamp) -> bool;

    /// Records a response; `None` is a refusal.
    fn on_heartbeat_response(
        &self,
        member: MemberId,
        heartbeat: Heartbeat,
        accepted: Option<&LeaseStamp>,
    );

    /// Serves a request for a vote, a pre-vote, a leadership transfer, a confirmation of the
    /// leader, or a read index. It must be in the name of `from`, or of another member id of the
    /// same peer.
    fn serve_request(
        &self,
        from: MemberId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, HandlerGone>>;

    /// Serves a member's append stream until one side ends it.
    fn serve_append(
        &self,
        from: MemberId,
        source: AppendSource,
        sink: AppendSink,
    ) -> BoxFuture<'static, ()>;

    /// Returns true if a snapshot with this metadata and length is accepted from this member.
    /// Called before the body is read.
    fn admits(&self, from: MemberId, head: &[u8], length: u64) -> bool;

    /// Installs a snapshot.
    fn install(&self, head: Bytes, body: Bytes) -> BoxFuture<'static, Result<Bytes, HandlerGone>>;
}

/// The current Raft node of a group.
#[derive(derive_more::Debug)]
#[debug("CurrentRaftHandler")]
pub(super) struct CurrentRaftHandler(pub(super) Arc<dyn RaftHandler>);
