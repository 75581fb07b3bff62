//! Pauses that grow between the attempts of something that keeps failing.

use std::time::Duration;

/// An endless series of pauses. As an iterator, it is a backoff for `backon` and openraft too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl Backoff {
    pub(crate) const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, next: first }
    }

    /// Returns the next pause.
    pub(crate) fn pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.longest);
        pause
    }

    /// Returns the next pause without doubling it. A timeout that doubles whenever it ends reads it so.
    pub(crate) const fn peek(&self) -> Duration {
        self.next
    }

    /// Starts again from the first pause.
    pub(crate) const fn reset(&mut self) {
        self.next = self.first;
    }
}

impl Iterator for Backoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(self.pause())
    }
}

/// Returns the pause before the next look at something that has taken `waited` so far. Between its limits, the
/// pause adds an eighth to the wait, where doubling pauses could double it.
pub(crate) fn pause_after(waited: Duration, shortest: Duration, longest: Duration) -> Duration {
    (waited / 8).max(shortest).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.pause().as_secs()), [1, 2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.pause().as_secs(), 1);
    }
}
