//! The handle of one bond, and the events that bonds send to the group's worker.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::{
    Semaphore,
    mpsc::{self, error::TrySendError},
};
use tokio_util::sync::CancellationToken;

use super::{
    clock::ClockReading,
    handshake::Mismatch,
    peer::SharedPeerState,
    protocol::{BondMessage, MESSAGE_LIMIT, RequestKind, encode},
    registry::BondNumber,
    requests,
    traffic::Traffic,
};
use crate::{
    groups::{consensus::raft::WireError, types::ids::MemberId},
    id::{PeerId, UniqueId},
    transport::{CloseReason, Link},
    util::sync::Mutex,
};

/// An event that the bonds of a group send to its worker.
#[derive(Debug)]
pub(crate) enum BondEvent {
    /// A member is bonded. If the peer was bonded before, `Down` for that bond comes first.
    Up(BondHandle),
    /// The bond has ended, or the peer has announced a new identity.
    Down { bond: BondHandle, reason: CloseReason },
    /// A member has sent a new status.
    Status { from: MemberId, status: Bytes },
    /// A member has sent a notice with [`BondHandle::send`].
    Message { from: MemberId, message: Bytes },
    /// A peer has proved the group's key, but has configured the group differently. Reported at
    /// each attempt, with the peer's status if its release can be read.
    Mismatch { peer: PeerId, mismatch: Box<Mismatch>, status: Option<Bytes> },
    /// A peer has refused a bond, because it has as many as it may. Repeated with each attempt.
    NoCapacity(PeerId),
    /// A peer has dialled with a key that this node lacks. Repeated with each attempt.
    OtherKey {
        peer: PeerId,
        /// The fingerprint of its rotated key, if it is a writer with the original key and the tickets.
        rotated_key: Option<UniqueId>,
    },
    /// A peer is replacing this node's key with the one of this fingerprint.
    NewerKey(UniqueId),
    /// Such a peer is a writer, and has passed the handshake.
    WriterWithBothKeys,
}

/// The reason why a message was not queued; the peer does not receive it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BondSendError {
    #[error("the bond has ended")]
    Closed,
    #[error("the peer does not read fast enough")]
    Full,
    #[error("too large for the control lane")]
    TooLarge,
}

/// The link with another member. Clones share it.
#[derive(Clone, derive_more::Debug)]
pub(crate) struct BondHandle {
    member: MemberId,
    observer: bool,
    #[debug(skip)]
    status: Bytes,
    #[debug(skip)]
    state: Arc<BondState>,
}

impl BondHandle {
    pub(super) fn new(
        member: MemberId,
        observer: bool,
        status: Bytes,
        state: Arc<BondState>,
    ) -> Self {
        Self { member, observer, status, state }
    }

    pub(super) fn state(&self) -> &Arc<BondState> {
        &self.state
    }

    /// Returns true if both handles are of the same bond and the same member id.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.state, &other.state) && self.member == other.member
    }

    /// Returns the id of the bond, which is the same on both ends.
    pub(crate) fn id(&self) -> UniqueId {
        self.state.id
    }

    pub(crate) fn member(&self) -> MemberId {
        self.member
    }

    pub(crate) fn peer(&self) -> PeerId {
        self.state.peer()
    }

    pub(crate) fn is_observer(&self) -> bool {
        self.observer
    }

    /// Returns the member's status at the time of bonding; updates arrive as events.
    pub(crate) fn status(&self) -> &Bytes {
        &self.status
    }

    /// Returns the last reading of the peer's clock.
    pub(crate) fn clock(&self) -> Option<ClockReading> {
        *self.state.shared.clock.lock()
    }

    pub(crate) fn link(&self) -> &Link {
        &self.state.link
    }

    pub(crate) fn is_over(&self) -> bool {
        self.state.is_over()
    }

    /// Sends a small notice to the member's worker without waiting; fails if the queue is full.
    /// Notices arrive in order.
    pub(crate) fn send(&self, message: Bytes) -> Result<(), BondSendError> {
        self.state.send(&BondMessage::Notice(message))
    }

    /// Sends a request of up to 9 MiB to the member's request handler, and returns the response.
    pub(crate) async fn request(
        &self,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, WireError> {
        requests::send(&self.state, RequestKind::Member, request, limit).await
    }

    /// Waits for the end of the bond.
    pub(crate) async fn ended(&self) -> CloseReason {
        self.state.ended().await
    }

    /// Ends the bond. A new one is established as long as either side keeps dialing.
    pub(crate) fn close(&self, reason: CloseReason) {
        self.state.end(reason);
    }
}

/// The state that all handles of a bond share.
pub(super) struct BondState {
    /// The same on both ends.
    pub(super) id: UniqueId,
    pub(super) link: Link,
    pub(super) shared: Arc<SharedPeerState>,
    pub(super) traffic: Arc<Traffic>,
    pub(super) opener: PeerId,
    /// The number by which the peer names this bond in requests and heartbeats.
    pub(super) _number: BondNumber,
    pub(super) their_number: u64,
    /// The slot on the log lane in which the peer expects appends.
    pub(super) their_log_slot: u64,
    /// Encoded messages for the bond's stream.
    pub(super) queue: mpsc::Sender<Bytes>,
    /// Limits the peer's requests that are served at once.
    pub(super) permits: Semaphore,
    /// Logs the peer's first malformed request.
    pub(super) violation: std::sync::Once,
    /// Cancels the snapshot that is being received.
    pub(super) snapshot: Mutex<Option<CancellationToken>>,
    pub(super) ended: CancellationToken,
    pub(super) reason: OnceLock<CloseReason>,
}

impl BondState {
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
    pub(super) fn send(&self, message: &BondMessage) -> Result<(), BondSendError> {
        let message = encode(message);
        let length = message.len();
        if length > MESSAGE_LIMIT {
            return Err(BondSendError::TooLarge);
        }
        if self.is_over() {
            return Err(BondSendError::Closed);
        }

        self.queue.try_send(message).map_err(|error| match error {
            TrySendError::Full(_) => BondSendError::Full,
            TrySendError::Closed(_) => BondSendError::Closed,
        })?;
        self.traffic.sent.add(length);
        Ok(())
    }
}
