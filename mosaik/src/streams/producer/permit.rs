//! The permits of a producer's consumers, and their requests to the worker.

use std::sync::Arc;

use futures::channel::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use super::{losses::LossCause, outlet::SubscriberOutlet, ring::RingPosition};
use crate::{
    discovery::{PeerInfo, credential::Denial},
    id::PeerId,
    streams::protocol::Subscribe,
    transport::{CloseReason, SendStream},
};

/// A request from a subscriber's task to the worker. Large variants are boxed, because each
/// producer's queue keeps capacity for dozens.
#[derive(Debug)]
pub(super) enum SubscriberRequest {
    /// A peer wants to subscribe.
    Join(Box<Join>),
    /// The data stream is open: start sending to the subscriber.
    Attach(Box<Attach>),
    /// Releases a permit.
    Leave { number: u64, cause: LossCause },
}

#[derive(Debug)]
pub(super) struct Join {
    pub(super) peer: PeerInfo,
    /// The start time of the run that asks.
    pub(super) run: u64,
    pub(super) request: Subscribe,
    pub(super) reply: oneshot::Sender<Result<ConsumerPermit, PermitRefusal>>,
}

#[derive(Debug)]
pub(super) struct Attach {
    pub(super) number: u64,
    pub(super) stream: SendStream,
    pub(super) reply: oneshot::Sender<AttachResponse>,
}

/// A subscriber's outlet and start position.
#[derive(Debug)]
pub(super) struct AttachResponse {
    pub(super) outlet: Arc<SubscriberOutlet>,
    pub(super) from: RingPosition,
}

/// A consumer's permit to subscribe, released on drop.
#[derive(Debug)]
pub(super) struct ConsumerPermit {
    pub(super) number: u64,
    /// Receives the reason if the producer ends the subscription.
    pub(super) ended: oneshot::Receiver<CloseReason>,
    /// The reason why the subscription ended, which decides whether its unread items are kept.
    pub(super) cause: LossCause,
    pub(super) requests: UnboundedSender<SubscriberRequest>,
}

impl Drop for ConsumerPermit {
    fn drop(&mut self) {
        // If the worker is gone, there is nothing to release.
        let Self { number, cause, .. } = *self;
        let leave = SubscriberRequest::Leave { number, cause };
        let _ = self.requests.unbounded_send(leave);
    }
}

/// Identifies a consumer: its peer, and its id on that peer.
pub(super) type ConsumerKey = (PeerId, u64);

/// The refusal of a permit.
#[derive(Debug)]
pub(super) struct PermitRefusal {
    pub(super) reason: CloseReason,
    /// Resolves when a retry may succeed; `None` if no invitation will be sent.
    pub(super) invitation: Option<oneshot::Receiver<()>>,
}

/// The close reason sent to a peer that is not eligible.
pub(super) fn reason_of(denial: Denial) -> CloseReason {
    match denial {
        Denial::Pending => CloseReason::TicketsPending,
        Denial::Invalid => CloseReason::NotAllowed,
    }
}
