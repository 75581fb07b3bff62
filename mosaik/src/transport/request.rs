//! A request and its response, on a stream of their own or on a kept one.
//!
//! The peer may refuse a request with a reason. Dropping the future cancels the request, and the
//! peer stops working on it.
//!
//! A long message travels on the bulk lane so that it does not delay the control lane: the sender
//! writes its length on the exchange's stream, and the receiver replies with a slot for the body.

use std::{future::pending, pin::pin, time::Duration};

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;

use super::{
    BulkSlot, Link, StreamKind,
    close::CloseReason,
    error::{MessageError, OpenError, StreamError},
    kept::{IdleStream, IdleStreams},
    link::LinkGuard,
    message::{MessageHead, MessageReader, MessageWriter, put_length},
    stream::{RecvStream, SendStream},
};
use crate::system::tasks::{timeout, timeout_at};

/// Maximum message size on the control lane, in bytes. Longer messages use the bulk lane.
const SHORT_BYTES: usize = 64 * 1024;
/// Divided by a peer's open calls, it gives the batch size of its next response stream. So the batches
/// that wait for a peer that does not read take about 100 MiB at most.
const BATCHES_BYTES: usize = 16 << 20;
/// The initial buffer capacity, enough for a small request.
const FIRST_BYTES: usize = 256;
/// Maximum size of a message that carries a slot id. A longer one fails the request.
const SLOT_BYTES: usize = 16;

/// A request got no response, or a response could not be sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestError {
    /// The request was not sent.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The peer refused or cancelled the request.
    #[error("the peer gave the request up: {0}")]
    Refused(CloseReason),
    /// The connection is gone. The peer may have got the request.
    #[error("the connection is closed: {0}")]
    Lost(CloseReason),
    /// The message is malformed or too long.
    #[error(transparent)]
    Message(MessageError),
    #[error("the peer closed the stream without a response")]
    NoResponse,
    #[error("the peer did not answer in time")]
    TimedOut,
}

impl From<MessageError> for RequestError {
    fn from(error: MessageError) -> Self {
        match error {
            MessageError::Stream(StreamError::Reset(reason) | StreamError::Stopped(reason)) => {
                Self::Refused(reason)
            }
            MessageError::Stream(StreamError::Lost(reason)) => Self::Lost(reason),
            error => Self::Message(error),
        }
    }
}

impl From<StreamError> for RequestError {
    fn from(error: StreamError) -> Self {
        MessageError::from(error).into()
    }
}

/// The limits on receiving one message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReceiveLimits {
    /// The longest message, in bytes.
    pub(crate) bytes: usize,
    /// The timeout for its arrival.
    pub(crate) time: Duration,
}

impl Link {
    /// Sends a request, and returns the response with the time spent waiting for it.
    pub(crate) async fn request(
        &self,
        kind: StreamKind,
        request: Bytes,
        limits: ReceiveLimits,
    ) -> Result<(Bytes, Duration), RequestError> {
        let exchange = async {
            let mut exchange = self.send_request(kind, None, request).await?;
            let begun = Instant::now();
            let response = exchange.receive(limits.bytes).await?.ok_or(RequestError::NoResponse)?;
            let took = begun.elapsed();
            exchange.conclude();
            Ok((response, took))
        };
        timeout(limits.time, pin!(exchange)).await.unwrap_or(Err(RequestError::TimedOut))
    }

    /// Sends a request behind a header, and waits for a response of at most 64 KiB. The stream ends
    /// with the request, which saves a packet; the peer does not notice if the future is dropped.
    pub(crate) async fn short_request(
        &self,
        kind: StreamKind,
        header: Option<&[u8]>,
        request: Bytes,
    ) -> Result<Bytes, RequestError> {
        let mut exchange = self.send_request(kind, header, request).await?;
        exchange.send.finish();
        let response = exchange.receive_response(SHORT_BYTES).await?;
        exchange.conclude();
        Ok(response)
    }

    /// Sends a request, and returns the exchange to read the response from. The optional `head` is
    /// a short message that lets the peer refuse the request before reading it.
    pub(crate) async fn send_request(
        &self,
        kind: StreamKind,
        head: Option<&[u8]>,
        request: Bytes,
    ) -> Result<Exchange, RequestError> {
        let mut exchange = self.open_exchange(kind).await?;
        exchange.send_request(head, request).await?;
        Ok(exchange)
    }

    /// Opens the stream of a request, of which nothing is sent yet.
    pub(crate) async fn open_exchange(&self, kind: StreamKind) -> Result<Exchange, OpenError> {
        Ok(Exchange::new(kind, self.clone(), self.open_untagged(kind).await?))
    }
}

/// One side of a request and its response.
#[derive(Debug)]
pub(crate) struct Exchange {
    kind: StreamKind,
    link: Link,
    /// Longer messages go over the bulk lane.
    short_bytes: usize,
    send: SendStream,
    reader: MessageReader,
    /// Messages buffered until the next flush.
    unsent: BytesMut,
    /// Takes a kept stream back when the exchange is concluded.
    keeper: Option<IdleStreams>,
}

impl Exchange {
    /// Wraps a bidirectional stream that either side opened.
    pub(crate) fn new(
        kind: StreamKind,
        link: Link,
        (send, recv): (SendStream, RecvStream),
    ) -> Self {
        // Discovery keeps all of an exchange on the control lane.
        let short_bytes = if kind == StreamKind::Discovery { usize::MAX } else { SHORT_BYTES };
        let reader = MessageReader::new(recv, 0);
        let unsent = BytesMut::new();
        Self { kind, link, short_bytes, send, reader, unsent, keeper: None }
    }

    /// Wraps a kept stream for its next call.
    pub(super) fn kept(link: Link, stream: IdleStream, keeper: IdleStreams) -> Self {
        let IdleStream { send, reader } = stream;
        let kind = StreamKind::KeptCalls;
        let unsent = BytesMut::new();
        Self { kind, link, short_bytes: SHORT_BYTES, send, reader, unsent, keeper: Some(keeper) }
    }

    pub(crate) fn link(&self) -> &Link {
        &self.link
    }

    pub(super) fn kind(&self) -> StreamKind {
        self.kind
    }

    pub(super) fn quota_guard(&self) -> Option<&LinkGuard> {
        self.send.hold()
    }

    /// The second step of [`Link::send_request`].
    pub(crate) async fn send_request(
        &mut self,
        head: Option<&[u8]>,
        request: Bytes,
    ) -> Result<(), RequestError> {
        self.unsent.reserve(FIRST_BYTES);
        if self.keeper.is_none() {
            self.unsent.extend_from_slice(&[self.kind as u8]);
        }
        if let Some(head) = head {
            self.push_short(head);
        }
        self.push(request).await?;
        self.flush().await?;

        if self.link.0.shares.are_others_open(self.kind) {
            self.link.0.batcher.yield_to_writers();
        }
        Ok(())
    }

    /// Receives the next message, of at most `limit` bytes; `None` if the peer has finished.
    pub(crate) async fn receive(&mut self, limit: usize) -> Result<Option<Bytes>, RequestError> {
        self.reader.set_limit(limit);
        match self.reader.next_head(self.short_bytes).await? {
            None => Ok(None),
            Some(MessageHead::Whole(message)) => Ok(Some(message)),
            // Boxed, here and below: most exchanges are short, and the rare part is the larger one.
            Some(MessageHead::Length(length)) => {
                let body = Box::pin(async {
                    let (_slot, mut bulk) = self.take_bulk().await?;
                    Ok(Some(bulk.read_all(length).await?))
                });
                body.await
            }
        }
    }

    /// Accepts a stream of messages, each of at most `limit` bytes, which the peer
    /// [sends](Self::send_stream) over the bulk lane.
    pub(crate) async fn receive_stream(&mut self, limit: usize) -> Result<Messages, RequestError> {
        let (slot, bulk) = self.take_bulk().await?;
        Ok(Messages { reader: MessageReader::new(bulk, limit), _slot: slot })
    }

    /// Reserves a bulk slot, sends its id to the peer, and waits for the stream.
    async fn take_bulk(&mut self) -> Result<(BulkSlot, RecvStream), RequestError> {
        let mut slot = self.link.reserve_bulk();
        self.push_short(&slot.id().to_le_bytes());
        self.flush().await?;

        let bulk = tokio::select! {
            bulk = slot.stream() => bulk.map_err(lost)?,
            // A peer that will not send the stream resets the exchange with a reason.
            error = peer_cancelled(&mut self.reader) => return Err(error),
        };
        Ok((slot, bulk))
    }

    /// Reads a slot id from the peer and opens a bulk stream for it.
    async fn open_bulk(&mut self) -> Result<SendStream, RequestError> {
        self.flush().await?;
        self.reader.set_limit(SLOT_BYTES);
        let slot = self.reader.next_bytes().await?.ok_or(RequestError::NoResponse)?;
        let slot = slot.as_ref().try_into().map_err(|_| MessageError::Malformed)?;
        self.link.open_bulk(u64::from_le_bytes(slot)).await.map_err(lost)
    }

    /// Opens a stream of messages on the bulk lane, once the peer [accepts](Self::receive_stream)
    /// it.
    pub(crate) async fn send_stream(&mut self) -> Result<MessageSender, RequestError> {
        let batch_bytes = SHORT_BYTES.min(BATCHES_BYTES / self.link.0.lasting.served().max(1));
        Ok(MessageSender { writer: MessageWriter::new(self.open_bulk().await?), batch_bytes })
    }

    /// As [`Exchange::receive`], with a timeout.
    pub(crate) async fn receive_within(
        &mut self,
        limits: ReceiveLimits,
    ) -> Result<Option<Bytes>, RequestError> {
        let received = timeout(limits.time, pin!(self.receive(limits.bytes))).await;
        received.unwrap_or(Err(RequestError::TimedOut))
    }

    /// Sends a message, at the latest with the next [`flush`](Self::flush). Not cancel safe.
    pub(crate) async fn push(&mut self, message: Bytes) -> Result<(), RequestError> {
        if message.len() <= self.short_bytes {
            self.push_short(&message);
            return if self.unsent.len() < SHORT_BYTES { Ok(()) } else { self.flush().await };
        }

        let sending = Box::pin(async {
            let length = u32::try_from(message.len()).map_err(|_| MessageError::Encoding)?;
            put_length(&mut self.unsent, length);
            let mut bulk = self.open_bulk().await?;
            bulk.write_all_chunks(&mut [message]).await?;
            bulk.finish();
            Ok(())
        });
        sending.await
    }

    fn push_short(&mut self, message: &[u8]) {
        // The cast is safe: the message is short, or an `Ask` response, which has a limit.
        put_length(&mut self.unsent, message.len() as u32);
        self.unsent.extend_from_slice(message);
    }

    /// Sends what was pushed. Not cancel safe.
    pub(crate) async fn flush(&mut self) -> Result<(), RequestError> {
        if self.unsent.is_empty() {
            return Ok(());
        }
        let unsent = self.unsent.split().freeze();
        let Err(error) = self.send.write_all_chunks(&mut [unsent]).await else { return Ok(()) };

        // Refused before it was fully written: only the receiving half may carry the reason.
        Err(match self.reader.next_bytes().await {
            Err(why) => why.into(),
            Ok(_) => error.into(),
        })
    }

    /// Runs `work` until it completes or the peer cancels the request.
    pub(crate) async fn until_cancelled<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, RequestError> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            error = peer_cancelled(&mut self.reader) => Err(error),
        }
    }

    /// Sends the response or a refusal. Times out if the peer has not taken the response by `end`.
    pub(crate) async fn respond(
        mut self,
        response: Result<Bytes, CloseReason>,
        end: Instant,
    ) -> Result<(), RequestError> {
        match response {
            Ok(response) => {
                let sending = async {
                    self.push(response).await?;
                    self.flush().await
                };
                timeout_at(end, pin!(sending)).await.unwrap_or(Err(RequestError::TimedOut))?;
                self.conclude();
            }
            Err(reason) => self.refuse(reason),
        }
        Ok(())
    }

    /// Finishes this side's sending half.
    pub(crate) fn finish(mut self) {
        self.send.finish();
    }

    /// Finishes a request after its response. Dropping it earlier would signal cancellation.
    pub(crate) fn conclude(mut self) {
        if let Some(keeper) = self.keeper {
            return keeper.keep(IdleStream { send: self.send, reader: self.reader });
        }
        self.send.finish();
        self.reader.consume_end();
    }

    /// Aborts both directions with a reason.
    pub(crate) fn refuse(mut self, reason: CloseReason) {
        self.send.reset(reason);
        self.reader.stop(reason);
    }
}

/// Messages that come over the bulk lane.
#[derive(Debug)]
pub(crate) struct Messages {
    reader: MessageReader,
    /// The peer may open as many streams as there are slots.
    _slot: BulkSlot,
}

impl Messages {
    /// Reads the next message; `None` at the end of the stream. Cancel safe.
    pub(crate) async fn next_bytes(&mut self) -> Result<Option<Bytes>, RequestError> {
        Ok(self.reader.next_bytes().await?)
    }
}

/// Sends messages over the bulk lane. Dropping it unfinished resets the stream.
#[derive(Debug)]
pub(crate) struct MessageSender {
    writer: MessageWriter,
    batch_bytes: usize,
}

impl MessageSender {
    /// Sends a message, at the latest with the next [`flush`](Self::flush).
    pub(crate) async fn push(&mut self, message: Bytes) -> Result<(), RequestError> {
        self.writer.push(message)?;
        if self.writer.queued_bytes() < self.batch_bytes { Ok(()) } else { self.flush().await }
    }

    pub(crate) async fn flush(&mut self) -> Result<(), RequestError> {
        Ok(self.writer.flush().await?)
    }

    /// Ends the stream: the flushed messages are all.
    pub(crate) fn finish(mut self) {
        self.writer.finish();
    }

    pub(crate) fn reset(mut self, reason: CloseReason) {
        self.writer.reset(reason);
    }
}

/// Waits until the peer cancels the exchange.
async fn peer_cancelled(reader: &mut MessageReader) -> RequestError {
    match reader.next_bytes().await {
        // Not a cancellation: some peers finish their half right after the request.
        Ok(_) => pending().await,
        Err(error) => error.into(),
    }
}

/// Converts the loss of the bulk lane, or a failure to open it, into a lost request.
fn lost(error: OpenError) -> RequestError {
    match error {
        OpenError::Lost(reason) => RequestError::Lost(reason),
        OpenError::NoLane(_) | OpenError::NoCapacity => RequestError::Lost(CloseReason::Timeout),
    }
}
