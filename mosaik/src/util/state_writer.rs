//! The destinations of an encoded state.

use bytes::{Bytes, BytesMut};

use super::rope::{Rope, RopeBuilder};

/// The length from which a snapshot shares an entry's encoding, which costs about half as many bytes.
const SHARED_BYTES: usize = 128;
/// The size at which a batch of entries is complete.
pub(crate) const BATCH_BYTES: usize = 64 * 1024;

/// Receives the encoding of a state.
pub trait StateWriter {
    /// Returns the buffer to append to.
    fn buffer(&mut self) -> &mut BytesMut;

    /// Returns the number of bytes so far.
    fn written(&self) -> usize;

    /// Marks the end of an entry. The buffer may be emptied.
    fn end_entry(&mut self) {}

    /// Appends a part of an entry, without its first `skipped` bytes.
    fn put_shared(&mut self, bytes: &Bytes, skipped: usize) {
        self.buffer().extend_from_slice(&bytes[skipped..]);
    }

    /// Appends bytes that may be divided anywhere.
    fn put_divisible(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(BATCH_BYTES) {
            self.buffer().extend_from_slice(chunk);
            self.end_entry();
        }
    }

    /// Like [`Self::put_divisible`], without a copy if the destination is a rope.
    fn put_rope(&mut self, rope: &Rope) {
        rope.parts().for_each(|part| self.put_divisible(&part));
    }
}

impl StateWriter for BytesMut {
    fn buffer(&mut self) -> &mut BytesMut {
        self
    }

    fn written(&self) -> usize {
        self.len()
    }
}

impl StateWriter for RopeBuilder {
    fn buffer(&mut self) -> &mut BytesMut {
        RopeBuilder::buffer(self)
    }

    fn written(&self) -> usize {
        self.len()
    }

    fn put_shared(&mut self, bytes: &Bytes, skipped: usize) {
        if bytes.len() - skipped >= SHARED_BYTES {
            self.share(bytes.slice(skipped..));
        } else {
            self.buffer().extend_from_slice(&bytes[skipped..]);
        }
    }

    fn put_rope(&mut self, rope: &Rope) {
        rope.parts().for_each(|part| self.share(part));
    }
}

/// Passes what `encode` writes to `on_batch`, in batches of whole entries.
pub(crate) fn in_batches<T>(
    encode: impl FnOnce(&mut dyn StateWriter) -> T,
    mut on_batch: impl FnMut(&[u8]),
) -> T {
    let mut writer = BatchWriter { buffer: BytesMut::new(), passed: 0, on_batch: &mut on_batch };
    let result = encode(&mut writer);
    writer.flush(1);
    result
}

struct BatchWriter<'a> {
    buffer: BytesMut,
    /// The bytes of the earlier batches.
    passed: usize,
    on_batch: &'a mut dyn FnMut(&[u8]),
}

impl BatchWriter<'_> {
    fn flush(&mut self, least: usize) {
        if self.buffer.len() >= least {
            (self.on_batch)(&self.buffer);
            self.passed += self.buffer.len();
            self.buffer.clear();
        }
    }
}

impl StateWriter for BatchWriter<'_> {
    fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    fn written(&self) -> usize {
        self.passed + self.buffer.len()
    }

    fn end_entry(&mut self) {
        self.flush(BATCH_BYTES);
    }
}
