//! A token bucket: a plain value that uses neither a clock nor the network.

use std::time::Duration;

/// The rate limit of one client.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// The sustained rate, in requests per second.
    pub rate: u32,
    /// The capacity of the bucket: the largest burst after a pause.
    pub burst: u32,
}

impl Limit {
    /// Returns the number of requests allowed within `elapsed`, starting from a full bucket.
    pub fn within(self, elapsed: Duration) -> u64 {
        let issued = u128::from(self.rate) * elapsed.as_micros() / 1_000_000;
        u64::from(self.burst).saturating_add(u64::try_from(issued).unwrap_or(u64::MAX))
    }
}

/// One client's tokens. They refill at a steady rate, and each request takes one.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bucket {
    /// The time at which the bucket was created, full. All times here count from the Unix epoch.
    pub opened: Duration,
    /// The number of tokens taken or overflowed since then.
    gone: u64,
}

impl Bucket {
    /// Creates a full bucket.
    pub fn open(now: Duration) -> Self {
        Self { opened: now, gone: 0 }
    }

    /// Returns the number of available tokens.
    pub fn tokens(&self, limit: Limit, now: Duration) -> u64 {
        let issued = limit.within(now.saturating_sub(self.opened));
        issued.saturating_sub(self.gone).min(limit.burst.into())
    }

    /// Takes up to `wanted` tokens, and returns the number taken.
    ///
    /// `now` is only compared with `opened`, so clock skew never issues a token twice. A clock that
    /// is a second ahead releases that second's tokens early, once. A clock that is behind finds
    /// fewer.
    pub fn take(&mut self, wanted: u64, limit: Limit, now: Duration) -> u64 {
        let tokens = self.tokens(limit, now);
        let taken = wanted.min(tokens);
        let issued = limit.within(now.saturating_sub(self.opened));
        self.gone = self.gone.max(issued - tokens) + taken;
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Limit = Limit { rate: 10, burst: 5 };

    fn at(millis: u64) -> Duration {
        Duration::from_millis(1_000_000 + millis)
    }

    #[test]
    fn bucket_allows_a_burst_and_refills_over_time() {
        let mut bucket = Bucket::open(at(0));
        assert_eq!(bucket.take(3, LIMIT, at(0)), 3);
        assert_eq!(bucket.take(3, LIMIT, at(0)), 2);
        assert_eq!(bucket.take(1, LIMIT, at(99)), 0);
        assert_eq!(bucket.take(9, LIMIT, at(100)), 1);
        assert_eq!(bucket.take(9, LIMIT, at(400)), 3);
    }

    #[test]
    fn tokens_are_capped_at_the_burst() {
        let mut bucket = Bucket::open(at(0));
        assert_eq!(bucket.tokens(LIMIT, at(60_000)), 5);
        assert_eq!(bucket.take(100, LIMIT, at(60_000)), 5);
        assert_eq!(bucket.take(100, LIMIT, at(60_000)), 0);
        assert_eq!(bucket.take(100, LIMIT, at(60_200)), 2);
    }

    #[test]
    fn frequent_takes_stay_within_the_limit() {
        let mut bucket = Bucket::open(at(0));
        let mut taken = 0;
        for millis in 0..10_000 {
            taken += bucket.take(millis % 4, LIMIT, at(millis));
            assert!(taken <= LIMIT.within(Duration::from_millis(millis)));
        }
        // The bucket never stayed full, so no token overflowed.
        assert_eq!(taken, 5 + 99);
    }

    #[test]
    fn clock_skew_issues_no_token_twice() {
        let mut bucket = Bucket::open(at(0));
        // One clock is half a second ahead of the other.
        let taken: u64 = (0..100)
            .map(|round| {
                let now = round * 100;
                bucket.take(9, LIMIT, at(now + 500)) + bucket.take(9, LIMIT, at(now))
            })
            .sum();
        assert_eq!(taken, LIMIT.within(Duration::from_millis(99 * 100 + 500)) - 5);

        // A clock that is behind `opened` sees a full bucket and nothing more.
        let mut bucket = Bucket::open(at(500));
        assert_eq!(bucket.take(9, LIMIT, at(0)), 5);
        assert_eq!(bucket.take(9, LIMIT, at(0)), 0);
    }
}
