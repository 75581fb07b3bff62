//! Bounds the memory of response streams that their caller does not read.
//!
//! QUIC lets each stream buffer about 1 MB at its receiver. That is the only limit for a node's first
//! streams. Further ones get credit as they are read, in grants on the call's own stream.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    schema,
    transport::{Exchange, MessageSender, RequestError, decode_message},
};

/// The response streams of a calling node that get a full-size buffer. Each further one gets a smaller
/// buffer, and still delivers items of every size. So 10,000 unread streams take under 300 MB.
const UNLIMITED_STREAMS: usize = 128;
/// Divided by a node's open streams, it gives the credit of each further one.
const SHARED_BYTES: u64 = 32 << 20;
const MIN_WINDOW: u64 = 1024;
const GRANT_BYTES: usize = 64;

/// A position in a stream. As a grant, it lets the handler send up to either of its numbers, so an item
/// beyond the window is sent only while its caller waits for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StreamPosition {
    items: u64,
    bytes: u64,
}

impl StreamPosition {
    const UNLIMITED: Self = Self { items: u64::MAX, bytes: u64::MAX };

    fn after(self, item_bytes: usize) -> Self {
        Self { items: self.items + 1, bytes: self.bytes + item_bytes as u64 + 1 }
    }

    fn encode(self) -> Bytes {
        // Plain numbers cannot fail to be encoded.
        schema::encode(&self).unwrap_or_default()
    }
}

/// The response streams that a node has open. Each holds a clone.
#[derive(Clone)]
pub(super) struct OpenStreams {
    unlimited: Arc<Semaphore>,
}

impl Default for OpenStreams {
    fn default() -> Self {
        Self { unlimited: Arc::new(Semaphore::new(UNLIMITED_STREAMS)) }
    }
}

/// The caller's side.
pub(super) struct CreditGranter {
    streams: OpenStreams,
    _unlimited: Option<OwnedSemaphorePermit>,
    received: StreamPosition,
    granted: StreamPosition,
}

impl CreditGranter {
    /// Queues the first grant, which precedes the stream.
    pub(super) async fn begin(
        streams: &OpenStreams,
        exchange: &mut Exchange,
    ) -> Result<Self, RequestError> {
        let unlimited = streams.unlimited.clone().try_acquire_owned().ok();
        let granted =
            if unlimited.is_some() { StreamPosition::UNLIMITED } else { StreamPosition::default() };
        exchange.push(granted.encode()).await?;

        Ok(Self {
            streams: streams.clone(),
            _unlimited: unlimited,
            received: StreamPosition::default(),
            granted,
        })
    }

    pub(super) fn is_limited(&self) -> bool {
        self.granted != StreamPosition::UNLIMITED
    }

    pub(super) fn on_item(&mut self, item: &Bytes) {
        self.received = self.received.after(item.len());
    }

    /// Requests the next item, and a window after it.
    pub(super) async fn grant(&mut self, exchange: &mut Exchange) {
        let window =
            MIN_WINDOW.max(SHARED_BYTES / Arc::strong_count(&self.streams.unlimited) as u64);
        self.granted =
            StreamPosition { items: self.received.items + 1, bytes: self.received.bytes + window };

        // The handler may have finished. The stream of items reports any other cause.
        if exchange.push(self.granted.encode()).await.is_ok() {
            let _ = exchange.flush().await;
        }
    }
}

/// The handler's side.
#[derive(Debug, Default)]
pub(super) struct StreamCredit {
    sent: StreamPosition,
    granted: StreamPosition,
}

impl StreamCredit {
    /// Waits for the first grant.
    pub(super) async fn begin(exchange: &mut Exchange) -> Result<Self, RequestError> {
        let mut credit = Self::default();
        exchange.flush().await?;
        credit.receive(exchange).await?;
        Ok(credit)
    }

    fn allows(&self, item_bytes: usize) -> bool {
        let next = self.sent.after(item_bytes);
        next.items <= self.granted.items || next.bytes <= self.granted.bytes
    }

    pub(super) fn on_item(&mut self, item: &Bytes) {
        self.sent = self.sent.after(item.len());
    }

    /// Waits for a grant, or fails when the caller cancels. Cancel safe.
    pub(super) async fn receive(&mut self, exchange: &mut Exchange) -> Result<(), RequestError> {
        let grant = exchange.receive(GRANT_BYTES).await?.ok_or(RequestError::NoResponse)?;
        self.granted = decode_message(&grant)?;
        Ok(())
    }

    /// Waits until an item of this size may be sent.
    pub(super) async fn wait(
        &mut self,
        item_bytes: usize,
        exchange: &mut Exchange,
        sender: &mut MessageSender,
    ) -> Result<(), RequestError> {
        while !self.allows(item_bytes) {
            sender.flush().await?;
            self.receive(exchange).await?;
        }
        Ok(())
    }
}
