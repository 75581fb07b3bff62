//! Derives the group's time from its log and its members' clocks. Times count from 1970.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    groups::{Term, types::majority::majority},
    id::PeerId,
};

/// The time gains or loses at most one part in this many while it approaches the clocks.
pub(crate) const SLEW: u32 = 50;
/// The largest difference that is made up gradually. Beyond it the time jumps forward, or stays ahead.
pub(crate) const MAX_SLEWED: Duration = Duration::from_secs(60);
/// The longest that the time stands still for clocks that are behind it.
pub(super) const MAX_STANDSTILL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) struct MemberClock {
    pub(super) peer: PeerId,
    pub(super) time: Duration,
    pub(super) is_steady: bool,
}

/// The clocks of the members that may vote, at one moment.
#[derive(Debug)]
pub(crate) struct MemberClocks {
    /// In ascending order.
    pub(super) known: Vec<MemberClock>,
    majority: usize,
}

impl MemberClocks {
    pub(super) fn new(mut known: Vec<MemberClock>, unknown: usize) -> Self {
        known.sort_by_key(|clock| clock.time);
        Self { majority: majority(known.len() + unknown), known }
    }

    /// Returns the latest time that a majority has reached, among the clocks that count.
    fn reached(&self, counts: fn(&&MemberClock) -> bool) -> Option<Duration> {
        Some(self.known.iter().filter(counts).nth_back(self.majority - 1)?.time)
    }

    /// Returns the time nearest to `time` that no majority is ahead of or behind.
    pub(crate) fn nearest(&self, time: Duration) -> Duration {
        let Some(earliest) = self.reached(|_| true) else { return time };
        time.clamp(earliest, self.known[self.majority - 1].time)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TimeEstimate {
    /// The time of the last applied entry.
    logged: Duration,
    /// A time of the group, and the moment at which it had it.
    anchor: Option<(Duration, Instant)>,
    /// The term of the last other leader whose time was taken.
    followed: Term,
    /// The last term whose times are this member's own, however late it applies them.
    pub(super) led: Option<Term>,
    /// The jump with which a leader has resumed the log's time, and its moment.
    first_jump: Option<(Duration, Instant)>,
}

impl TimeEstimate {
    /// Precedes [`Self::on_applied`] for an entry of another leader. That one may have restarted, and have
    /// resumed at an earlier time. This member would end its leases early if it led with its own.
    pub(super) fn follow(&mut self, term: Term, time: Duration, now: Instant) {
        if time > self.logged && std::mem::replace(&mut self.followed, term) != term {
            let is_near = self.running(now).is_some_and(|running| running <= time + MAX_STANDSTILL);
            self.anchor = is_near.then_some((time, now));
        }
    }

    /// The reformed state includes entries that were never applied. [`Self::follow`] would take them for
    /// those of a leader with an earlier time, and leave the time to this member's clock alone.
    pub(super) fn on_reformed(&mut self, now: Instant) {
        self.logged = self.logged.max(self.running(now).unwrap_or_default());
        self.led = None;
    }

    /// Follows the leader's time. An entry that is not `is_recent` may be of any age.
    pub(super) fn on_applied(&mut self, time: Duration, is_recent: bool, now: Instant) {
        if std::mem::replace(&mut self.logged, time) >= time {
            return;
        }

        self.anchor = match self.anchor {
            // The entry may have been delayed.
            Some((base, at)) if time > base => {
                Some((time.max(base + (now - at) - (now - at) / SLEW), now))
            }
            None if is_recent => Some((time, now)),
            anchor => anchor,
        };
    }

    /// Returns the time without any correction since the last entry.
    pub(super) fn running(&self, now: Instant) -> Option<Duration> {
        self.anchor.map(|(base, at)| base + (now - at))
    }

    /// Returns the time for a log entry, and goes on from there.
    pub(super) fn advance(&mut self, clocks: &MemberClocks, now: Instant) -> Duration {
        let time = self.read(clocks, now);
        if self.anchor.is_some() || clocks.known.len() >= clocks.majority {
            if self.anchor.is_none() {
                self.record_jump(time, now);
            }
            self.anchor = Some((time, now));
        }
        time
    }

    /// Precedes [`Self::follow`] for a recent entry, since this member may lead next.
    pub(super) fn watch_jump(&mut self, term: Term, time: Duration, now: Instant) {
        if time > self.logged && term != self.followed {
            self.record_jump(time, now);
        }
    }

    fn record_jump(&mut self, time: Duration, now: Instant) {
        let jump = time.saturating_sub(self.running(now).unwrap_or(self.logged));
        // An empty log has no leases.
        if !self.logged.is_zero() && jump > self.skipped_lag(now) {
            self.first_jump = Some((jump, now));
        }
    }

    /// Returns the part of a recent first jump that may be no elapsed time, but the log's lag behind the clocks.
    pub(super) fn skipped_lag(&self, now: Instant) -> Duration {
        match self.first_jump {
            Some((jump, at)) if now - at < MAX_SLEWED => jump.min(MAX_SLEWED),
            _ => Duration::ZERO,
        }
    }

    pub(super) fn read(&self, clocks: &MemberClocks, now: Instant) -> Duration {
        let Some((base, at)) = self.anchor else {
            // Of two clocks that disagree the earlier one counts: only that can be corrected later.
            let earliest = clocks.known.first().map_or(Duration::ZERO, |clock| clock.time);
            return clocks.nearest(earliest).max(self.logged);
        };

        let running = base + (now - at);
        let slew = (now - at) / SLEW;
        match clocks.nearest(running) {
            agreed if agreed.abs_diff(running) > MAX_SLEWED => {
                let steady = clocks.reached(|clock| clock.is_steady);
                steady.filter(|time| *time > running + MAX_SLEWED).unwrap_or(running)
            }
            // The replica keeps the later time until this one has reached it.
            agreed if agreed < running && running - agreed <= MAX_STANDSTILL => agreed,
            agreed => agreed.clamp(running - slew, running + slew),
        }
    }
}
