//! One handler as a source sees it: the calls that it gets at once, and whether it finishes them.

use std::{ops::Range, time::Duration};

use tokio::time::Instant;

use crate::{functions::AttemptError, id::PeerId, util::backoff::Backoff};

/// The longest pause of a handler that the items wait for.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The pauses of a handler that takes no items.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), LONGEST_PAUSE);
/// The longest pause of a broken handler beside one that serves. A probe that hangs holds its key back.
const LONGEST_PROBE_PAUSE: Duration = Duration::from_secs(300);
/// The part of the timeout within which a handler is to finish its share.
const SHARE_OF_TIMEOUT: f64 = 0.75;

/// The right of one item to call a handler.
#[derive(Clone, Copy, Debug)]
pub(super) struct Assignment {
    pub(super) peer: PeerId,
    pub(super) sequence: u64,
    /// The number of calls at the handler, with this one.
    pub(super) calls: usize,
}

/// A handler's panics and timeouts since its latest response.
enum HandlerFailures {
    None,
    /// All were with the item of this sequence number, which may be bad.
    OneItem(u64),
    /// They were with several items, in this time. The handler gets only probes.
    Broken(Range<Instant>, AttemptError),
}

pub(super) struct HandlerLoad {
    /// By the caller's preferences, where lower is better; `None` if it is no longer connected.
    pub(super) rank: Option<usize>,
    pub(super) calls: usize,
    /// The most calls that it takes for now. It drops with a refusal, and then grows again.
    limit: usize,
    /// The most calls that it would finish in time, by its latest response.
    share: usize,
    has_suspect: bool,
    /// True if it was too busy for the latest call.
    pub(super) is_busy: bool,
    /// The number of its latest assignment, so that idle handlers alternate.
    pub(super) last_assignment: u64,
    /// The end of its pause, and the error that has caused it.
    refusal: Option<(Instant, AttemptError)>,
    pauses: Backoff,
    pub(super) has_responded: bool,
    failures: HandlerFailures,
}

impl HandlerLoad {
    pub(super) const fn new(concurrency: usize) -> Self {
        Self {
            rank: None,
            calls: 0,
            limit: concurrency,
            share: 1,
            has_suspect: false,
            is_busy: false,
            last_assignment: 0,
            refusal: None,
            pauses: PAUSES,
            has_responded: false,
            failures: HandlerFailures::None,
        }
    }

    fn is_paused(&self, now: Instant) -> bool {
        self.refusal.as_ref().is_some_and(|(until, _)| now < *until)
    }

    pub(super) const fn is_broken(&self) -> bool {
        matches!(self.failures, HandlerFailures::Broken(..))
    }

    pub(super) const fn is_serving(&self) -> bool {
        self.rank.is_some() && self.refusal.is_none() && !self.is_broken()
    }

    /// Returns the reason why a connected handler does not serve.
    pub(super) fn outage(&self) -> Option<String> {
        match (&self.refusal, &self.failures) {
            (Some((_, error)), _) => Some(error.to_string()),
            (None, HandlerFailures::Broken(_, error)) => {
                Some(format!("it finishes no item: {error}"))
            }
            (None, _) => None,
        }
    }

    fn has_capacity(&self) -> bool {
        self.rank.is_some() && self.calls < self.limit.min(self.share)
    }

    pub(super) fn takes(&self, is_suspect: bool) -> bool {
        let must_be_idle = is_suspect || self.has_suspect;
        self.has_capacity() && !self.is_broken() && (self.calls == 0 || !must_be_idle)
    }

    /// A broken handler pauses for as long as it has been broken, so its pauses double.
    pub(super) fn is_due_for_probe(&self, has_other_serving: bool, now: Instant) -> bool {
        let HandlerFailures::Broken(time, _) = &self.failures else { return false };
        let longest = if has_other_serving { LONGEST_PROBE_PAUSE } else { LONGEST_PAUSE };
        self.has_capacity() && now > time.end + (time.end - time.start).min(longest)
    }

    pub(super) fn raise_limit(&mut self, concurrency: usize, now: Instant) {
        if !self.is_paused(now) {
            self.limit = self.limit.saturating_mul(2).clamp(1, concurrency);
        }
    }

    pub(super) const fn begin_call(&mut self, is_suspect: bool, assignment: u64) {
        self.calls += 1;
        self.has_suspect = is_suspect;
        self.last_assignment = assignment;
    }

    pub(super) const fn end_call(&mut self) {
        self.calls -= 1;
        self.has_suspect = false;
    }

    /// Lowers the limit of a handler that has not taken a call, or was lost during it.
    pub(super) fn record_refusal(&mut self, error: Option<&AttemptError>, now: Instant) {
        self.is_busy = error == Some(&AttemptError::Busy);

        match error {
            Some(AttemptError::Busy) => self.limit = self.limit.min(self.calls),
            // Calls that were under way when the pause began say nothing new.
            _ if self.is_paused(now) => {}
            Some(
                error @ (AttemptError::Unavailable(_)
                | AttemptError::Interrupted
                | AttemptError::Lost),
            ) => {
                self.limit = 0;
                self.refusal = Some((now + self.pauses.pause(), error.clone()));
            }
            _ => {
                self.refusal = None;
                self.pauses.reset();
            }
        }
    }

    /// Adapts the share to a response, a panic or a timeout.
    pub(super) fn record_progress(
        &mut self,
        assignment: Assignment,
        call: Range<Instant>,
        error: Option<&AttemptError>,
        timeout: Duration,
    ) {
        match error {
            None => {
                // At worst the calls share one core or link, and their time grows with their number. The
                // cast saturates, for a call that took no time.
                let rounds = SHARE_OF_TIMEOUT * timeout.div_duration_f64(call.end - call.start);
                self.share = ((assignment.calls as f64 * rounds).ceil() as usize).max(1);
                self.has_responded = true;
                self.failures = HandlerFailures::None;
            }
            Some(error @ (AttemptError::Panicked | AttemptError::TimedOut)) => {
                self.share = 1;
                self.failures = match &self.failures {
                    HandlerFailures::None => HandlerFailures::OneItem(assignment.sequence),
                    HandlerFailures::OneItem(item) if *item == assignment.sequence => return,
                    HandlerFailures::OneItem(_) => HandlerFailures::Broken(call, error.clone()),
                    HandlerFailures::Broken(time, _) => {
                        HandlerFailures::Broken(time.start..call.end, error.clone())
                    }
                };
            }
            Some(_) => {}
        }
    }
}
