//! Hashes whole states, and gives way to the threads that serve requests.

use std::time::{Duration, Instant};

/// The bytes that are hashed between two yields.
pub(crate) const HASHED_AT_ONCE: usize = 64 << 10;
/// The most time spent yielding, as a multiple of the time spent working. On a saturated machine each
/// yield loses a whole time slice, and the work would starve.
const MAX_YIELD_FACTOR: u32 = 2;

/// A blake3 hasher. Unless it yields, a thread that wakes on its core waits for the end
/// of its time slice, at each hop of each request.
pub(crate) struct BackgroundHasher {
    hasher: blake3::Hasher,
    started: Instant,
    yielded: Duration,
}

impl BackgroundHasher {
    pub(crate) fn new() -> Self {
        Self { hasher: blake3::Hasher::new(), started: Instant::now(), yielded: Duration::ZERO }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.update_with(bytes, Instant::now, std::thread::yield_now);
    }

    fn update_with(&mut self, bytes: &[u8], now: impl Fn() -> Instant, yield_now: impl Fn()) {
        for chunk in bytes.chunks(HASHED_AT_ONCE) {
            self.hasher.update(chunk);
            let hashed_at = now();
            let worked = (hashed_at - self.started).saturating_sub(self.yielded);
            if chunk.len() == HASHED_AT_ONCE && self.yielded <= worked * MAX_YIELD_FACTOR {
                yield_now();
                self.yielded += now() - hashed_at;
            }
        }
    }

    pub(crate) fn finish(self) -> [u8; 32] {
        self.hasher.finalize().into()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn yields_take_twice_the_work_on_a_saturated_machine() {
        let mut hasher = BackgroundHasher::new();
        let bytes = vec![7; 100 * HASHED_AT_ONCE];
        let clock = Cell::new(hasher.started);
        let advance = |ms: u64| clock.set(clock.get() + Duration::from_millis(ms));
        for chunk in bytes.chunks(HASHED_AT_ONCE) {
            advance(1);
            hasher.update_with(chunk, || clock.get(), || advance(10));
        }
        assert_eq!(hasher.yielded, Duration::from_millis(210));
        assert_eq!(blake3::hash(&bytes), hasher.finish());
    }
}
