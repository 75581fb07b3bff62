//! The incoming data of one subscription. Once the producer has ended, they are taken into memory
//! ahead of the application: so its node can stop before they are read.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use bytes::{Bytes, BytesMut};

use crate::transport::{CloseReason, RecvStream, StreamError};

/// The unread bytes of closing producers that one consumer buffers: as much as one producer can
/// have left to send. The rest waits at the producer.
const HELD_BYTES: usize = 32 * 1024 * 1024;
/// Chunks that are read at once.
const CHUNKS: usize = 16;

/// The bytes buffered by all inflows of a consumer. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct HeldBytes(Arc<AtomicUsize>);

/// The result of buffering data in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BufferingStatus {
    /// More data were taken; others may follow.
    More,
    /// All data are in memory, up to the end of the stream.
    All,
    /// The buffer is full, or the stream has failed.
    Refused,
}

#[derive(Debug)]
pub(super) struct Inflow {
    stream: RecvStream,
    held: BytesMut,
    /// The end of the stream, reported after the buffered data.
    end: Option<Result<(), StreamError>>,
    /// This inflow's share of `total`: the bytes buffered or last handed out.
    counted: usize,
    total: HeldBytes,
    /// True if the application has read from the stream since the last [`Self::poll_hold`].
    was_read: bool,
}

impl Inflow {
    pub(super) fn new(stream: RecvStream) -> Self {
        let held = BytesMut::new();
        let total = HeldBytes::default();
        Self { stream, held, end: None, counted: 0, total, was_read: false }
    }

    /// Reads chunks, buffered data first; `None` at the end of the stream.
    pub(super) fn poll_read_chunks(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, StreamError>> {
        if !self.held.is_empty() && !bufs.is_empty() {
            bufs[0] = std::mem::take(&mut self.held).freeze();
            return Poll::Ready(Ok(Some(1)));
        }

        // The chunks handed out before have been consumed.
        self.release();
        if let Some(end) = &self.end {
            return Poll::Ready(end.clone().map(|()| None));
        }

        let read = self.stream.poll_read_chunks(cx, bufs);
        self.was_read |= read.is_ready();
        read
    }

    /// Takes what has arrived into memory.
    pub(super) fn poll_hold(
        &mut self,
        cx: &mut Context<'_>,
        total: &HeldBytes,
    ) -> Poll<BufferingStatus> {
        match &self.end {
            Some(Ok(())) => return Poll::Ready(BufferingStatus::All),
            Some(Err(_)) => return Poll::Ready(BufferingStatus::Refused),
            // A waiting application takes the pieces of a large item first, and acknowledges none of them.
            None if std::mem::take(&mut self.was_read) => {
                return Poll::Ready(BufferingStatus::More);
            }
            None if total.0.load(Ordering::Relaxed) >= HELD_BYTES => {
                return Poll::Ready(BufferingStatus::Refused);
            }
            None => {}
        }

        let mut chunks = [const { Bytes::new() }; CHUNKS];
        match std::task::ready!(self.stream.poll_read_chunks(cx, &mut chunks)) {
            Ok(Some(count)) => {
                // Copied: each chunk would keep the whole packet that it came in.
                chunks[..count].iter().for_each(|chunk| self.held.extend_from_slice(chunk));
                let bytes = chunks[..count].iter().map(Bytes::len).sum();
                self.total = total.clone();
                self.total.0.fetch_add(bytes, Ordering::Relaxed);
                self.counted += bytes;
                Poll::Ready(BufferingStatus::More)
            }
            Ok(None) => {
                self.end = Some(Ok(()));
                Poll::Ready(BufferingStatus::All)
            }
            Err(error) => {
                self.end = Some(Err(error));
                Poll::Ready(BufferingStatus::Refused)
            }
        }
    }

    /// Returns true if all remaining data are in memory.
    pub(super) fn is_complete(&self) -> bool {
        matches!(self.end, Some(Ok(())))
    }

    fn release(&mut self) {
        let counted = std::mem::take(&mut self.counted);
        if counted > 0 {
            self.total.0.fetch_sub(counted, Ordering::Relaxed);
        }
    }

    pub(super) fn stop(&mut self, reason: CloseReason) {
        self.stream.stop(reason);
    }
}

impl Drop for Inflow {
    fn drop(&mut self) {
        self.release();
    }
}
