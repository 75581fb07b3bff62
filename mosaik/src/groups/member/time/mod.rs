//! The group's time, which the leader gives to each log entry.
//!
//! It runs by the leader's monotonic clock, from where the previous leader left it, and only a majority
//! of the members' wall clocks corrects it. So leases, keys and retention measure elapsed time, whatever
//! one clock shows. Replicas see nothing but the logged times.
//!
//! Those never go back. An operator's reset changes only the dates that users see for them, and the
//! clocks then count as that much later.

pub(crate) mod estimate;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::estimate::{MAX_SLEWED, MAX_STANDSTILL, MemberClock, MemberClocks, TimeEstimate};
use crate::{
    groups::{MemberState, Term, consensus::raft::Role, replica::state::LogTime},
    id::PeerId,
    system::clock,
    util::sync::Mutex,
};

pub(crate) use self::estimate::SLEW;

/// The shortest time between two log lines about a group's clocks.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// The clocks of a group that are wrong, as its leader sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TimeReport {
    /// The seconds by which a member's clock is ahead of the majority's, or behind if negative, where
    /// that is more than 5.
    pub skewed: BTreeMap<PeerId, i64>,
    /// The seconds by which the group's time is ahead of the majority's clocks, if it will stay so.
    pub ahead: Option<u64>,
}

impl TimeReport {
    fn new(clocks: &MemberClocks, time: Duration) -> Option<Self> {
        let agreed = clocks.nearest(time);
        let skew = |clock: &MemberClock| {
            let seconds = (clock.time.as_secs_f64() - agreed.as_secs_f64()).round() as i64;
            (clock.time.abs_diff(agreed) > MAX_STANDSTILL).then_some((clock.peer, seconds))
        };

        let ahead = (time > agreed + MAX_SLEWED).then(|| (time - agreed).as_secs());
        let report = Self { skewed: clocks.known.iter().filter_map(skew).collect(), ahead };
        (report != Self::default()).then_some(report)
    }

    /// Returns the largest of the differences, in seconds.
    pub(crate) fn largest(&self) -> u64 {
        self.skewed
            .values()
            .map(|seconds| seconds.unsigned_abs())
            .chain(self.ahead)
            .max()
            .unwrap_or(0)
    }

    fn log(&self, core: &MemberState) {
        let group = core.config().id.fmt_short();
        let name = &core.config().title.name;
        for (peer, seconds) in &self.skewed {
            tracing::warn!(%group, peer = %peer.fmt_short(), seconds, "{name} ignores a member's clock, which differs from its time; correct the wrong one");
        }
        if let Some(seconds) = self.ahead {
            tracing::warn!(%group, seconds, "{name} has a time that is ahead of its members' clocks; if those are right, run `mosaik groups reset-time`");
        }
    }
}

/// One member's knowledge of the group's time.
#[derive(Debug, Default)]
pub(crate) struct GroupClock {
    estimate: Mutex<TimeEstimate>,
    /// See [`LogTime`].
    ahead_us: AtomicU64,
    is_reformed: AtomicBool,
    warned_at: Mutex<Option<Instant>>,
}

impl GroupClock {
    /// Begins a new replica. Only that of a reformed group continues the previous one's time.
    pub(crate) fn begin(&self, is_reformed: bool) {
        self.is_reformed.store(is_reformed, Relaxed);
        if is_reformed {
            self.estimate.lock().on_reformed(Instant::now());
        } else {
            *self.estimate.lock() = TimeEstimate::default();
            self.ahead_us.store(0, Relaxed);
        }
    }

    /// `followed` is the term of the last command, unless this member leads in that term.
    pub(crate) fn on_applied(
        &self,
        LogTime { time_us, ahead_us }: LogTime,
        followed: Option<Term>,
        is_recent: bool,
    ) {
        let mut estimate = self.estimate.lock();
        let time = Duration::from_micros(time_us);
        let now = Instant::now();

        if let Some(term) = followed.filter(|term| Some(*term) != estimate.led) {
            if is_recent {
                estimate.watch_jump(term, time, now);
            }
            estimate.follow(term, time, now);
        }

        estimate.on_applied(time, is_recent, now);
        self.ahead_us.store(ahead_us, Relaxed);
    }

    pub(crate) fn ahead_us(&self) -> u64 {
        self.ahead_us.load(Relaxed)
    }

    /// See [`TimeEstimate::skipped_lag`].
    pub(crate) fn skipped_lag_us(&self) -> u64 {
        micros(self.estimate.lock().skipped_lag(Instant::now()))
    }

    pub(crate) fn now_us(&self, core: &MemberState) -> u64 {
        let (time, clocks) = self.read(core);

        if let Some(report) = clocks.and_then(|clocks| TimeReport::new(&clocks, time)) {
            let mut warned_at = self.warned_at.lock();
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                *warned_at = Some(Instant::now());
                report.log(core);
            }
        }

        micros(time)
    }

    /// Returns `None` if all is well, or this member does not lead.
    pub(crate) fn report(&self, core: &MemberState) -> Option<TimeReport> {
        let (time, clocks) = self.read(core);
        TimeReport::new(&clocks?, time)
    }

    /// Returns the time and, on the leader, the members' clocks.
    pub(crate) fn read(&self, core: &MemberState) -> (Duration, Option<MemberClocks>) {
        let bonds = core.bonds().borrow().clone();
        let writers = || bonds.iter().map(|bonded| &bonded.bond).filter(|bond| !bond.is_observer());

        let (led, unbonded) = match core.node() {
            Some(node) => {
                let view = node.current_view();
                let others = view.members.voters.iter().filter(|voter| !voter.is_of(&core.local()));
                let unbonded =
                    others.filter(|voter| !writers().any(|bond| voter.is_of(&bond.peer()))).count();
                ((view.role == Role::Leader).then_some(view.term), unbonded)
            }
            None => (None, 0),
        };
        // A member that has gone on alone may have had the one wrong clock.
        let is_alone = self.is_reformed.load(Relaxed) && writers().next().is_none();
        let unknown = unbonded + usize::from(is_alone);

        let mut estimate = self.estimate.lock();
        // In this order, a pause between the two cannot set the time back.
        let now = Instant::now();
        let own = Duration::from_micros(clock::micros(core.discovery().date()));

        let readings =
            writers().map(|bond| (bond.peer(), bond.clock())).chain([(core.local(), None)]);
        let known = readings.map(|(peer, reading)| MemberClock {
            peer,
            time: reading.map_or(own, |reading| reading.nearest(own, now))
                + Duration::from_micros(self.ahead_us()),
            is_steady: reading.is_none_or(|reading| reading.is_steady(now)),
        });
        let clocks = MemberClocks::new(known.collect(), unknown);

        // Only a leader's readings are renewed, by its heartbeats.
        if led.is_none() {
            return (estimate.read(&clocks, now), None);
        }
        estimate.led = led;

        let running = estimate.running(now);
        let time = estimate.advance(&clocks, now);
        let jump = running.map_or(Duration::ZERO, |running| time.saturating_sub(running));
        if jump > MAX_SLEWED {
            let config = core.config();
            tracing::warn!(group = %config.id.fmt_short(), seconds = jump.as_secs(), "{} follows a jump of most of its clocks, and all that was due by then expires; \
                if the clocks are wrong, correct them and run `mosaik groups reset-time`", config.title.name);
        }

        (time, Some(clocks))
    }
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Returns a span of the group's time that lasts at least for `span`, also while that time gains.
pub(crate) fn at_least(span: Duration) -> Duration {
    span.saturating_add(span / SLEW)
}
