//! The destinations of an encoded state.

use bytes::BytesMut;

use crate::{collections::types::slot::StoredEncoding, util::rope::RopeBuilder};

/// The length from which a snapshot shares an entry's encoding, which costs about half as many bytes.
const SHARED_BYTES: usize = 128;

/// Receives the encoding of a state.
pub trait StateWriter {
    /// Returns the buffer to append to.
    fn buffer(&mut self) -> &mut BytesMut;

    /// Appends an encoding without its first `skipped` bytes.
    fn put_stored(&mut self, stored: &StoredEncoding, skipped: usize) {
        self.buffer().extend_from_slice(&stored[skipped..]);
    }

    /// Marks the end of an entry.
    fn end_entry(&mut self) {}
}

impl StateWriter for BytesMut {
    fn buffer(&mut self) -> &mut BytesMut {
        self
    }
}

impl StateWriter for RopeBuilder {
    fn buffer(&mut self) -> &mut BytesMut {
        RopeBuilder::buffer(self)
    }

    fn put_stored(&mut self, stored: &StoredEncoding, skipped: usize) {
        match stored {
            StoredEncoding::Shared(bytes) if bytes.len() - skipped >= SHARED_BYTES => {
                self.share(bytes.slice(skipped..));
            }
            _ => self.buffer().extend_from_slice(&stored[skipped..]),
        }
    }
}

/// The size at which a batch of entries is complete.
const BATCH_BYTES: usize = 64 * 1024;

/// Passes what `encode` writes to `on_batch`, in batches of whole entries.
pub(super) fn in_batches(encode: impl FnOnce(&mut dyn StateWriter), on_batch: impl FnMut(&[u8])) {
    let mut writer = BatchWriter { buffer: BytesMut::new(), on_batch };
    encode(&mut writer);
    writer.flush(1);
}

struct BatchWriter<F> {
    buffer: BytesMut,
    on_batch: F,
}

impl<F: FnMut(&[u8])> BatchWriter<F> {
    fn flush(&mut self, least: usize) {
        if self.buffer.len() >= least {
            (self.on_batch)(&self.buffer);
            self.buffer.clear();
        }
    }
}

impl<F: FnMut(&[u8])> StateWriter for BatchWriter<F> {
    fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    fn end_entry(&mut self) {
        self.flush(BATCH_BYTES);
    }
}
