//! The cache of verified ticket contents. Peers are validated repeatedly, and a signature check
//! takes as long as a thousand comparisons.

use std::{collections::HashMap, mem, sync::Arc};

use crate::util::sync::Mutex;

/// The size of one generation of the cache, in bytes. Beyond it, the least recently used tickets
/// are evicted, and verified again at their next use.
const MAX_BYTES: usize = 8 * 1024 * 1024;
/// The bytes that each ticket counts beside its length.
const OVERHEAD: usize = 256;
/// The longest length that counts: of longer tickets only a summary is kept.
const MAX_LENGTH: usize = 8 * 1024;

/// Keeps what was read from tickets, by the blake3 hash of their bytes. It bounds its memory, and holds
/// nothing that the tickets do not contain themselves.
#[derive(derive_more::Debug)]
#[debug("Cache {{ .. }}")]
pub(super) struct Cache<T>(Mutex<Generations<T>>);

/// Two generations of results. A full one pushes the older out; a hit moves to the newer.
struct Generations<T> {
    /// The version of the keys or endorsements by which the tickets were read.
    changes: u64,
    recent: HashMap<[u8; 32], Arc<T>>,
    earlier: HashMap<[u8; 32], Arc<T>>,
    bytes: usize,
}

impl<T> Cache<T> {
    /// Returns the cached result for a ticket if it still `holds`, and otherwise calls `read`. A
    /// new value of `changes` clears the cache.
    pub(super) fn read(
        &self,
        ticket: &[u8],
        changes: u64,
        holds: impl FnOnce(&T) -> bool,
        read: impl FnOnce() -> T,
    ) -> Arc<T> {
        let hash = *blake3::hash(ticket).as_bytes();
        let known = self.with(changes, |known| known.get(&hash, ticket.len()));
        if let Some(known) = known.filter(|known| holds(known)) {
            return known;
        }

        // Without the lock: signatures take a while.
        let read = Arc::new(read());
        self.with(changes, |known| known.insert(hash, ticket.len(), read.clone()));
        read
    }

    fn with<R>(&self, changes: u64, f: impl FnOnce(&mut Generations<T>) -> R) -> R {
        let mut known = self.0.lock();
        if known.changes != changes {
            *known = Generations { changes, ..Generations::default() };
        }
        f(&mut known)
    }
}

impl<T> Generations<T> {
    fn get(&mut self, hash: &[u8; 32], length: usize) -> Option<Arc<T>> {
        if let Some(read) = self.recent.get(hash) {
            return Some(read.clone());
        }
        let read = self.earlier.remove(hash)?;
        self.insert(*hash, length, read.clone());
        Some(read)
    }

    fn insert(&mut self, hash: [u8; 32], length: usize, read: Arc<T>) {
        let weight = length.min(MAX_LENGTH) + OVERHEAD;
        self.bytes += weight;
        if self.bytes > MAX_BYTES {
            self.earlier = mem::take(&mut self.recent);
            self.bytes = weight;
        }
        self.recent.insert(hash, read);
    }
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Default for Generations<T> {
    fn default() -> Self {
        Self { changes: 0, recent: HashMap::new(), earlier: HashMap::new(), bytes: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_is_cached_until_keys_change_or_it_expires() {
        let cache = Cache::default();
        let mut count = 0;
        for (changes, holds, expected) in
            [(0, true, 1), (0, true, 1), (1, true, 2), (1, true, 2), (1, false, 3)]
        {
            cache.read(b"ticket", changes, |()| holds, || count += 1);
            assert_eq!(count, expected);
        }
    }

    #[test]
    fn cache_is_bounded_and_keeps_entries_in_use() {
        let cache = Cache::default();
        let ticket = |number: u64| [vec![b'x'; 8000], number.to_le_bytes().to_vec()].concat();
        cache.read(&ticket(0), 0, |()| true, || ());
        for number in 1..5000 {
            cache.read(&ticket(number), 0, |()| true, || ());
            cache.read(&ticket(0), 0, |()| true, || panic!("it is known"));
        }
        let known = cache.0.lock();
        assert!(known.recent.len() + known.earlier.len() < 2100);
    }
}
