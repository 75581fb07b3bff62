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
        for chunk in bytes.chunks(HASHED_AT_ONCE) {
            self.hasher.update(chunk);
            let now = Instant::now();
            let worked = (now - self.started).saturating_sub(self.yielded);
            if chunk.len() == HASHED_AT_ONCE && self.yielded <= worked * MAX_YIELD_FACTOR {
                std::thread::yield_now();
                self.yielded += now.elapsed();
            }
        }
    }

    pub(crate) fn finish(self) -> [u8; 32] {
        self.hasher.finalize().into()
    }
}
