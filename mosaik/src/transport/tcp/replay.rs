//! The bytes that a lane has written, until the peer reports that they have arrived.

use std::collections::VecDeque;

use bytes::Bytes;

/// The most memory that the bytes take. Beyond it the lane's writer waits for a report.
const MAX_UNACKNOWLEDGED: usize = 8 << 20;
/// The memory that a chunk takes beside its bytes.
pub(super) const CHUNK_OVERHEAD: usize = 64;

#[derive(Debug, Default)]
pub(super) struct ReplayBuffer {
    chunks: VecDeque<Bytes>,
    /// The offset of the first byte in the lane.
    start: u64,
    bytes: usize,
}

impl ReplayBuffer {
    pub(super) fn is_full(&self) -> bool {
        self.bytes + self.chunks.len() * CHUNK_OVERHEAD >= MAX_UNACKNOWLEDGED
    }

    /// Takes this many bytes off the front of `queue`.
    pub(super) fn take_written(&mut self, queue: &mut VecDeque<Bytes>, bytes: usize) {
        self.bytes += bytes;
        split_front(queue, bytes, |chunk| self.chunks.push_back(chunk));
    }

    /// Frees the bytes before `offset`. Returns false if it is outdated, or was never written.
    pub(super) fn acknowledge(&mut self, offset: u64) -> bool {
        let arrived = offset.checked_sub(self.start).and_then(|bytes| usize::try_from(bytes).ok());
        let Some(arrived) = arrived.filter(|arrived| *arrived <= self.bytes) else { return false };

        split_front(&mut self.chunks, arrived, drop);
        self.start = offset;
        self.bytes -= arrived;
        true
    }

    pub(super) fn unacknowledged(&self) -> VecDeque<Bytes> {
        self.chunks.clone()
    }
}

/// Removes this many bytes from the front of `queue`, and passes them to `take`.
pub(super) fn split_front(
    queue: &mut VecDeque<Bytes>,
    mut bytes: usize,
    mut take: impl FnMut(Bytes),
) {
    while bytes > 0
        && let Some(mut chunk) = queue.pop_front()
    {
        if chunk.len() > bytes {
            queue.push_front(chunk.split_off(bytes));
        }
        bytes -= chunk.len();
        take(chunk);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buffer_of(chunks: &[&'static [u8]], written: usize) -> ReplayBuffer {
        let mut queue = chunks.iter().copied().map(Bytes::from_static).collect();
        let mut buffer = ReplayBuffer::default();
        buffer.take_written(&mut queue, written);
        buffer
    }

    #[test]
    fn only_an_offset_within_the_written_bytes_frees_any() {
        let mut buffer = buffer_of(&[b"abc", b"defg"], 6);
        assert!(buffer.acknowledge(2));
        for offset in [1, 7, u64::MAX] {
            assert!(!buffer.acknowledge(offset));
        }
        assert_eq!(buffer.unacknowledged(), [&b"c"[..], b"def"]);
    }

    #[test]
    fn small_chunks_fill_the_buffer_by_their_overhead() {
        let count = MAX_UNACKNOWLEDGED / CHUNK_OVERHEAD;
        let mut buffer = buffer_of(&vec![&b"x"[..]; count], count);
        assert!(buffer.is_full());
        assert!(buffer.acknowledge(count as u64 / 2) && !buffer.is_full());
    }
}
