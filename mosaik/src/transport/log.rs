//! Log lane streams: successive bidirectional streams for a slot that the receiver reserved.

use std::sync::Arc;

use super::{
    connection::SideLaneKind,
    error::OpenError,
    link::Link,
    slots::{SlotQueue, SlotReservation, SlotTarget, write_header},
    stream::{RecvStream, SendStream},
};

/// A slot for streams on the log lane, usually one at a time: a peer that opens a new stream has
/// abandoned the previous one. Keep the slot as long as any of them is read.
#[derive(Debug)]
pub(crate) struct LogSlot {
    reserved: SlotReservation,
    waiting: Arc<SlotQueue>,
}

impl LogSlot {
    /// The slot id, which the peer puts in each stream's header.
    pub(crate) fn id(&self) -> u64 {
        self.reserved.id()
    }

    /// Waits for the next stream. Survives the loss of the lane, which the peer reopens, and fails
    /// only when the link has ended. Cancel safe.
    pub(crate) async fn accept(&mut self) -> Result<(SendStream, RecvStream), OpenError> {
        let (send, recv) = tokio::select! {
            biased;
            streams = self.waiting.next() => streams,
            reason = self.reserved.link().closed() => return Err(OpenError::Lost(reason)),
        };
        let hold = self.reserved.hold();
        Ok((send.holding(hold.clone()), recv.holding(hold.clone())))
    }
}

impl Link {
    /// Reserves an id for streams that the peer is about to open towards us.
    pub(crate) fn reserve_log(&self) -> LogSlot {
        let waiting = Arc::new(SlotQueue::default());
        LogSlot {
            reserved: self.reserve(SideLaneKind::Log, SlotTarget::Again(waiting.clone())),
            waiting,
        }
    }

    /// Opens a bidirectional stream on the log lane for the id that the receiver reserved. If the
    /// slot does not exist, the receiver resets the stream with `StreamNotFound`.
    ///
    /// Times out after 5 s. Cancel safe.
    pub(crate) async fn open_log(&self, id: u64) -> Result<(SendStream, RecvStream), OpenError> {
        self.open_in_time(async {
            let connection = self.lane(SideLaneKind::Log).await?;
            let (mut send, recv) = connection.open_bi().await?;
            write_header(&mut send, id).await?;
            let hold = self.hold();
            Ok((send.holding(hold.clone()), recv.holding(hold)))
        })
        .await
    }
}
