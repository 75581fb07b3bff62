//! Encoding what is looked for, without an allocation each time.

use std::cell::RefCell;

use bytes::BytesMut;

use super::value::Key;
use crate::{schema, sealed};

/// Calls `look` with the encoding of a key; without one it is not called.
pub(super) fn with_encoded<K: Key, R>(key: &K, look: impl FnOnce(&[u8]) -> R) -> Option<R> {
    // Most keys are short: this is not given back each time.
    thread_local! {
        static SCRATCH: RefCell<BytesMut> = RefCell::default();
    }
    SCRATCH.with(|scratch| {
        // A key whose `Serialize` looks something up itself.
        let Ok(mut scratch) = scratch.try_borrow_mut() else {
            let mut encoded = BytesMut::new();
            sealed::locally(|| schema::encode_canonical_into(key, &mut encoded)).ok()?;
            return Some(look(&encoded));
        };
        scratch.clear();
        sealed::locally(|| schema::encode_canonical_into(key, &mut scratch)).ok()?;
        Some(look(&scratch))
    })
}
