//! A bond as the group's worker holds it, and what it hears.

use std::{
    fmt,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::{
    Semaphore,
    mpsc::{self, error::TrySendError},
};
use tokio_util::sync::CancellationToken;

use super::{
    handshake::Mismatch,
    protocol::{BondMessage, MESSAGE_LIMIT, RequestKind, encode},
    registry::Number,
    requests,
    traffic::Traffic,
};
use crate::{
    groups::{member::MemberId, raft::WireError},
    id::{PeerId, UniqueId},
    transport::{CloseReason, Link},
};

/// What a group's worker hears of its bonds.
#[derive(Debug)]
pub(crate) enum BondEvent {
    /// A member is bonded. If the peer was bonded as somebody else, that has gone down before.
    Up(Bond),
    /// The bond has ended, or the peer is another member from now on.
    Down { bond: Bond, reason: CloseReason },
    /// A member says something new of itself.
    Status { from: MemberId, status: Bytes },
    /// A member says something else.
    Message { from: MemberId, message: Bytes },
    /// A peer has proved the group's key, but has configured it differently. Told once until the
    /// difference is another one.
    Mismatch { peer: PeerId, mismatch: Mismatch },
}

/// Something could not be said; the peer has not heard it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SendError {
    #[error("the bond has ended")]
    Closed,
    #[error("the peer does not read fast enough")]
    Full,
    #[error("too large for the control lane")]
    TooLarge,
}

/// The link with another member. Clones share it.
#[derive(Clone)]
pub(crate) struct Bond {
    member: MemberId,
    observer: bool,
    status: Bytes,
    line: Arc<Line>,
}

impl Bond {
    pub(super) fn new(member: MemberId, observer: bool, status: Bytes, line: Arc<Line>) -> Self {
        Self { member, observer, status, line }
    }

    pub(super) fn line(&self) -> &Arc<Line> {
        &self.line
    }

    /// Whether it is the same one, with the same member.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.line, &other.line) && self.member == other.member
    }

    /// The same on both ends.
    pub(crate) fn id(&self) -> UniqueId {
        self.line.id
    }

    pub(crate) fn member(&self) -> MemberId {
        self.member
    }

    pub(crate) fn peer(&self) -> PeerId {
        self.line.peer()
    }

    #[cfg(test)]
    pub(crate) fn is_observer(&self) -> bool {
        self.observer
    }

    /// What the member said of itself when the bond was made; later words are events.
    pub(crate) fn status(&self) -> &Bytes {
        &self.status
    }

    pub(crate) fn link(&self) -> &Link {
        &self.line.link
    }

    pub(crate) fn is_over(&self) -> bool {
        self.line.is_over()
    }

    /// Says something small to the member's worker. It does not wait: a member that does not read
    /// loses it. Messages arrive in order.
    pub(crate) fn send(&self, message: Bytes) -> Result<(), SendError> {
        self.line.send(&BondMessage::Notice(message))
    }

    /// Sends a request of up to 9 MiB to the member's request handler, and returns the response.
    pub(crate) async fn request(
        &self,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, WireError> {
        requests::send(&self.line, RequestKind::Member, request, limit).await
    }

    /// Waits for the end of the bond.
    pub(crate) async fn ended(&self) -> CloseReason {
        self.line.ended().await
    }

    /// Ends the bond. As long as the peer is sought here or there, there will be another one.
    pub(crate) fn close(&self, reason: CloseReason) {
        self.line.end(reason);
    }
}

impl fmt::Debug for Bond {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bond")
            .field("member", &self.member)
            .field("observer", &self.observer)
            .finish_non_exhaustive()
    }
}

/// The state that all handles of a bond share.
pub(super) struct Line {
    /// The same on both ends.
    pub(super) id: UniqueId,
    pub(super) link: Link,
    pub(super) traffic: Arc<Traffic>,
    pub(super) opener: PeerId,
    /// The number by which the peer names this bond in requests and heartbeats.
    pub(super) _number: Number,
    pub(super) their_number: u64,
    /// The slot on the log lane in which the peer expects appends.
    pub(super) their_log_slot: u64,
    /// Encoded messages for the bond's stream.
    pub(super) queue: mpsc::Sender<Bytes>,
    /// Limits the peer's requests that are served at once.
    pub(super) permits: Semaphore,
    /// Cancels the snapshot that is being received.
    pub(super) snapshot: Mutex<Option<CancellationToken>>,
    pub(super) ended: CancellationToken,
    pub(super) reason: OnceLock<CloseReason>,
}

impl Line {
    pub(super) fn peer(&self) -> PeerId {
        self.link.peer()
    }

    /// Ends the bond and its requests; the first reason counts.
    pub(super) fn end(&self, reason: CloseReason) {
        self.reason.get_or_init(|| reason);
        self.ended.cancel();
    }

    pub(super) fn is_over(&self) -> bool {
        self.ended.is_cancelled() || self.link.is_closed()
    }

    pub(super) async fn ended(&self) -> CloseReason {
        self.ended.cancelled().await;
        self.reason()
    }

    pub(super) fn reason(&self) -> CloseReason {
        self.reason.get().copied().unwrap_or(CloseReason::UnexpectedClose)
    }

    /// Queues a message without waiting.
    pub(super) fn send(&self, message: &BondMessage) -> Result<(), SendError> {
        let message = encode(message);
        let length = message.len();
        if length > MESSAGE_LIMIT {
            return Err(SendError::TooLarge);
        }
        if self.is_over() {
            return Err(SendError::Closed);
        }
        self.queue.try_send(message).map_err(|error| match error {
            TrySendError::Full(_) => SendError::Full,
            TrySendError::Closed(_) => SendError::Closed,
        })?;
        self.traffic.sent.add(length);
        Ok(())
    }
}
