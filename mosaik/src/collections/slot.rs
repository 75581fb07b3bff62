//! Hashing and ordering of stored entries by their encoded keys.

use std::{borrow::Borrow, cmp::Ordering, hash::Hasher, sync::Arc};

use siphasher::sip::SipHasher13;
use smallvec::SmallVec;

/// The original encoding of a decoded value. Most are short and stored inline.
pub(crate) type StoredEncoding = SmallVec<[u8; 24]>;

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

/// An encoded lookup key.
#[derive(Clone, Copy)]
pub(crate) struct Probe<'a> {
    hash: u64,
    bytes: &'a [u8],
}

impl<'a> Probe<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { hash: hash(bytes), bytes }
    }
}

impl Keyed for Probe<'_> {
    fn key_hash(&self) -> u64 {
        self.hash
    }

    fn key_bytes(&self) -> &[u8] {
        self.bytes
    }
}

/// A shared entry, ordered by its key's hash and then by its key's encoding.
pub(crate) struct HashedEntry<S> {
    hash: u64,
    pub(crate) slot: Arc<S>,
}

impl<S: Keyed> HashedEntry<S> {
    pub(crate) fn new(slot: Arc<S>) -> Self {
        Self { hash: slot.key_hash(), slot }
    }
}

impl<S> Clone for HashedEntry<S> {
    fn clone(&self) -> Self {
        Self { hash: self.hash, slot: self.slot.clone() }
    }
}

impl<S: Keyed> Keyed for HashedEntry<S> {
    #[inline]
    fn key_hash(&self) -> u64 {
        self.hash
    }

    fn key_bytes(&self) -> &[u8] {
        self.slot.key_bytes()
    }
}

impl PartialEq for dyn Keyed + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for dyn Keyed + '_ {}

impl PartialOrd for dyn Keyed + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for dyn Keyed + '_ {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let by_hash = self.key_hash().cmp(&other.key_hash());
        by_hash.then_with(|| self.key_bytes().cmp(other.key_bytes()))
    }
}

impl<'a, S: Keyed + 'a> Borrow<dyn Keyed + 'a> for HashedEntry<S> {
    fn borrow(&self) -> &(dyn Keyed + 'a) {
        self
    }
}

impl<S: Keyed> PartialEq for HashedEntry<S> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<S: Keyed> Eq for HashedEntry<S> {}

impl<S: Keyed> PartialOrd for HashedEntry<S> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<S: Keyed> Ord for HashedEntry<S> {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let by_hash = self.hash.cmp(&other.hash);
        by_hash.then_with(|| self.key_bytes().cmp(other.key_bytes()))
    }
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
