//! Implements [`RaftHandler`] for the Raft node.

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::{
    append::{AppendSink, AppendSource},
    raft_handler::{HandlerGone, RaftHandler},
};
use crate::groups::{
    consensus::raft::{Heartbeat, LeaseStamp, RaftNode, RaftServeError, Timing},
    types::ids::MemberId,
};

/// Logs the error and discards it: the peer gets the same refusal for every cause.
fn gone(error: RaftServeError) -> HandlerGone {
    tracing::debug!(%error, "refused a Raft request");
    HandlerGone
}

impl RaftHandler for RaftNode {
    fn timing(&self) -> Timing {
        *Self::timing(self)
    }

    fn stamps(&self) -> Option<Vec<LeaseStamp>> {
        Self::stamps(self)
    }

    fn tick(&self, now: Instant, send: &mut dyn FnMut(MemberId, Heartbeat)) {
        Self::tick(self, now, send);
    }

    fn accept_heartbeat(&self, from: MemberId, heartbeat: Heartbeat, stamp: &LeaseStamp) -> bool {
        self.accept_shared(from, heartbeat, stamp)
    }

    fn on_heartbeat_response(
        &self,
        member: MemberId,
        heartbeat: Heartbeat,
        accepted: Option<&LeaseStamp>,
    ) {
        self.shared_answered(member, heartbeat, accepted);
    }

    fn serve_request(
        &self,
        from: MemberId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, HandlerGone>> {
        let node = self.clone();
        Box::pin(async move { Self::answer(&node, from, request).await.map_err(gone) })
    }

    fn serve_append(
        &self,
        from: MemberId,
        source: AppendSource,
        sink: AppendSink,
    ) -> BoxFuture<'static, ()> {
        let node = self.clone();
        Box::pin(async move {
            let served = Self::serve_append(&node, from, Box::pin(source), Box::pin(sink)).await;
            if let Err(error) = served {
                tracing::debug!(%error, "an append stream has failed");
            }
        })
    }

    fn admits(&self, from: MemberId, head: &[u8], length: u64) -> bool {
        let admitted = Self::admits(self, from, head, length);
        if let Err(error) = &admitted {
            tracing::debug!(%from, length, %error, "refused a snapshot");
        }
        admitted.is_ok()
    }

    fn install(&self, head: Bytes, body: Bytes) -> BoxFuture<'static, Result<Bytes, HandlerGone>> {
        let node = self.clone();
        Box::pin(async move { Self::install(&node, head, body).await.map_err(gone) })
    }
}
