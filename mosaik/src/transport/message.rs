//! Typed messages on a stream: a varint length, then postcard.
//!
//! Later versions may extend messages: trailing fields are ignored, and an unknown variant is
//! distinguished from malformed bytes.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicBool, Ordering},
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use futures::FutureExt;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    close::CloseReason,
    error::MessageError,
    link::Link,
    stream::{RecvStream, SendStream},
};
use crate::schema::{
    self, DecodeError,
    varint::{self, VarintError},
};

/// Decodes a message; fields that a later version has appended to it are skipped.
pub(crate) fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, MessageError> {
    schema::decode_prefix(bytes).map_err(|error| match error {
        DecodeError::UnknownVariant { .. } => MessageError::Unknown,
        _ => MessageError::Malformed,
    })
}

/// Decodes a protocol's first message, which begins with the protocol's version. The error is the
/// reason to refuse it with. Logs a version mismatch once per process.
pub(crate) fn decode_opening<T: DeserializeOwned>(
    bytes: &[u8],
    protocol: &'static str,
    ours: u16,
) -> Result<T, CloseReason> {
    static WARNED: AtomicBool = AtomicBool::new(false);
    let violation = |_| CloseReason::ProtocolViolation;
    let theirs: u16 = decode_message(bytes).map_err(violation)?;
    if theirs == ours {
        return decode_message(bytes).map_err(violation);
    }

    if !WARNED.swap(true, Ordering::Relaxed) {
        tracing::warn!(
            protocol,
            theirs,
            ours,
            "refused a peer that runs another release of mosaik: it speaks version {theirs} of this \
             protocol, and this node version {ours}; run the same release on both"
        );
    }
    Err(CloseReason::UnsupportedVersion)
}

/// Logs, once per process, that a peer refused this node's version in [`decode_opening`].
pub(crate) fn log_version_refusal(
    link: &Link,
    reason: CloseReason,
    protocol: &'static str,
    ours: u16,
) {
    static WARNED: AtomicBool = AtomicBool::new(false);
    if reason == CloseReason::UnsupportedVersion && !WARNED.swap(true, Ordering::Relaxed) {
        let peer = link.peer().fmt_short();
        let theirs = link.version();
        tracing::warn!(
            protocol,
            theirs,
            ours,
            "refused by {peer}, which runs another release of mosaik: it speaks version {theirs}, and \
             this node version {ours} of this protocol; run the same release on both"
        );
    }
}

/// A longer message is queued as it is; a shorter one is copied behind its length.
const COPIED_BYTES: usize = 4 * 1024;
/// The most chunks that are read at once to complete a message.
const READ_CHUNKS: usize = 16;

/// Writes messages to a stream. Dropping it unfinished resets the stream.
#[derive(Debug)]
pub(crate) struct MessageWriter {
    stream: SendStream,
    /// The queue: `chunks`, then `tail`.
    chunks: Vec<Bytes>,
    tail: BytesMut,
}

impl MessageWriter {
    pub(crate) fn new(stream: SendStream) -> Self {
        Self { stream, chunks: Vec::new(), tail: BytesMut::new() }
    }

    /// Encodes and writes one message. Not cancel safe: after a cancelled call, reset the stream.
    pub(crate) async fn send<T: Serialize + ?Sized>(
        &mut self,
        message: &T,
    ) -> Result<(), MessageError> {
        let body = schema::encode(message).map_err(|_| MessageError::Encoding)?;
        self.send_bytes(body).await
    }

    /// Writes one encoded message. If the call is cancelled, the message stays queued.
    pub(crate) async fn send_bytes(&mut self, body: Bytes) -> Result<(), MessageError> {
        self.push(body)?;
        self.flush().await
    }

    /// Queues an encoded message for the next flush.
    pub(crate) fn push(&mut self, body: Bytes) -> Result<(), MessageError> {
        let length = u32::try_from(body.len()).map_err(|_| MessageError::Encoding)?;
        put_length(&mut self.tail, length);
        if body.len() <= COPIED_BYTES {
            self.tail.extend_from_slice(&body);
        } else {
            self.chunks.extend([std::mem::take(&mut self.tail).freeze(), body]);
        }
        Ok(())
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.tail.len() + self.chunks.iter().map(Bytes::len).sum::<usize>()
    }

    /// Hands the queued messages to the connection. Cancel safe.
    pub(crate) async fn flush(&mut self) -> Result<(), MessageError> {
        poll_fn(|cx| self.poll_flush(cx)).await
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), MessageError>> {
        if !self.tail.is_empty() {
            self.chunks.push(std::mem::take(&mut self.tail).freeze());
        }

        while !self.chunks.is_empty() {
            let mut rest = &mut self.chunks[..];
            ready!(self.stream.poll_write_chunks(cx, &mut rest))?;
            let left = rest.len();
            self.chunks.drain(..self.chunks.len() - left);
        }
        Poll::Ready(Ok(()))
    }

    pub(crate) fn finish(&mut self) {
        self.stream.finish();
    }

    pub(crate) fn reset(&mut self, reason: CloseReason) {
        self.stream.reset(reason);
    }
}

/// Reads messages from a stream, none longer than a limit.
#[derive(Debug)]
pub(crate) struct MessageReader {
    stream: RecvStream,
    limit: usize,
    /// Bytes received and not yet consumed.
    arrived: Bytes,
}

/// A whole message, or only its length if the body follows on the bulk lane.
#[derive(Debug)]
pub(super) enum MessageHead {
    Whole(Bytes),
    Length(usize),
}

impl MessageReader {
    pub(crate) fn new(stream: RecvStream, limit: usize) -> Self {
        Self { stream, limit, arrived: Bytes::new() }
    }

    /// Sets the maximum length of subsequent messages, in bytes.
    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// The next message; `None` when the stream ended between two of them. Fields that a later
    /// version has appended to it are skipped. Cancel safe.
    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, MessageError> {
        let Some(body) = self.next_bytes().await? else { return Ok(None) };
        decode_message(&body).map(Some)
    }

    /// The bytes of the next message; they may hold the memory of the packets that they came in.
    /// Cancel safe.
    pub(crate) async fn next_bytes(&mut self) -> Result<Option<Bytes>, MessageError> {
        poll_fn(|cx| self.poll_next_bytes(cx)).await
    }

    pub(crate) fn poll_next_bytes(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, MessageError>> {
        loop {
            if let Some(message) = take_message(&mut self.arrived, self.limit)? {
                return Poll::Ready(Ok(Some(message)));
            }
            if !ready!(self.poll_more(cx))? {
                return Poll::Ready(Ok(None));
            }
        }
    }

    /// As [`MessageReader::next_bytes`], but reads only the length of a message longer than
    /// `short`.
    pub(super) async fn next_head(
        &mut self,
        short: usize,
    ) -> Result<Option<MessageHead>, MessageError> {
        loop {
            match read_length(&self.arrived)? {
                Some((length, prefix)) if length > short as u64 => {
                    let length = within(length, self.limit)?;
                    self.arrived.advance(prefix);
                    return Ok(Some(MessageHead::Length(length)));
                }
                _ => {
                    if let Some(message) = take_message(&mut self.arrived, self.limit)? {
                        return Ok(Some(MessageHead::Whole(message)));
                    }
                }
            }

            if !poll_fn(|cx| self.poll_more(cx)).await? {
                return Ok(None);
            }
        }
    }

    /// Waits for the first bytes of a message. Returns false if the stream ends or fails. Cancel safe.
    pub(super) async fn has_more(&mut self) -> bool {
        !self.arrived.is_empty() || poll_fn(|cx| self.poll_more(cx)).await.unwrap_or(false)
    }

    /// Returns false if the stream has ended between two messages.
    fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<Result<bool, MessageError>> {
        if self.arrived.is_empty() {
            let read = self.stream.poll_read_chunks(cx, std::slice::from_mut(&mut self.arrived));
            return Poll::Ready(Ok(ready!(read)?.is_some()));
        }

        let mut chunks = [const { Bytes::new() }; READ_CHUNKS];
        let read = ready!(self.stream.poll_read_chunks(cx, &mut chunks))?;
        let chunks = &chunks[..read.ok_or(MessageError::Truncated)?];

        // Copied once; from then on it grows in place.
        let mut joined = BytesMut::from(std::mem::take(&mut self.arrived));
        joined.reserve(chunks.iter().map(Bytes::len).sum());
        chunks.iter().for_each(|chunk| joined.extend_from_slice(chunk));
        self.arrived = joined.freeze();
        Poll::Ready(Ok(true))
    }

    /// Consumes the end of the stream if it has arrived, so that a drop sends no `STOP_SENDING`.
    pub(super) fn consume_end(&mut self) {
        let _ = self.stream.read_chunk().now_or_never();
    }

    pub(crate) fn stop(&mut self, reason: CloseReason) {
        self.stream.stop(reason);
    }
}

pub(super) fn put_length(buf: &mut BytesMut, length: u32) {
    varint::put(buf, length.into());
}

/// Splits one whole message off the front of what has arrived.
pub(super) fn take_message(
    arrived: &mut Bytes,
    limit: usize,
) -> Result<Option<Bytes>, MessageError> {
    let Some((length, prefix)) = read_length(arrived)? else { return Ok(None) };
    let length = within(length, limit)?;
    if arrived.len() < prefix + length {
        return Ok(None);
    }

    arrived.advance(prefix);
    let message = arrived.split_to(length);
    if arrived.is_empty() {
        // Even an empty slice would keep the memory of the packets that came with it.
        *arrived = Bytes::new();
    }
    Ok(Some(message))
}

fn within(length: u64, limit: usize) -> Result<usize, MessageError> {
    let fits = usize::try_from(length).ok().filter(|length| *length <= limit);
    fits.ok_or(MessageError::TooLarge { length, limit })
}

/// Parses a length prefix into its value and its size; `None` if it is incomplete.
fn read_length(bytes: &[u8]) -> Result<Option<(u64, usize)>, MessageError> {
    match varint::take_u32(bytes) {
        Ok((length, rest)) => Ok(Some((length.into(), bytes.len() - rest.len()))),
        Err(VarintError::Incomplete) => Ok(None),
        Err(VarintError::Invalid) => Err(MessageError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn framed(body: &[u8]) -> Bytes {
        let mut buffer = BytesMut::new();
        put_length(&mut buffer, body.len() as u32);
        buffer.extend_from_slice(body);
        buffer.freeze()
    }

    proptest! {
        #[test]
        fn message_round_trips(
            body in prop::collection::vec(any::<u8>(), 0..400),
            cut in 0usize..400,
        ) {
            let whole = framed(&body);
            let cut = cut.min(whole.len() - 1);
            let mut arrived = whole.slice(..cut);
            prop_assert_eq!(take_message(&mut arrived, 400), Ok(None));
            prop_assert_eq!(arrived.len(), cut);
            let mut arrived = whole;
            prop_assert_eq!(take_message(&mut arrived, 400), Ok(Some(Bytes::from(body))));
            prop_assert!(arrived.is_empty());
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let mut arrived = Bytes::from(bytes);
            while let Ok(Some(_)) = take_message(&mut arrived, 16) {}
        }
    }

    #[test]
    fn a_message_over_the_limit_is_refused_before_it_has_arrived() {
        let mut buffer = BytesMut::new();
        put_length(&mut buffer, u32::MAX);
        let refused = take_message(&mut buffer.freeze(), 1024);
        assert_eq!(
            refused,
            Err(MessageError::TooLarge { length: u64::from(u32::MAX), limit: 1024 })
        );
    }

    #[test]
    fn appended_fields_are_skipped_and_new_kinds_detected() {
        #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
        enum Ours {
            A,
            B(u8),
        }
        #[derive(serde::Serialize)]
        enum Later {
            A,
            B(u8, String),
            C,
        }
        let decode = |later: &Later| decode_message::<Ours>(&schema::encode(later).unwrap());
        assert_eq!(decode(&Later::A), Ok(Ours::A));
        assert_eq!(decode(&Later::B(7, "more".into())), Ok(Ours::B(7)));
        assert_eq!(decode(&Later::C), Err(MessageError::Unknown));
        assert_eq!(decode_message::<Ours>(&[1]), Err(MessageError::Malformed));
        assert_eq!(decode_message::<Ours>(&[]), Err(MessageError::Malformed));
    }

    #[test]
    fn a_length_that_never_ends_is_refused() {
        let mut arrived = Bytes::from_static(&[0xff; 6]);
        assert_eq!(take_message(&mut arrived, 1024), Err(MessageError::Malformed));
    }
}
