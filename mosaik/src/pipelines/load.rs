//! One handler as a source sees it: the calls that it gets at once, and whether it finishes them.

use std::{ops::Range, time::Duration};

use tokio::time::Instant;

use crate::{functions::AttemptError, id::PeerId, util::backoff::Backoff};

/// The longest pause of a handler that the items wait for.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The pauses of a handler that takes no items.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), LONGEST_PAUSE);
/// The longest pause of a broken handler beside one that serves.
const LONGEST_PROBE_PAUSE: Duration = Duration::from_secs(300);
/// The longest pause of a handler that times out, in timeouts. The probes of many sources may be what
/// overloads it, so they must spread out.
const PAUSE_TIMEOUTS: u32 = 4;
/// The part of the timeout within which a handler is to finish its share.
const SHARE_OF_TIMEOUT: f64 = 0.75;
/// The share before a first response: the fewest calls with which one that hangs does not stop all.
const FIRST_SHARE: usize = 2;

/// The right of one item to call a handler.
#[derive(Clone, Copy, Debug)]
pub(super) struct Assignment {
    pub(super) peer: PeerId,
    sequence: u64,
    /// The number of calls at the handler, with this one.
    calls: usize,
    /// True if the handler had no more than its first share.
    is_early: bool,
}

/// A call that has ended.
pub(super) struct EndedCall<'a> {
    pub(super) assignment: Assignment,
    pub(super) time: Range<Instant>,
    pub(super) error: Option<&'a AttemptError>,
    /// The time of the item's first panic at this handler.
    pub(super) first_panic: Option<Instant>,
    /// Between 0 and 1.
    pub(super) jitter: f64,
}

/// A handler's panics and timeouts since its latest response.
enum HandlerFailures {
    None,
    /// All were with the item of this sequence number, which may be bad.
    OneItem(u64),
    /// They were with several items. The handler gets only probes.
    Broken {
        time: Range<Instant>,
        error: AttemptError,
        /// The pause after the latest one if no other handler serves.
        sole_pause: Duration,
    },
}

pub(super) struct HandlerLoad {
    /// By the caller's preferences, where lower is better; `None` if it is no longer connected.
    pub(super) rank: Option<usize>,
    pub(super) calls: usize,
    /// The most calls that it takes for now. It drops with a refusal, and then grows again.
    limit: usize,
    /// The most calls that it would finish in time, by its latest response.
    share: usize,
    /// True if a call takes so long that only a trial shows whether the handler can take more.
    has_long_calls: bool,
    /// The time of its latest timeout, which ends such trials for a while.
    timed_out_at: Option<Instant>,
    has_suspect: bool,
    /// True if it was too busy for the latest call.
    pub(super) is_busy: bool,
    /// The number of its latest assignment, so that idle handlers alternate.
    pub(super) last_assignment: u64,
    /// The end of its pause, and the error that has caused it.
    refusal: Option<(Instant, AttemptError)>,
    pauses: Backoff,
    /// The start of the newest call to which it has responded.
    pub(super) responded_to: Option<Instant>,
    failures: HandlerFailures,
}

impl HandlerLoad {
    pub(super) const fn new(concurrency: usize) -> Self {
        Self {
            rank: None,
            calls: 0,
            limit: concurrency,
            share: FIRST_SHARE,
            has_long_calls: false,
            timed_out_at: None,
            has_suspect: false,
            is_busy: false,
            last_assignment: 0,
            refusal: None,
            pauses: PAUSES,
            responded_to: None,
            failures: HandlerFailures::None,
        }
    }

    fn is_paused(&self, now: Instant) -> bool {
        self.refusal.as_ref().is_some_and(|(until, _)| now < *until)
    }

    pub(super) const fn is_broken(&self) -> bool {
        matches!(self.failures, HandlerFailures::Broken { .. })
    }

    pub(super) const fn is_serving(&self) -> bool {
        self.rank.is_some() && self.refusal.is_none() && !self.is_broken()
    }

    /// Returns the reason why a connected handler does not serve.
    pub(super) fn outage(&self) -> Option<String> {
        match (&self.refusal, &self.failures) {
            (Some((_, error)), _) => Some(error.to_string()),
            (None, HandlerFailures::Broken { error, .. }) => {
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
        let HandlerFailures::Broken { time, sole_pause, .. } = &self.failures else { return false };
        let pause = match has_other_serving {
            true => (time.end - time.start).min(LONGEST_PROBE_PAUSE),
            false => *sole_pause,
        };
        self.has_capacity() && self.calls == 0 && now > time.end + pause
    }

    pub(super) fn raise_limit(&mut self, concurrency: usize, now: Instant) {
        if !self.is_paused(now) {
            self.limit = self.limit.saturating_mul(2).clamp(1, concurrency);
        }
    }

    pub(super) const fn assignment(&self, peer: PeerId, sequence: u64) -> Assignment {
        Assignment { peer, sequence, calls: self.calls + 1, is_early: self.share <= FIRST_SHARE }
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

    fn adapt_share(&mut self, assignment: Assignment, call: Range<Instant>, timeout: Duration) {
        // Calls that have ended early, as by a timeout, have not slowed this one down.
        let calls = assignment.calls.min(self.calls + 1);

        // At worst the calls share one core or link, and their time grows with their number. The cast
        // saturates, for a call that took no time.
        let rounds = SHARE_OF_TIMEOUT * timeout.div_duration_f64(call.end - call.start);
        let safe = ((calls as f64 * rounds) as usize).max(1);

        // By that alone, a handler that runs long calls in parallel would never get more of them.
        let doubled = 2 * calls;
        // An early call that later ones have slowed down says nothing of a single call's time.
        if assignment.is_early && self.calls < FIRST_SHARE {
            self.has_long_calls = safe < doubled;
        }
        let may_try = self.timed_out_at.is_none_or(|at| call.end > at + LONGEST_PROBE_PAUSE);
        self.share = if self.has_long_calls && may_try { safe.max(doubled) } else { safe };
    }

    /// Returns true if the handler has served a later item, which shows that the call failed by its own.
    pub(super) fn has_overtaken(&self, call: &EndedCall<'_>) -> bool {
        let since = match call.error {
            Some(AttemptError::TimedOut) => Some(call.time.start),
            _ => call.first_panic,
        };
        since.is_some() && self.responded_to > since
    }

    /// Records a response, a panic or a timeout.
    pub(super) fn record_progress(&mut self, call: &EndedCall<'_>, timeout: Duration) {
        match call.error {
            None => {
                self.adapt_share(call.assignment, call.time.clone(), timeout);
                self.responded_to = self.responded_to.max(Some(call.time.start));
                self.failures = HandlerFailures::None;
            }
            Some(_) if self.has_overtaken(call) => {}
            Some(error @ AttemptError::Panicked) => self.record_failure(call, error, LONGEST_PAUSE),
            Some(error @ AttemptError::TimedOut) => {
                self.timed_out_at = Some(call.time.end);
                self.record_failure(call, error, timeout.saturating_mul(PAUSE_TIMEOUTS));
            }
            Some(_) => {}
        }
    }

    fn record_failure(&mut self, call: &EndedCall<'_>, error: &AttemptError, longest: Duration) {
        self.share = FIRST_SHARE;

        let sequence = call.assignment.sequence;
        let since = match &self.failures {
            HandlerFailures::None => {
                self.failures = HandlerFailures::OneItem(sequence);
                return;
            }
            HandlerFailures::OneItem(item) if *item == sequence => return,
            HandlerFailures::OneItem(_) => call.time.start,
            HandlerFailures::Broken { time, .. } => time.start,
        };

        let sole_pause = (call.time.end - since).min(longest).mul_f64(call.jitter);
        let time = since..call.time.end;
        self.failures = HandlerFailures::Broken { time, error: error.clone(), sole_pause };
    }
}
