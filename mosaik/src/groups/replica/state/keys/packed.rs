//! A sorted set that takes little more memory than its values. The nodes of an `OrdMap` can be half empty.

use std::{fmt::Debug, sync::Arc};

use imbl::OrdMap;

/// The length at which a chunk is split.
const CHUNK_LEN: usize = 96;
/// The number of values by which a chunk's capacity grows.
const GROWTH: usize = 8;

pub(super) trait SortKey: Clone {
    type Key: Copy + Debug + Ord;

    fn key(&self) -> Self::Key;
}

/// Cheap to clone: clones share each chunk until one of them changes it.
#[derive(Clone, Debug)]
pub(super) struct PackedSet<T: SortKey> {
    /// Each by a lower bound of its keys, which is `None` if it has none.
    chunks: OrdMap<Option<T::Key>, Arc<Vec<T>>>,
    len: usize,
}

impl<T: SortKey> PackedSet<T> {
    pub(super) fn new() -> Self {
        Self { chunks: OrdMap::new(), len: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn first(&self) -> Option<&T> {
        self.chunks.get_min()?.1.first()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.values().flat_map(|chunk| chunk.iter())
    }

    pub(super) fn get(&self, key: T::Key) -> Option<&T> {
        let (_, chunk) = self.chunks.get_prev(&Some(key))?;
        chunk.binary_search_by_key(&key, T::key).ok().map(|at| &chunk[at])
    }

    /// The key must be new.
    pub(super) fn insert(&mut self, value: T) {
        let key = value.key();
        let bound = self.chunks.get_prev(&Some(key)).and_then(|(bound, _)| *bound);
        let chunk = Arc::make_mut(self.chunks.entry(bound).or_default());
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(GROWTH);
        }
        chunk.insert(chunk.partition_point(|it| it.key() < key), value);
        self.len += 1;
        if chunk.len() >= CHUNK_LEN {
            let upper = chunk.split_off(CHUNK_LEN / 2);
            chunk.shrink_to_fit();
            self.chunks.insert(Some(upper[0].key()), Arc::new(upper));
        }
    }

    pub(super) fn remove(&mut self, key: T::Key) -> Option<T> {
        let (&bound, chunk) = self.chunks.get_prev(&Some(key))?;
        let Ok(at) = chunk.binary_search_by_key(&key, T::key) else { return None };
        let chunk = Arc::make_mut(self.chunks.get_mut(&bound)?);
        let value = chunk.remove(at);
        self.len -= 1;
        if chunk.is_empty() {
            self.chunks.remove(&bound);
        } else if chunk.capacity() > chunk.len() + 2 * GROWTH {
            chunk.shrink_to_fit();
        }
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    impl SortKey for u16 {
        type Key = Self;

        fn key(&self) -> Self {
            *self
        }
    }

    #[test]
    fn set_and_its_clones_match_reference_model() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut set = PackedSet::new();
        let mut model = BTreeSet::new();
        for _ in 0..10 {
            let before = (set.clone(), model.clone());
            for _ in 0..rng.random_range(0..10_000) {
                assert_eq!(set.first().copied().and_then(|it| set.remove(it)), model.pop_first());
            }
            for _ in 0..10_000 {
                let key: u16 = rng.random_range(0..20_000);
                assert_eq!(set.get(key), model.get(&key));
                if model.insert(key) {
                    set.insert(key)
                } else {
                    assert_eq!(set.remove(key), model.take(&key))
                }
            }
            assert!(set.iter().eq(&model) && before.0.iter().eq(&before.1));
            assert_eq!(set.len(), model.len());
            assert!(
                set.chunks.values().map(|it| it.capacity()).sum::<usize>() < set.len() * 12 / 10
            );
        }
    }
}
