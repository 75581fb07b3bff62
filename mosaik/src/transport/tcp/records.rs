//! Carries the records of QMux over a socket: each is a length, and then frames.
//!
//! Qmux's own byte transport has a further task, two system calls for each record, and no limit on
//! the memory that unread records take.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes};
use qmux::{Error, transport};

use super::{resumable::ResumableSocket, socket::WRITE_BYTES};
use crate::system::tasks::timeout;

/// The longest record, and the default of QMux. Its length fits a prefix of two bytes.
pub(super) const MAX_RECORD_BYTES: usize = 16_382;
/// The memory that a frame takes in a queue, beside its record.
const FRAME_OVERHEAD: u64 = 128;
/// The fewest bytes of a frame that carries data.
const MIN_FRAME_BYTES: u64 = 4;

/// Tracks the memory that a peer makes qmux take.
#[derive(Debug, Default)]
pub(super) struct RecordBudget {
    /// The cost of the records that have arrived, and whose data are still held.
    held: AtomicU64,
    pub(super) limit: AtomicU64,
    /// True while the socket takes nothing.
    is_blocked: AtomicBool,
    /// The streams that have arrived since then. Qmux frees a refused one only when it writes the refusal.
    arrived_while_blocked: AtomicU32,
}

impl RecordBudget {
    /// Counts a new stream of the peer. Returns the number of those before it for which nothing could be written.
    pub(super) fn count_stream(&self) -> u32 {
        match self.is_blocked.load(Relaxed) {
            true => self.arrived_while_blocked.fetch_add(1, Relaxed),
            false => 0,
        }
    }

    fn set_blocked(&self, is_blocked: bool) {
        if !self.is_blocked.swap(is_blocked, Relaxed) && is_blocked {
            self.arrived_while_blocked.store(0, Relaxed);
        }
    }
}

/// A record that counts against the budget until all slices of it are dropped.
struct HeldRecord {
    bytes: Vec<u8>,
    cost: u64,
    budget: Arc<RecordBudget>,
}

impl AsRef<[u8]> for HeldRecord {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for HeldRecord {
    fn drop(&mut self) {
        self.budget.held.fetch_sub(self.cost, Relaxed);
    }
}

pub(super) struct RecordTransport {
    reader: RecordReader,
    writer: RecordWriter,
}

impl RecordTransport {
    /// A write fails if the socket takes nothing for `write_timeout`.
    pub(super) fn new(
        socket: Arc<ResumableSocket>,
        budget: Arc<RecordBudget>,
        write_timeout: Duration,
    ) -> Self {
        let decoder = RecordDecoder::default();
        let reader = RecordReader { socket: socket.clone(), decoder, budget: budget.clone() };

        let queue = VecDeque::new();
        let writer = RecordWriter { socket, queue, queued_bytes: 0, write_timeout, budget };
        Self { reader, writer }
    }
}

impl transport::Transport for RecordTransport {
    type Writer = RecordWriter;
    type Reader = RecordReader;

    fn split(self) -> (RecordWriter, RecordReader) {
        (self.writer, self.reader)
    }
}

/// Splits a variable-length integer of QUIC off the front; `None` if it is incomplete.
fn take_integer(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (integer, rest) = bytes.split_at_checked(1 << (bytes.first()? >> 6))?;
    let first = u64::from(integer[0] & 0x3f);
    Some((integer[1..].iter().fold(first, |value, byte| value << 8 | u64::from(*byte)), rest))
}

/// Returns true if a record is one `STREAM` frame, as all with data are that qmux sends.
fn is_one_stream_frame(record: &[u8]) -> Option<bool> {
    let (kind @ 0x08..=0x0f, rest) = take_integer(record)? else { return Some(false) };
    let (_stream, mut rest) = take_integer(rest)?;
    if kind & 0x04 != 0 {
        (_, rest) = take_integer(rest)?;
    }

    let has_length = kind & 0x02 != 0;
    Some(!has_length || take_integer(rest).is_some_and(|(len, data)| len == data.len() as u64))
}

/// Returns the most memory that a record and its frames take.
fn cost(record: &[u8]) -> u64 {
    let bytes = record.len() as u64;
    let is_one = is_one_stream_frame(record) == Some(true);
    bytes + FRAME_OVERHEAD * if is_one { 1 } else { bytes / MIN_FRAME_BYTES }
}

/// Splits bytes into records.
#[derive(Default)]
struct RecordDecoder {
    /// The length of the next record, once its prefix is whole.
    length: Option<usize>,
    /// The part of the prefix or of the record that has arrived.
    arrived: Vec<u8>,
}

impl RecordDecoder {
    /// Takes bytes from `input` until a record is whole, or `input` is empty.
    fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let length = loop {
            if let Some(length) = self.length {
                break length;
            }
            let Ok(byte) = input.try_get_u8() else { return Ok(None) };
            self.arrived.push(byte);

            if let Some((length, _)) = take_integer(&self.arrived) {
                let length = usize::try_from(length).ok().filter(|len| *len <= MAX_RECORD_BYTES);
                let length = length.ok_or(Error::FrameTooLarge)?;
                self.arrived = Vec::with_capacity(length);
                self.length = Some(length);
            }
        };

        let (part, rest) = input.split_at(input.len().min(length - self.arrived.len()));
        self.arrived.extend_from_slice(part);
        *input = rest;

        let whole = self.length.take_if(|length| *length == self.arrived.len());
        Ok(whole.map(|_| std::mem::take(&mut self.arrived)))
    }
}

/// Returns the records of a stream that arrives in pieces of this size.
#[cfg(any(test, feature = "fuzzing"))]
pub(in crate::transport) fn decode_all(bytes: &[u8], piece: usize) -> Result<Vec<Vec<u8>>, Error> {
    let mut decoder = RecordDecoder::default();
    let mut records = Vec::new();
    for mut input in bytes.chunks(piece) {
        while !input.is_empty() {
            records.extend(decoder.decode(&mut input)?);
        }
    }

    assert!(records.iter().all(|record| cost(record) >= record.len() as u64));
    Ok(records)
}

pub(super) struct RecordReader {
    socket: Arc<ResumableSocket>,
    decoder: RecordDecoder,
    budget: Arc<RecordBudget>,
}

impl transport::Reader for RecordReader {
    async fn recv(&mut self) -> Result<Bytes, Error> {
        let Self { socket, decoder, .. } = self;
        let mut decode = |input: &mut &[u8]| decoder.decode(input).transpose();
        let bytes = loop {
            tokio::select! {
                biased;
                record = poll_fn(|cx| socket.poll_read(cx, &mut decode)) => break record??,
                () = socket.progress.silence() => socket.drop_tcp("the connection fell silent"),
            }
        };

        let cost = cost(&bytes);
        let held = self.budget.held.fetch_add(cost, Relaxed);
        let record = HeldRecord { bytes, cost, budget: self.budget.clone() };
        if held > self.budget.limit.load(Relaxed) {
            return Err(Error::FlowControlError);
        }
        Ok(Bytes::from_owner(record))
    }
}

pub(super) struct RecordWriter {
    socket: Arc<ResumableSocket>,
    queue: VecDeque<Bytes>,
    queued_bytes: usize,
    write_timeout: Duration,
    budget: Arc<RecordBudget>,
}

impl Drop for RecordWriter {
    fn drop(&mut self) {
        // Qmux would go on reading for as long as records arrive.
        self.socket.end();
    }
}

impl RecordWriter {
    /// Writes the start of the queue.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.queued_bytes -= ready!(self.socket.poll_write(cx, &mut self.queue))?;
        Poll::Ready(Ok(()))
    }

    async fn write_queue(&mut self) -> Result<(), Error> {
        while !self.queue.is_empty() {
            self.in_time(Self::poll_write).await?;
        }
        Ok(())
    }

    /// Qmux queues its own frames without a limit, so a peer that stops reading must lose the connection.
    async fn in_time(
        &mut self,
        write: fn(&mut Self, &mut Context<'_>) -> Poll<io::Result<()>>,
    ) -> Result<(), Error> {
        let limit = self.write_timeout;
        let written = poll_fn(|cx| {
            let polled = write(self, cx);
            self.budget.set_blocked(polled.is_pending());
            polled
        });
        Ok(timeout(limit, pin!(written)).await.map_err(|_| Error::IdleTimeout)??)
    }
}

impl transport::Writer for RecordWriter {
    async fn send(&mut self, record: Bytes) -> Result<(), Error> {
        self.feed(record).await?;
        self.flush().await
    }

    async fn feed(&mut self, record: Bytes) -> Result<(), Error> {
        // Four bytes, since the peer may allow longer records than this node does.
        let length = u32::try_from(record.len()).map_err(|_| Error::FrameTooLarge)?;
        let prefix = (length | 0x8000_0000).to_be_bytes();
        self.queued_bytes += prefix.len() + record.len();
        self.queue.extend([Bytes::copy_from_slice(&prefix), record]);

        if self.queued_bytes >= WRITE_BYTES { self.write_queue().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<(), Error> {
        self.write_queue().await?;
        self.in_time(|writer, cx| writer.socket.poll_flush(cx)).await
    }

    async fn close(&mut self) -> Result<(), Error> {
        self.write_queue().await?;
        self.in_time(|writer, cx| writer.socket.poll_shutdown(cx)).await
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn records_arrive_whole_in_pieces_of_any_size(
            records in vec(vec(any::<u8>(), 0..300), 0..8),
            piece in 1..400_usize,
        ) {
            let framed = |record: &Vec<u8>| {
                [&(record.len() as u16 | 0x4000).to_be_bytes()[..], record].concat()
            };
            let bytes: Vec<u8> = records.iter().flat_map(framed).collect();
            prop_assert_eq!(decode_all(&bytes, piece).unwrap(), records);
        }
    }

    #[test]
    fn long_record_is_refused_by_its_prefix() {
        std::assert_matches!(decode_all(&[0x7f, 0xff], 1), Err(Error::FrameTooLarge));
        std::assert_matches!(decode_all(&[0xff; 8], 1), Err(Error::FrameTooLarge));
    }

    #[test]
    fn record_of_many_frames_costs_for_each() {
        let frame = [0x0a, 2, 1, 7];
        assert_eq!(cost(&frame), 4 + FRAME_OVERHEAD);
        assert_eq!(cost(&frame.repeat(100)), 400 + 100 * FRAME_OVERHEAD);
    }
}
