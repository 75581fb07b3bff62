//! The gossip protocol with one neighbour, on one stream.
//!
//! The opener sends `Join`; the other side responds with `Join` or resets the stream. Both then
//! send updates until the stream ends. A departing node sends its departure to every connected peer
//! on a separate stream, without a `Join`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};

use super::{
    Neighbors,
    inbound::{GossipOutcome, merge_gossip},
    outbox::Outbox,
    shares::GossipQuotaStatus,
};
use crate::{
    discovery::{
        beat::{Departure, Raw},
        catalog::{CatalogMergeOutcome, News, SyncItem, exchange},
        reach::PeerConnector,
        refusal::Refusal,
        shared::DiscoveryState,
        worker::Command,
    },
    id::PeerId,
    schema,
    transport::{
        CloseReason, DialError, Link, MessageError, MessageReader, MessageWriter, OpenError,
        RecvStream, SendStream, StreamError, StreamKind, decode_message,
    },
};

/// The largest message, in bytes. A larger one drops the neighbour and counts as a refusal.
const MAX_MESSAGE_BYTES: usize = 64 * 1024;
/// The size at which a batch of updates is sent, in bytes.
const PAGE_BYTES: usize = 32 * 1024;
/// The timeout for the response to `Join`. After it, another peer is chosen.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that a neighbour may leave a message unread, or a new stream stay silent, before it is
/// dropped.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of updates merged before the task yields. Verifying them takes a millisecond.
const TAKEN_TOGETHER: usize = 16;

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::discovery) enum GossipMessage {
    /// Requests to become neighbours, or accepts that request.
    Join,
    /// Updates, each encoded separately so that later versions can add fields and kinds.
    News(Vec<Bytes>),
}

/// The reason why a chosen peer did not become a neighbour.
#[derive(Debug, thiserror::Error)]
pub(in crate::discovery) enum ChooseError {
    #[error("it cannot be reached: {0}")]
    Unreachable(#[from] DialError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Message(#[from] MessageError),
    #[error("it has answered something else")]
    OtherAnswer,
    #[error("it has not answered in time")]
    TimedOut,
}

/// Runs the gossip streams to neighbours. Clones share their state.
#[derive(Clone, Debug)]
pub(in crate::discovery) struct Gossip {
    pub(in crate::discovery) shared: Arc<DiscoveryState>,
    pub(in crate::discovery) neighbors: Arc<Neighbors>,
    pub(in crate::discovery) commands: mpsc::Sender<Command>,
}

impl Gossip {
    /// Asks a peer to become a neighbour, and talks to it for as long as it is one.
    pub(in crate::discovery) async fn choose(
        &self,
        reach: &PeerConnector,
        peer: PeerId,
    ) -> Result<(), ChooseError> {
        let Some(guard) = self.neighbors.request(peer) else { return Ok(()) };
        let link = reach.connect(peer.into()).await?;

        let requesting = async {
            let (send, recv) = link.open(StreamKind::Gossip).await?;
            let mut writer = MessageWriter::new(send);
            let mut reader = MessageReader::new(recv, MAX_MESSAGE_BYTES);
            writer.send(&GossipMessage::Join).await?;
            match reader.next::<GossipMessage>().await? {
                Some(GossipMessage::Join) => Ok((writer, reader)),
                _ => Err(ChooseError::OtherAnswer),
            }
        };
        let (writer, reader) =
            timeout(RESPONSE_TIMEOUT, requesting).await.unwrap_or(Err(ChooseError::TimedOut))?;

        // If the peer has sent its own `Join` meanwhile, its stream is used instead.
        if let Some(outbox) = guard.agreed() {
            // When the worker is gone, the node is shutting down.
            let _ = self.commands.send(Command::NeighborUp(peer)).await;
            self.exchange_updates(peer, &outbox, writer, reader).await;
        }
        Ok(())
    }

    /// Serves an incoming gossip stream, which starts with `Join` or a departure.
    pub(in crate::discovery) async fn serve(&self, link: Link, send: SendStream, recv: RecvStream) {
        let peer = link.peer();
        let mut writer = MessageWriter::new(send);
        let mut reader = MessageReader::new(recv, MAX_MESSAGE_BYTES);

        let Ok(first) = timeout(READ_TIMEOUT, reader.next::<GossipMessage>()).await else {
            return writer.reset(CloseReason::Timeout);
        };

        match first {
            Ok(Some(GossipMessage::Join)) => match self.neighbors.accept(peer) {
                Ok((_guard, outbox)) => {
                    if writer.send(&GossipMessage::Join).await.is_ok() {
                        self.exchange_updates(peer, &outbox, writer, reader).await;
                    }
                }
                Err(reason) => writer.reset(reason),
            },
            Ok(Some(GossipMessage::News(items))) => {
                self.take(peer, None, items).await;
                writer.finish();
            }
            Ok(None) => writer.finish(),
            Err(error) => self.count(&error),
        }
    }

    /// Sends and receives updates until either side ends the stream.
    async fn exchange_updates(
        &self,
        peer: PeerId,
        outbox: &Outbox,
        writer: MessageWriter,
        reader: MessageReader,
    ) {
        let ended = tokio::select! {
            ended = self.listen(peer, outbox, reader) => ended,
            ended = self.send_updates(outbox, writer) => ended,
        };
        if let Err(error) = ended {
            tracing::debug!(peer = %peer.fmt_short(), %error, "lost a neighbour");
            self.count(&error);
        }
    }

    async fn listen(
        &self,
        peer: PeerId,
        outbox: &Outbox,
        mut reader: MessageReader,
    ) -> Result<(), MessageError> {
        loop {
            match reader.next::<GossipMessage>().await {
                Ok(Some(GossipMessage::News(items))) => self.take(peer, Some(outbox), items).await,
                // Skip messages of a later version.
                Err(MessageError::Unknown) if self.is_within_share(peer) => {}
                Ok(Some(GossipMessage::Join)) if self.is_within_share(peer) => {}
                Ok(Some(GossipMessage::Join)) => return Err(MessageError::Malformed),
                Ok(None) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    async fn send_updates(
        &self,
        outbox: &Outbox,
        mut writer: MessageWriter,
    ) -> Result<(), MessageError> {
        loop {
            let news = outbox.next().await;
            let mut page = Vec::new();
            let mut weight = 0;
            for (peer, news) in news {
                // Send the current state, and skip peers that were dropped meanwhile.
                let Some(item) =
                    self.shared.read(|state| exchange::gossip_item(state, &peer, news))
                else {
                    continue;
                };
                let item = schema::encode(&item).map_err(|_| MessageError::Encoding)?;
                weight += item.len();
                page.push(item);
                if weight >= PAGE_BYTES {
                    send(&mut writer, std::mem::take(&mut page)).await?;
                    weight = 0;
                }
            }

            if !page.is_empty() {
                send(&mut writer, page).await?;
            }
        }
    }

    /// Merges a peer's updates and queues the new ones for the other neighbours.
    async fn take(&self, from: PeerId, outbox: Option<&Outbox>, items: Vec<Bytes>) {
        for (count, item) in items.into_iter().enumerate() {
            let taken = self.neighbors.take_share(from);
            if taken == GossipQuotaStatus::First {
                let _ = self.commands.send(Command::QuotaExceeded(from)).await;
            }
            if taken != GossipQuotaStatus::Within {
                self.shared.refusals().count(Refusal::Flooded);
                continue;
            }

            match decode_message(&item) {
                Ok(item) => self.take_item(from, outbox, item).await,
                Err(error) => self.count(&error),
            }
            if count % TAKEN_TOGETHER == TAKEN_TOGETHER - 1 {
                tokio::task::yield_now().await;
            }
        }
    }

    async fn take_item(&self, from: PeerId, outbox: Option<&Outbox>, item: SyncItem) {
        let shown = match &item {
            SyncItem::Beat(_) => News::Beat,
            SyncItem::Entry(_) | SyncItem::Departure(_) => News::Record,
        };

        // `merge_gossip` has counted the refusal.
        let Ok(GossipOutcome { peer, merged, news }) = merge_gossip(&self.shared, item) else {
            return;
        };

        if let Some(outbox) = outbox {
            outbox.remove(&peer, shown);
        }
        if let Some(news) = news {
            self.neighbors.spread(peer, news, Some(from));
        }
        if let CatalogMergeOutcome::Missing(peer) = merged {
            let _ = self.commands.send(Command::Missing { peer, from }).await;
        }
    }

    fn is_within_share(&self, peer: PeerId) -> bool {
        self.neighbors.take_share(peer) == GossipQuotaStatus::Within
    }

    fn count(&self, error: &MessageError) {
        if let Some(refusal) = Refusal::of_message(error) {
            self.shared.refusals().count(refusal);
        }
    }
}

async fn send(writer: &mut MessageWriter, page: Vec<Bytes>) -> Result<(), MessageError> {
    let sent = timeout(READ_TIMEOUT, writer.send(&GossipMessage::News(page))).await;
    // Drop a neighbour that does not read.
    sent.unwrap_or(Err(MessageError::Stream(StreamError::Lost(CloseReason::Timeout))))
}

/// Sends this node's departure to a peer, and waits until it acknowledges or disconnects.
pub(in crate::discovery) async fn send_departure(link: Link, departure: Departure) {
    let goodbye = async {
        let (send, recv) = link.open(StreamKind::Gossip).await.ok()?;
        let item = schema::encode(&SyncItem::Departure(Raw::from(departure))).ok()?;
        let mut writer = MessageWriter::new(send);
        writer.send(&GossipMessage::News(vec![item])).await.ok()?;
        writer.finish();
        // The peer ends its side once it has merged the departure.
        MessageReader::new(recv, MAX_MESSAGE_BYTES).next_bytes().await.ok()
    };
    let _ = goodbye.await;
}

/// One of each message.
#[cfg(any(test, feature = "fuzzing"))]
pub(in crate::discovery) fn samples(items: &[SyncItem]) -> Vec<GossipMessage> {
    let items = items.iter().map(schema::fuzzing::encoded).map(Bytes::from).collect();
    vec![GossipMessage::Join, GossipMessage::News(items)]
}
