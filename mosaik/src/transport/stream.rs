//! The two halves of a stream, over any backend.

use std::{
    cmp::Ordering,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use futures::future::poll_fn;

use super::{
    close::CloseReason,
    error::{MessageError, StreamError},
    iroh,
    link::LinkGuard,
    sim, tcp,
};

/// The number of chunks read at once.
const READ_CHUNKS: usize = 32;
/// The initial buffer capacity for a long message, in bytes.
const GROWTH_BYTES: usize = 64 * 1024;

/// The sending half of a stream.
///
/// Dropping it unfinished resets it, so a normal end of stream always means complete data.
#[derive(Debug)]
pub(crate) struct SendStream {
    half: SendHalf,
    /// The link is in use while one of its streams is.
    hold: Option<LinkGuard>,
    open: bool,
}

#[derive(Debug)]
pub(super) enum SendHalf {
    Iroh(iroh::IrohSendStream),
    Sim(sim::SimSendStream),
    Tcp(Box<tcp::TcpSendStream>),
}

impl SendStream {
    pub(super) fn new(half: SendHalf) -> Self {
        Self { half, hold: None, open: true }
    }

    pub(super) fn holding(mut self, hold: LinkGuard) -> Self {
        self.hold = Some(hold);
        self
    }

    pub(super) fn hold(&self) -> Option<&LinkGuard> {
        self.hold.as_ref()
    }

    /// Stops keeping the link in use.
    pub(super) fn release(&mut self) {
        self.hold = None;
    }

    pub(super) fn is_tcp(&self) -> bool {
        matches!(self.half, SendHalf::Tcp(_))
    }

    /// Writes as much of `bufs` as fits and advances them; nothing was written when pending.
    pub(crate) fn poll_write_chunks(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &mut &mut [Bytes],
    ) -> Poll<Result<usize, StreamError>> {
        match &mut self.half {
            SendHalf::Iroh(half) => half.poll_write_chunks(cx, bufs),
            SendHalf::Sim(half) => half.poll_write_chunks(cx, bufs),
            SendHalf::Tcp(half) => half.poll_write_chunks(cx, bufs),
        }
    }

    /// Writes all of `bufs`. Not cancel safe: a part may have been written.
    pub(crate) async fn write_all_chunks(&mut self, bufs: &mut [Bytes]) -> Result<(), StreamError> {
        let mut rest = bufs;
        while !rest.is_empty() {
            poll_fn(|cx| self.poll_write_chunks(cx, &mut rest)).await?;
        }
        Ok(())
    }

    /// Ends the stream after the data already written.
    pub(crate) fn finish(&mut self) {
        if std::mem::take(&mut self.open) {
            match &mut self.half {
                SendHalf::Iroh(half) => half.finish(),
                SendHalf::Sim(half) => half.finish(),
                SendHalf::Tcp(half) => half.finish(),
            }
        }
    }

    /// Aborts the stream. Data that the peer has not read is discarded.
    pub(crate) fn reset(&mut self, reason: CloseReason) {
        if std::mem::take(&mut self.open) {
            match &mut self.half {
                SendHalf::Iroh(half) => half.reset(reason),
                SendHalf::Sim(half) => half.reset(reason),
                SendHalf::Tcp(half) => half.reset(reason),
            }
        }
    }
}

impl Drop for SendStream {
    fn drop(&mut self) {
        self.reset(CloseReason::Cancelled);
    }
}

/// The receiving half of a stream; dropped early, it tells the sender to stop.
#[derive(Debug)]
pub(crate) struct RecvStream {
    half: RecvHalf,
    /// Bytes that were read and put back.
    front: Bytes,
    hold: Option<LinkGuard>,
}

#[derive(Debug)]
pub(super) enum RecvHalf {
    Iroh(iroh::IrohRecvStream),
    Sim(sim::SimRecvStream),
    Tcp(Box<tcp::TcpRecvStream>),
}

impl RecvStream {
    pub(super) fn new(half: RecvHalf) -> Self {
        Self { half, front: Bytes::new(), hold: None }
    }

    pub(super) fn holding(mut self, hold: LinkGuard) -> Self {
        self.hold = Some(hold);
        self
    }

    /// Puts bytes back, to be returned by the next read.
    pub(super) fn unread(&mut self, bytes: Bytes) {
        // Even an empty slice would keep the memory of the packets that came with it.
        self.front = if bytes.is_empty() { Bytes::new() } else { bytes };
    }

    /// Fills `bufs` with the next chunks and returns their number; `None` at the end of the stream.
    ///
    /// Chunks are slices of what arrived; their boundaries mean nothing.
    pub(crate) fn poll_read_chunks(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, StreamError>> {
        if !self.front.is_empty() && !bufs.is_empty() {
            bufs[0] = std::mem::take(&mut self.front);
            return Poll::Ready(Ok(Some(1)));
        }
        match &mut self.half {
            RecvHalf::Iroh(half) => half.poll_read_chunks(cx, bufs),
            RecvHalf::Sim(half) => half.poll_read_chunks(cx, bufs),
            RecvHalf::Tcp(half) => half.poll_read_chunks(cx, bufs),
        }
    }

    /// Reads the next chunk. Cancel safe.
    pub(crate) async fn read_chunk(&mut self) -> Result<Option<Bytes>, StreamError> {
        let mut chunk = [Bytes::new()];
        let read = poll_fn(|cx| self.poll_read_chunks(cx, &mut chunk)).await?;
        let [chunk] = chunk;
        Ok(read.map(|_| chunk))
    }

    /// Reads the next `N` bytes; `None` if the stream ends or fails before.
    pub(super) async fn read_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut array = [0; N];
        let mut filled = 0;
        while filled < N {
            let mut chunk = self.read_chunk().await.ok()??;
            let part = chunk.split_to(chunk.len().min(N - filled));
            array[filled..filled + part.len()].copy_from_slice(&part);
            filled += part.len();
            self.unread(chunk);
        }
        Some(array)
    }

    /// Reads exactly `length` bytes and the end of the stream. Allocates as the bytes arrive.
    pub(super) async fn read_all(&mut self, length: usize) -> Result<Bytes, MessageError> {
        let mut body = BytesMut::new();
        loop {
            let read = poll_fn(|cx| {
                let mut chunks = [const { Bytes::new() }; READ_CHUNKS];
                let read = ready!(self.poll_read_chunks(cx, &mut chunks))?;
                for chunk in &chunks[..read.unwrap_or_default()] {
                    if body.capacity() - body.len() < chunk.len() {
                        let missing = length.saturating_sub(body.len()).max(chunk.len());
                        body.reserve(missing.min(body.len() * 3 + GROWTH_BYTES));
                    }
                    body.extend_from_slice(chunk);
                }
                Poll::Ready(Ok::<_, StreamError>(read))
            });
            let is_over = read.await?.is_none();

            match body.len().cmp(&length) {
                Ordering::Greater => return Err(MessageError::Malformed),
                Ordering::Equal if is_over => return Ok(body.freeze()),
                Ordering::Less if is_over => return Err(MessageError::Truncated),
                _ => {}
            }
        }
    }

    /// Refuses the rest of the stream and tells the sender why.
    pub(crate) fn stop(&mut self, reason: CloseReason) {
        match &mut self.half {
            RecvHalf::Iroh(half) => half.stop(reason),
            RecvHalf::Sim(half) => half.stop(reason),
            RecvHalf::Tcp(half) => half.stop(reason),
        }
    }
}
