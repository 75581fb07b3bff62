//! Bulk lane streams: one unidirectional stream for each slot that the receiver reserved.

use std::time::Duration;

use tokio::sync::oneshot;

use super::{
    close::CloseReason,
    connection::SideLaneKind,
    error::OpenError,
    link::Link,
    slots::{SlotReservation, SlotTarget, write_header},
    stream::{RecvStream, SendStream},
};

/// A stream that this side expects on the bulk lane. Keep it as long as the stream is read: the
/// peer may open as many streams as there are slots.
#[derive(Debug)]
pub(crate) struct BulkSlot {
    reserved: SlotReservation,
    arrival: oneshot::Receiver<RecvStream>,
}

impl BulkSlot {
    /// The slot id, which the peer puts in the stream's header.
    pub(crate) fn id(&self) -> u64 {
        self.reserved.id()
    }

    /// The smoothed round-trip time to the peer.
    pub(crate) fn rtt(&self) -> Option<Duration> {
        self.reserved.link().rtt()
    }

    /// Waits for the stream. Cancel safe.
    pub(crate) async fn stream(&mut self) -> Result<RecvStream, OpenError> {
        tokio::select! {
            biased;
            arrived = &mut self.arrival => {
                arrived.map_err(|_| OpenError::Lost(CloseReason::UnexpectedClose))
            }
            reason = self.reserved.link().closed() => Err(OpenError::Lost(reason)),
        }
    }
}

impl Link {
    /// Reserves an id for a stream that the peer is about to open towards us.
    pub(crate) fn reserve_bulk(&self) -> BulkSlot {
        let (sender, arrival) = oneshot::channel();
        BulkSlot { reserved: self.reserve(SideLaneKind::Bulk, SlotTarget::Once(sender)), arrival }
    }

    /// Opens a stream on the bulk lane for the id that the receiver reserved.
    pub(crate) async fn open_bulk(&self, id: u64) -> Result<SendStream, OpenError> {
        self.open_in_time(async {
            let connection = self.lane(SideLaneKind::Bulk).await?;
            let mut send = connection.open_uni().await?;
            write_header(&mut send, id).await?;
            Ok(send.holding(self.hold()))
        })
        .await
    }
}
