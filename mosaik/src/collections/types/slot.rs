//! The parts of a stored entry: its original encoding, and the hash of its key.

use std::{hash::Hasher, ops::Deref};

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use crate::util::state_writer::StateWriter;

/// The longest encoding that needs no allocation.
const INLINE_BYTES: usize = 23;

/// The original encoding of a decoded value.
#[derive(Clone, Debug)]
pub enum StoredEncoding {
    Inline(u8, [u8; INLINE_BYTES]),
    /// Snapshots share it.
    Shared(Bytes),
}

impl StoredEncoding {
    pub(crate) fn concat(first: &[u8], second: &[u8]) -> Self {
        let len = first.len() + second.len();
        if len > INLINE_BYTES {
            return Self::Shared([first, second].concat().into());
        }

        let mut bytes = [0; INLINE_BYTES];
        bytes[..first.len()].copy_from_slice(first);
        bytes[first.len()..len].copy_from_slice(second);
        Self::Inline(len as u8, bytes)
    }

    /// Appends the encoding without its first `skipped` bytes.
    pub(crate) fn put(&self, out: &mut dyn StateWriter, skipped: usize) {
        match self {
            Self::Shared(bytes) => out.put_shared(bytes, skipped),
            Self::Inline(..) => out.buffer().extend_from_slice(&self[skipped..]),
        }
    }
}

impl From<&[u8]> for StoredEncoding {
    fn from(bytes: &[u8]) -> Self {
        Self::concat(bytes, &[])
    }
}

impl Deref for StoredEncoding {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline(len, bytes) => &bytes[..usize::from(*len)],
            Self::Shared(bytes) => bytes,
        }
    }
}

/// The hash seed for the keys of all collections. It is the same on every machine and in every
/// release, because iteration order depends on it. Crafted collisions do no harm: keys with equal
/// hashes are distinguished by one comparison.
const SEED: (u64, u64) = (0x6d6f_7361_696b_2d63, 0x6f6c_6c65_6374_696f);

pub(crate) fn hash(key: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(SEED.0, SEED.1);
    hasher.write(key);
    hasher.finish()
}

/// Something with an encoded key.
pub(crate) trait Keyed {
    fn key_hash(&self) -> u64;
    fn key_bytes(&self) -> &[u8];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_part_of_the_protocol() {
        assert_eq!(hash(b""), 3_685_463_008_248_701_857);
        assert_eq!(hash(b"alice"), 13_100_837_403_697_713_166);
    }
}
