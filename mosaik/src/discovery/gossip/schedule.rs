//! The schedule of a node's own announcements.

use std::time::Duration;

use tokio::time::Instant;

/// Changes that come within this time go out as one.
const COALESCE: Duration = Duration::from_millis(20);
/// The largest burst of record changes that is announced. After it, the newest record is sent every
/// [`CHANGES_PAUSE`]. Peers forward bursts of up to three times this size.
const CHANGES_AT_ONCE: u32 = 10;
/// The interval between announced changes after a burst.
const CHANGES_PAUSE: Duration = Duration::from_millis(500);

/// The kind of announcement that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DueAnnouncement {
    /// The record as it is now.
    Entry,
    /// A heartbeat.
    Beat,
}

/// Schedules this node's record announcements and heartbeats. The caller supplies the time.
#[derive(Debug)]
pub(crate) struct AnnounceSchedule {
    /// When waiting changes go out.
    changes_at: Option<Instant>,
    /// When the next periodic heartbeat goes out.
    beat_at: Instant,
    /// The time until which past announcements have used up the rate limit.
    spent_until: Option<Instant>,
}

impl AnnounceSchedule {
    pub(crate) fn new(first_beat: Instant) -> Self {
        Self { changes_at: None, beat_at: first_beat, spent_until: None }
    }

    /// Schedules an announcement of the changed record.
    pub(crate) fn prompt(&mut self, now: Instant) {
        self.changes_at.get_or_insert(now + COALESCE);
    }

    /// Returns the time at which to call [`AnnounceSchedule::due`] next.
    pub(crate) fn next(&self) -> Instant {
        self.changes_at.map_or(self.beat_at, |at| at.min(self.beat_at))
    }

    /// Returns the announcement due at `now`, and marks it as sent.
    pub(crate) fn due(
        &mut self,
        now: Instant,
        beat_interval: impl FnOnce() -> Duration,
    ) -> Option<DueAnnouncement> {
        let is_beat_due = self.beat_at <= now;
        if is_beat_due {
            self.beat_at = now + beat_interval();
        }

        if self.changes_at.take_if(|at| *at <= now).is_some() {
            if let Some(at) = self.next_change(now) {
                self.changes_at = Some(at);
                return None;
            }
            let spent = self.spent_until.unwrap_or(now).max(now);
            self.spent_until = Some(spent + CHANGES_PAUSE);
            return Some(DueAnnouncement::Entry);
        }

        is_beat_due.then_some(DueAnnouncement::Beat)
    }

    /// Returns the time at which the rate limit allows the next change, or `None` if it does now.
    fn next_change(&self, now: Instant) -> Option<Instant> {
        let ahead = self.spent_until?.saturating_duration_since(now);
        let wait = ahead.saturating_sub(CHANGES_PAUSE * (CHANGES_AT_ONCE - 1));
        (!wait.is_zero()).then(|| now + wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn changes_within_20_ms_go_out_as_one() {
        let start = Instant::now();
        let mut schedule = AnnounceSchedule::new(start + MINUTE);
        schedule.prompt(start);
        schedule.prompt(start + COALESCE / 2);
        assert_eq!(schedule.next(), start + COALESCE);
        assert_eq!(schedule.due(start + COALESCE / 2, || MINUTE), None);
        let now = start + COALESCE;
        assert_eq!(schedule.due(now, || MINUTE), Some(DueAnnouncement::Entry));
        assert_eq!(schedule.due(now, || MINUTE), None);
        assert_eq!(schedule.next(), start + MINUTE);
    }

    #[test]
    fn many_changes_go_out_at_a_limited_rate_and_the_last_one_does() {
        let start = Instant::now();
        let mut schedule = AnnounceSchedule::new(start + 2 * MINUTE);
        let mut sent = Vec::new();
        let changes = 1000_u64;
        for ms in 0..20_000 {
            let now = start + Duration::from_millis(ms);
            let last = (ms / 10 + 1).min(changes);
            if ms % 10 == 0 && ms / 10 < changes {
                schedule.prompt(now);
            }
            if schedule.next() <= now
                && schedule.due(now, || MINUTE) == Some(DueAnnouncement::Entry)
            {
                sent.push((ms, last));
            }
        }
        let within = |from, to| sent.iter().filter(|(ms, _)| (from..to).contains(ms)).count();
        assert_eq!(within(0, 500), 10, "the first go out as they come");
        assert!(within(0, 10_000) <= 30, "{sent:?}");
        assert!(within(5000, 10_000) >= 9, "{sent:?}");
        let (at, last) = sent[sent.len() - 1];
        assert!(last == changes && at < 10_520, "{at}");
        assert!(sent.windows(2).all(|pair| pair[0].1 < pair[1].1), "{sent:?}");
    }

    #[test]
    fn beats_are_periodic() {
        let start = Instant::now();
        let mut schedule = AnnounceSchedule::new(start + MINUTE);
        assert_eq!(schedule.due(start + MINUTE, || MINUTE), Some(DueAnnouncement::Beat));
        assert_eq!(schedule.next(), start + 2 * MINUTE);
    }
}
