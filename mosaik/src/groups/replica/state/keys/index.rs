//! Finds the expiry of a key by its digest.
//!
//! Digests are random, so a clone that lasts ends up with its own copy. An entry therefore has only 12 bytes,
//! and lives in a chunk, since the nodes of an `OrdMap` can be half empty.

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use imbl::OrdMap;

use crate::groups::replica::encoding::key::KeyDigest;

/// The length at which a chunk is split.
const CHUNK_LEN: usize = 128;
/// The number of entries by which a chunk's capacity grows.
const GROWTH: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyExpiry {
    hash: u32,
    /// A `u64` would need padding.
    expires_us: [u8; 8],
}

/// Cheap to clone: clones share each chunk until one of them changes it.
#[derive(Clone, Debug, Default)]
pub(super) struct ExpiryIndex<S = RandomState> {
    /// Each by a lower bound of its hashes. Entries with one hash are in one chunk.
    chunks: OrdMap<u32, Arc<Vec<KeyExpiry>>>,
    /// Callers choose the digests, and could otherwise make them collide. No result depends on it.
    hasher: S,
}

impl<S: BuildHasher> ExpiryIndex<S> {
    /// Returns the key's expiry if it has one, and rarely those of other keys.
    pub(super) fn candidates(&self, digest: &KeyDigest) -> impl Iterator<Item = u64> {
        let hash = self.hash(digest);
        let chunk = self.chunks.get_prev(&hash).map_or(&[][..], |(_, chunk)| chunk);

        let first = chunk.partition_point(|entry| entry.hash < hash);
        chunk[first..]
            .iter()
            .take_while(move |entry| entry.hash == hash)
            .map(|entry| u64::from_le_bytes(entry.expires_us))
    }

    pub(super) fn insert(&mut self, digest: &KeyDigest, expires_us: u64) {
        let (bound, new) = self.locate(digest, expires_us);
        let chunk = Arc::make_mut(self.chunks.entry(bound).or_default());
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(GROWTH);
        }
        chunk.insert(chunk.partition_point(|entry| *entry < new), new);

        let middle = chunk[chunk.len() / 2].hash;
        if chunk.len() >= CHUNK_LEN && chunk[0].hash < middle {
            let upper = chunk.split_off(chunk.partition_point(|entry| entry.hash < middle));
            chunk.shrink_to_fit();
            self.chunks.insert(middle, Arc::new(upper));
        }
    }

    pub(super) fn remove(&mut self, digest: &KeyDigest, expires_us: u64) {
        let (bound, entry) = self.locate(digest, expires_us);
        let Some(chunk) = self.chunks.get_mut(&bound) else { return };
        let Ok(at) = chunk.binary_search(&entry) else { return };

        let chunk = Arc::make_mut(chunk);
        chunk.remove(at);
        if chunk.is_empty() {
            self.chunks.remove(&bound);
        } else if chunk.capacity() > chunk.len() + 2 * GROWTH {
            chunk.shrink_to_fit();
        }
    }

    fn hash(&self, digest: &KeyDigest) -> u32 {
        self.hasher.hash_one(digest) as u32
    }

    /// Returns the bound of a key's chunk, and its entry.
    fn locate(&self, digest: &KeyDigest, expires_us: u64) -> (u32, KeyExpiry) {
        let hash = self.hash(digest);
        let bound = self.chunks.get_prev(&hash).map_or(0, |(bound, _)| *bound);
        (bound, KeyExpiry { hash, expires_us: expires_us.to_le_bytes() })
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasherDefault, DefaultHasher};

    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    type SeededIndex = ExpiryIndex<BuildHasherDefault<DefaultHasher>>;

    // Equal digests stand for equal hashes. Some have more entries than a chunk.
    #[test]
    fn colliding_keys_match_reference_model() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut index = SeededIndex::default();
        let mut model = vec![Vec::<u64>::new(); 256];
        for insert_percent in [80, 20, 0, 70] {
            for _ in 0..5000 {
                let key = rng.random::<u8>() >> rng.random_range(0..8);
                let (digest, expiries) = ([key; 16], &mut model[usize::from(key)]);
                if rng.random_ratio(insert_percent, 100) {
                    let expires_us = rng.random_range(0..50);
                    index.insert(&digest, expires_us);
                    expiries.push(expires_us);
                    expiries.sort();
                } else if let Some(expires_us) = expiries.pop() {
                    index.remove(&digest, expires_us);
                }
                assert_eq!(Vec::from_iter(index.candidates(&digest)), *expiries);
            }
        }
    }

    #[test]
    fn entry_takes_under_13_bytes() {
        let mut index = SeededIndex::default();
        for key in 0..10_000_u128 {
            index.insert(&key.to_le_bytes(), 1);
        }

        let capacity: usize = index.chunks.values().map(|chunk| chunk.capacity()).sum();
        assert!(capacity * size_of::<KeyExpiry>() < 130_000);
    }
}
