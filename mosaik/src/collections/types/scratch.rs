//! Encodes lookup keys without allocating for each lookup.

use std::cell::RefCell;

use bytes::BytesMut;

use super::value::Key;
use crate::schema::{self, sealed};

/// Calls `read` with the encoding of `key`. Returns `None` if the key cannot be encoded.
pub(crate) fn with_encoded<K: Key, R>(key: &K, read: impl FnOnce(&[u8]) -> R) -> Option<R> {
    // Most keys are short, so the buffer is kept for reuse.
    thread_local! {
        static SCRATCH: RefCell<BytesMut> = RefCell::default();
    }

    SCRATCH.with(|scratch| {
        // The buffer is already borrowed if a key's `Serialize` does a lookup itself.
        let Ok(mut scratch) = scratch.try_borrow_mut() else {
            let mut encoded = BytesMut::new();
            sealed::locally(|| schema::encode_canonical_into(key, &mut encoded)).ok()?;
            return Some(read(&encoded));
        };

        scratch.clear();
        sealed::locally(|| schema::encode_canonical_into(key, &mut scratch)).ok()?;
        Some(read(&scratch))
    })
}
