//! Decides whether and when an item is sent to a stage again, without I/O.

use std::time::Duration;

use super::ItemFailure;
use crate::{functions::AttemptError, util::backoff::Backoff};

const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// The number of panics, and of lost handlers, with which an item fails.
const MAX_CRASHES: u32 = 3;

/// The party at fault for a panic or a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blame {
    /// The handler finishes other items, or has had none.
    Item,
    /// The handler finishes nothing, and the item has another one to go to.
    Handler,
    /// No handler finishes anything. That looks the same if all items are bad.
    Unknown,
}

/// The failed attempts of one item at one stage.
pub(super) struct Retries {
    /// The rest of `retry_for`. The wait for a handler does not count.
    time_left: Duration,
    pauses: Backoff,
    panics: u32,
    lost_handlers: u32,
    has_timed_out: bool,
    /// The number of attempts in which the function may have run.
    pub(super) runs: u32,
}

impl Retries {
    pub(super) const fn new(retry_for: Duration) -> Self {
        Self {
            time_left: retry_for,
            pauses: PAUSES,
            panics: 0,
            lost_handlers: 0,
            has_timed_out: false,
            runs: 0,
        }
    }

    /// Returns true if the next lost handler fails the item, which therefore must run alone.
    pub(super) const fn is_suspect(&self) -> bool {
        self.lost_handlers + 1 == MAX_CRASHES
    }

    /// Records an attempt that has failed after `time`, and returns the pause before the next one.
    pub(super) fn on_error(
        &mut self,
        stage: &str,
        error: &AttemptError,
        time: Duration,
        blame: Blame,
    ) -> Result<Duration, ItemFailure> {
        use AttemptError::{
            Busy, CutItem, CutResponse, Interrupted, Lost, NoResult, Panicked, Returned, TimedOut,
            Unavailable, Unsupported,
        };

        let has_run = !matches!(error, Busy | Unavailable(_) | Unsupported(_) | CutItem(_));
        self.runs = self.runs.saturating_add(u32::from(has_run));
        self.panics += u32::from(*error == Panicked && blame != Blame::Handler);
        self.lost_handlers += u32::from(*error == Lost);

        match error {
            Lost if self.lost_handlers == MAX_CRASHES => {
                Err(ItemFailure::HandlersLost { stage: stage.into() })
            }
            Lost | Busy | Unavailable(_) | Interrupted => Ok(Duration::ZERO),
            Panicked | TimedOut if blame == Blame::Handler => Ok(Duration::ZERO),
            Panicked
                if self.panics >= MAX_CRASHES
                    && (blame == Blame::Item || time >= self.time_left) =>
            {
                Err(ItemFailure::Panicked { stage: stage.into() })
            }
            Panicked => Ok(self.pauses.pause()),
            CutItem(_) | CutResponse(_) => Ok(self.pauses.pause()),
            // The source may have given the handler too many items at once.
            TimedOut if !std::mem::replace(&mut self.has_timed_out, true) => {
                Ok(self.pauses.pause())
            }
            TimedOut | Unsupported(_) | Returned(_) | NoResult(_) => {
                if time >= self.time_left {
                    return Err(ItemFailure::RetriesExhausted {
                        stage: stage.into(),
                        error: error.to_string(),
                    });
                }
                self.time_left -= time;

                // The calls of several sources may time out only because they overlap.
                let pause = if *error == TimedOut { time } else { self.pauses.pause() };
                Ok(pause.min(self.time_left))
            }
        }
    }

    /// Counts the pause after an error, unless the item only waits for other types.
    pub(super) const fn on_pause(&mut self, error: &AttemptError, pause: Duration) {
        if !matches!(error, AttemptError::CutItem(_) | AttemptError::CutResponse(_)) {
            self.time_left = self.time_left.saturating_sub(pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_and_orderly_stops_never_fail_an_item() {
        let mut retries = Retries::new(Duration::ZERO);
        for _ in 0..10 {
            for error in [
                AttemptError::Busy,
                AttemptError::Unavailable(String::new()),
                AttemptError::Interrupted,
            ] {
                assert_eq!(
                    retries.on_error("check", &error, Duration::from_secs(60), Blame::Item),
                    Ok(Duration::ZERO)
                );
            }
        }
        assert_eq!((retries.runs, retries.is_suspect()), (10, false));
    }
}
