//! The transport interface of a Raft node.

use std::{pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Sink, Stream, future::BoxFuture};

use crate::{
    groups::{consensus::pacing::Pacer, types::ids::MemberId},
    util::blob::Blob,
};

/// The sending half of a long-lived stream of whole, ordered messages. A flush must send all
/// buffered messages, but need not wait for their arrival.
pub(crate) type MessageSink = Pin<Box<dyn Sink<Bytes, Error = WireError> + Send>>;

/// The receiving half of such a stream. It ends when the sender has finished.
pub(crate) type MessageSource = Pin<Box<dyn Stream<Item = Result<Bytes, WireError>> + Send>>;

/// Delivers each request to the member with the given id, or fails. The receiving node checks again
/// that it is the recipient.
pub(crate) trait Wire: Send + Sync + 'static {
    /// Reports a change of the node's view, which the shared heartbeat must take up.
    fn view_changed(&self) {}

    /// Returns the window of pre-vote requests to a member's node, which all groups share.
    fn pacer(&self, _to: MemberId) -> Option<Arc<Pacer>> {
        None
    }

    /// Sends a small request, such as a vote, on its own stream, and returns the response. The
    /// receiver passes it to [`RaftNode::answer`](super::RaftNode::answer).
    fn request(
        &self,
        to: MemberId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Bytes, WireError>>;

    /// Opens a bidirectional stream within `limit`. The receiver passes it to
    /// [`RaftNode::serve_append`](super::RaftNode::serve_append).
    fn open_append(
        &self,
        to: MemberId,
        limit: Duration,
    ) -> BoxFuture<'static, Result<(MessageSink, MessageSource), WireError>>;

    /// Sends a snapshot, which the receiver passes to
    /// [`RaftNode::install`](super::RaftNode::install). `progress_limit` applies to each step: it
    /// ends a stalled transfer, not a long one. `on_sent` is called with the size of each part.
    fn snapshot(
        &self,
        to: MemberId,
        head: Bytes,
        body: Blob,
        progress_limit: Duration,
        on_sent: Box<dyn Fn(usize) + Send>,
    ) -> BoxFuture<'static, Result<Bytes, WireError>>;
}

/// A request or its response was not delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    /// The member is unreachable or gone; it is retried after a backoff.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The stream failed; a retry may succeed.
    #[error("broken: {0}")]
    Broken(String),
    /// No response arrived in time.
    #[error("timed out")]
    Timeout,
}
