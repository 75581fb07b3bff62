//! The node's wall clock, real or simulated.

use std::{
    cell::RefCell,
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use jiff::{SignedDuration, Timestamp, TimestampArithmetic};
use tokio::time::Instant;

/// The source of wall-clock time for all code that signs, validates or displays a date.
///
/// Intervals and deadlines do not come from here but from `tokio::time`.
#[derive(Clone, derive_more::Debug)]
#[debug("Clock({:?})", self.now())]
pub(crate) struct Clock(Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl Clock {
    /// The date of the operating system.
    pub(crate) fn system() -> Self {
        Self(Arc::new(Timestamp::now))
    }

    /// A date that starts at `date` and follows tokio's clock, paused or not.
    pub(crate) fn starting_at(date: Timestamp) -> Self {
        let start = Instant::now();
        Self(Arc::new(move || date + start.elapsed()))
    }

    /// A date that stands still.
    pub(crate) fn fixed(date: Timestamp) -> Self {
        Self(Arc::new(move || date))
    }

    /// A clock that reads its date from a closure.
    #[cfg(test)]
    pub(crate) fn from_fn(date: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        Self(Arc::new(date))
    }

    /// Returns this clock offset by `skew` microseconds; a positive skew runs ahead.
    pub(crate) fn skewed(&self, skew: Arc<AtomicI64>) -> Self {
        let right = self.clone();
        Self(Arc::new(move || after(right.now(), SignedDuration::from_micros(skew.load(Relaxed)))))
    }

    pub(crate) fn now(&self) -> Timestamp {
        (self.0)()
    }

    /// Makes this the clock that [`now`] reads on this thread, until the scope is dropped. Scopes
    /// nest; they end in the reverse order of their beginning.
    pub(crate) fn set_for_thread(&self) -> ClockScope {
        let before = OF_THREAD.replace(Some(self.clone()));
        ClockScope { before, of_this_thread: PhantomData }
    }
}

thread_local! {
    static OF_THREAD: RefCell<Option<Clock>> = const { RefCell::new(None) };
}

/// The date for code that is not handed a clock: the one set for this thread, or else the
/// system's.
pub(crate) fn now() -> Timestamp {
    let clock = OF_THREAD.with_borrow(Clone::clone);
    clock.unwrap_or_else(Clock::system).now()
}

/// A guard that keeps a clock installed as this thread's source for [`now`].
#[derive(Debug)]
#[must_use = "the clock is read until this is dropped"]
pub(crate) struct ClockScope {
    before: Option<Clock>,
    of_this_thread: PhantomData<*const ()>,
}

impl Drop for ClockScope {
    fn drop(&mut self) {
        OF_THREAD.set(self.before.take());
    }
}

/// Adds a `Duration` or a `SignedDuration` to a date, and stops at the ends of the calendar.
pub(crate) fn after(date: Timestamp, span: impl Into<TimestampArithmetic>) -> Timestamp {
    date.saturating_add(span).expect("a duration has no days or months")
}

/// Returns the time from one date to another, or zero if they are in the other order.
pub(crate) fn between(from: Timestamp, to: Timestamp) -> Duration {
    to.duration_since(from).try_into().unwrap_or_default()
}

/// Returns the date of these microseconds since 1970, and stops at the ends of the calendar.
pub(crate) fn from_micros(micros: impl Into<i128>) -> Timestamp {
    let micros = micros.into().clamp(i64::MIN.into(), i64::MAX.into());
    after(Timestamp::UNIX_EPOCH, SignedDuration::from_micros_i128(micros))
}

/// Returns a date in microseconds since 1970; an earlier date counts as 1970.
pub(crate) fn micros(date: Timestamp) -> u64 {
    u64::try_from(date.as_microsecond()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_stop_at_the_ends_of_the_calendar() {
        assert_eq!(
            (from_micros(u64::MAX), from_micros(i64::MIN)),
            (Timestamp::MAX, Timestamp::MIN)
        );
        assert_eq!(after(Timestamp::UNIX_EPOCH, Duration::MAX), Timestamp::MAX);
        assert_eq!(between(Timestamp::MAX, Timestamp::MIN), Duration::ZERO);
        assert_eq!((micros(from_micros(1_000_001)), micros(Timestamp::MIN)), (1_000_001, 0));
    }
}
