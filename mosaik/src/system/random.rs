//! The node's source of randomness: one seed, from the system or from a test.

use std::{sync::Arc, time::Duration};

use rand::{
    Rng, RngExt, SeedableRng,
    rand_core::UnwrapErr,
    rngs::{StdRng, SysRng},
};

use crate::util::sync::Mutex;

/// A shared, seedable generator (ChaCha, cryptographically strong when the seed is).
#[derive(Clone, derive_more::Debug)]
#[debug("Random")]
pub(crate) struct Random {
    generator: Arc<Mutex<StdRng>>,
    /// True if a test has chosen the seed.
    is_repeatable: bool,
}

/// Returns bytes of the operating system. Two machines that resume from one snapshot repeat every generator of a
/// process, and only their kernels seed anew.
pub(crate) fn system_bytes<const N: usize>() -> [u8; N] {
    let mut out = [0; N];
    UnwrapErr(SysRng).fill_bytes(&mut out);
    out
}

impl Random {
    /// Seeded by the operating system.
    pub(crate) fn from_system() -> Self {
        Self {
            generator: Arc::new(Mutex::new(StdRng::from_seed(system_bytes()))),
            is_repeatable: false,
        }
    }

    /// The same seed gives the same numbers.
    pub(crate) fn from_seed(seed: u64) -> Self {
        Self { generator: Arc::new(Mutex::new(StdRng::seed_from_u64(seed))), is_repeatable: true }
    }

    fn with<T>(&self, f: impl FnOnce(&mut StdRng) -> T) -> T {
        f(&mut self.generator.lock())
    }

    /// Returns an independent generator for a component that draws many numbers.
    pub(crate) fn fork(&self) -> StdRng {
        self.with(StdRng::from_rng)
    }

    /// Returns bytes for a key, a nonce or an id. Outside tests they are [those of the system](system_bytes).
    pub(crate) fn bytes<const N: usize>(&self) -> [u8; N] {
        if !self.is_repeatable {
            return system_bytes();
        }

        let mut out = [0; N];
        self.with(|rng| rng.fill_bytes(&mut out));
        out
    }

    /// A number below `end`; 0 when `end` is 0.
    pub(crate) fn below(&self, end: usize) -> usize {
        if end == 0 { 0 } else { self.with(|rng| rng.random_range(0..end)) }
    }

    /// Returns a number from 0 up to 1.
    pub(crate) fn fraction(&self) -> f64 {
        self.with(|rng| rng.random_range(0.0..1.0))
    }

    /// `interval` times a factor uniform in `1 - jitter ..= 1 + jitter`, cut to what a duration holds.
    pub(crate) fn jittered(&self, interval: Duration, jitter: f64) -> Duration {
        let jitter = jitter.clamp(0.0, 1.0);
        let factor = self.with(|rng| rng.random_range(1.0 - jitter..=1.0 + jitter));
        Duration::try_from_secs_f64(interval.as_secs_f64() * factor).unwrap_or(Duration::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_numbers() {
        let (a, b) = (Random::from_seed(7), Random::from_seed(7));
        assert_eq!(a.bytes::<32>(), b.bytes::<32>());
        assert_eq!(a.below(1000), b.below(1000));
        assert_eq!(a.below(0), 0);
    }

    #[test]
    fn copy_of_a_process_draws_other_bytes() {
        let resumed = || Random { is_repeatable: false, ..Random::from_seed(7) };
        assert_ne!(resumed().bytes::<32>(), resumed().bytes::<32>());
    }

    #[test]
    fn jitter_stays_within_its_bounds() {
        let random = Random::from_seed(1);
        for _ in 0..1000 {
            let span = random.jittered(Duration::from_secs(10), 0.5);
            assert!(span >= Duration::from_secs(5) && span <= Duration::from_secs(15));
            assert!(random.jittered(Duration::MAX, 1.0) <= Duration::MAX);
        }
    }
}
