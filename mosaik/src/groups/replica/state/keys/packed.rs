//! Encoded records in the order of their expiry. Clones and snapshots share their memory.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use imbl::OrdMap;

use crate::{groups::replica::encoding::key::KeyDigest, schema::varint};

/// The size above which a chunk is split. A change copies a chunk that is shared.
const CHUNK_BYTES: usize = 8 * 1024;

/// The expiry of a record, and its digest.
pub(super) type SortKey = (u64, KeyDigest);

/// Cheap to clone. Each record begins with its digest, and then its expiry as a varint.
#[derive(Clone, Debug, Default)]
pub(super) struct PackedRecords {
    /// Each by a lower bound of its keys. None is empty.
    chunks: OrdMap<SortKey, SharedChunk>,
    len: usize,
}

impl PackedRecords {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn first(&self) -> Option<&[u8]> {
        self.chunks.get_min().map(|(_, SharedChunk(chunk))| chunk.record(0))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.chunks
            .values()
            .flat_map(|SharedChunk(chunk)| (0..chunk.starts.len()).map(|at| chunk.record(at)))
    }

    /// Returns the bytes of all records, without copying them.
    pub(super) fn shared_bytes(&self) -> impl Iterator<Item = Bytes> {
        self.chunks.values().cloned().map(Bytes::from_owner)
    }

    pub(super) fn get(&self, key: SortKey) -> Option<&[u8]> {
        let (_, SharedChunk(chunk)) = self.chunks.get_prev(&key)?;
        chunk.search(key).ok().map(|at| chunk.record(at))
    }

    /// The record's key must be new.
    pub(super) fn insert(&mut self, record: &[u8]) {
        let bound = self.bound_of(sort_key(record));
        Arc::make_mut(&mut self.chunks.entry(bound).or_default().0).insert(record);
        self.len += 1;
        self.split_if_large(bound);
    }

    pub(super) fn remove(&mut self, key: SortKey) {
        let bound = self.bound_of(key);
        let Some(SharedChunk(chunk)) = self.chunks.get_mut(&bound) else { return };
        let Ok(at) = chunk.search(key) else { return };

        if chunk.starts.len() == 1 {
            self.chunks.remove(&bound);
        } else {
            Arc::make_mut(chunk).remove(at);
        }
        self.len -= 1;
    }

    fn bound_of(&self, key: SortKey) -> SortKey {
        self.chunks.get_prev(&key).map_or_else(SortKey::default, |(bound, _)| *bound)
    }

    /// Halves a chunk until each part is small, or has one record.
    fn split_if_large(&mut self, bound: SortKey) {
        while let Some(SharedChunk(chunk)) = self.chunks.get_mut(&bound)
            && chunk.bytes.len() > CHUNK_BYTES
            && chunk.starts.len() > 1
        {
            let upper = Arc::make_mut(chunk).split_off_half();
            let upper_bound = sort_key(&upper.bytes);
            self.chunks.insert(upper_bound, SharedChunk(Arc::new(upper)));
            self.split_if_large(upper_bound);
        }
    }
}

/// Returns the key of the record with which `bytes` begin.
pub(super) fn sort_key(bytes: &[u8]) -> SortKey {
    let (digest, rest) = bytes.split_first_chunk().expect("a record begins with its digest");
    let (expires_us, _) = varint::take_u64(rest).expect("a record's expiry follows its digest");
    (expires_us, *digest)
}

#[derive(Clone, Debug, Default)]
struct SharedChunk(Arc<RecordChunk>);

impl AsRef<[u8]> for SharedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

#[derive(Clone, Debug, Default)]
struct RecordChunk {
    bytes: Vec<u8>,
    /// The offset of each record in `bytes`.
    starts: Vec<usize>,
}

impl RecordChunk {
    fn search(&self, key: SortKey) -> Result<usize, usize> {
        self.starts.binary_search_by_key(&key, |start| sort_key(&self.bytes[*start..]))
    }

    fn start(&self, at: usize) -> usize {
        self.starts.get(at).copied().unwrap_or(self.bytes.len())
    }

    fn range(&self, at: usize) -> Range<usize> {
        self.start(at)..self.start(at + 1)
    }

    fn record(&self, at: usize) -> &[u8] {
        &self.bytes[self.range(at)]
    }

    fn insert(&mut self, record: &[u8]) {
        let (Ok(at) | Err(at)) = self.search(sort_key(record));
        let start = self.start(at);

        self.bytes.reserve_exact(record.len());
        self.bytes.extend_from_slice(record);
        self.bytes[start..].rotate_right(record.len());

        for later in &mut self.starts[at..] {
            *later += record.len();
        }
        self.starts.reserve_exact(1);
        self.starts.insert(at, start);
    }

    fn remove(&mut self, at: usize) {
        let removed = self.bytes.drain(self.range(at)).len();
        self.starts.remove(at);
        for later in &mut self.starts[at..] {
            *later -= removed;
        }
    }

    fn split_off_half(&mut self) -> Self {
        let mut starts = self.starts.split_off(self.starts.len() / 2);
        let middle = starts[0];
        for start in &mut starts {
            *start -= middle;
        }
        let bytes = self.bytes.split_off(middle);

        self.bytes.shrink_to_fit();
        self.starts.shrink_to_fit();
        Self { bytes, starts }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    fn random_record(rng: &mut StdRng) -> Vec<u8> {
        let mut record = vec![rng.random_range(0..20); 16];
        varint::put(&mut record, rng.random_range(0..200));

        let longest = if rng.random_ratio(1, 200) { 3 * CHUNK_BYTES } else { 60 };
        record.resize(record.len() + rng.random_range(0..longest), rng.random());
        record
    }

    #[test]
    fn records_and_their_clones_match_reference_model() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut records = PackedRecords::default();
        let mut model = BTreeMap::<SortKey, Vec<u8>>::new();
        for _ in 0..10 {
            let (clone, shared) = (records.clone(), Vec::from_iter(records.shared_bytes()));
            let before = Vec::from_iter(model.values().cloned());

            for _ in 0..rng.random_range(0..=model.len()) {
                let (key, first) = model.pop_first().unwrap();
                assert_eq!(records.first(), Some(&first[..]));
                records.remove(key);
            }
            for _ in 0..3000 {
                let record = random_record(&mut rng);
                let key = sort_key(&record);
                assert_eq!(records.get(key), model.get(&key).map(Vec::as_slice));
                records.remove(key);
                if model.remove(&key).is_none() {
                    records.insert(&record);
                    model.insert(key, record);
                }
            }

            assert!(records.iter().eq(model.values()) && clone.iter().eq(&before));
            assert_eq!(shared.concat(), before.concat());
            assert_eq!(records.len(), model.len());
            for SharedChunk(chunk) in records.chunks.values() {
                assert!(chunk.bytes.len() <= CHUNK_BYTES || chunk.starts.len() == 1);
            }
        }
    }
}
