//! Detects members that cannot catch up, because they receive less than is written.

use std::{collections::BTreeMap, fmt, time::Duration};

use tokio::time::Instant;

use crate::groups::{consensus::raft::MemberProgress, types::ids::MemberId};

/// The shortest time over which the rates are compared.
const WINDOW: Duration = Duration::from_secs(20);
/// A member is slow once it has lost the writes of this time. A steady lag varies by less.
const TOLERANCE: Duration = Duration::from_secs(3);
/// The time for which a member must stay slow, since a burst of writes takes a moment to reach it.
const BURST: Duration = Duration::from_secs(10);
/// A member that has not responded for this long is absent, and not slow.
const SILENCE: Duration = Duration::from_secs(5);

/// A member that falls behind, with the rates in bytes a second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SlowMember {
    pub(crate) member: MemberId,
    received: f64,
    written: f64,
}

impl fmt::Display for SlowMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, bytes) = if self.written < 1e5 { ("kB/s", 1e3) } else { ("MB/s", 1e6) };
        write!(
            f,
            "cannot catch up: it receives {:.2} {unit}, and {:.2} {unit} are written; give it a \
             faster link or disk, or write less",
            self.received / bytes,
            self.written / bytes
        )
    }
}

/// The counters at the start of one member's comparison.
#[derive(Clone, Copy, Debug)]
struct RateWindow {
    start: Instant,
    received: u64,
    written: u64,
    slow_since: Option<Instant>,
    is_reported: bool,
}

/// Compares the rate of each lagging member with that of the leader's log, during one leadership.
#[derive(Debug, Default)]
pub(crate) struct SlowMemberWatch(BTreeMap<MemberId, RateWindow>);

impl SlowMemberWatch {
    /// Returns the members that have turned out slow. Each is returned once, until it gains
    /// again. `written` counts the bytes appended to the log.
    pub(crate) fn observe(
        &mut self,
        members: &[MemberProgress],
        written: u64,
        now: Instant,
    ) -> Vec<SlowMember> {
        let before = std::mem::take(&mut self.0);

        let lags = |progress: &&MemberProgress| {
            progress.behind > 0 && progress.acknowledged.is_some_and(|age| age < SILENCE)
        };

        let mut slow = Vec::new();
        for &MemberProgress { member, received, .. } in members.iter().filter(lags) {
            let fresh =
                RateWindow { start: now, received, written, slow_since: None, is_reported: false };
            let mut window = before.get(&member).copied().unwrap_or(fresh);

            let span = now.duration_since(window.start);
            if span >= WINDOW {
                let rate = |bytes: u64| bytes as f64 / span.as_secs_f64();
                let received = rate(received.saturating_sub(window.received));
                let written = rate(written.saturating_sub(window.written));

                if received >= written {
                    window = fresh;
                } else if span.mul_f64(1.0 - received / written) <= TOLERANCE {
                    window.slow_since = None;
                } else if now >= *window.slow_since.get_or_insert(now) + BURST {
                    if !window.is_reported {
                        slow.push(SlowMember { member, received, written });
                    }
                    window = RateWindow { is_reported: true, ..fresh };
                }
            }

            self.0.insert(member, window);
        }

        slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which a member is reported. It has received `received(second)` bytes,
    /// while 1,000 a second are written.
    fn reported(received: impl Fn(u64) -> u64, behind: u64, silence: u64) -> Vec<u64> {
        let mut watch = SlowMemberWatch::default();
        let start = Instant::now();
        let is_reported = |second: &u64| {
            let progress = MemberProgress {
                member: MemberId::from(1),
                matched: None,
                behind,
                received: received(*second),
                acknowledged: Some(Duration::from_secs(silence)),
            };
            let now = start + Duration::from_secs(*second);
            !watch.observe(&[progress], 1000 * second, now).is_empty()
        };
        (0..600).filter(is_reported).collect()
    }

    #[test]
    fn a_member_is_reported_once_and_only_if_it_falls_behind() {
        assert_eq!(reported(|at| at * 500, 1, 0), [30]);
        assert_eq!(reported(|at| at * 993, 1, 0), [439]);
        let has_a_pause = |at| if (32..41).contains(&at) { 32_000 } else { at * 1000 };
        assert!(reported(has_a_pause, 1, 0).is_empty());
        for (rate, behind, silence) in [(1000, 1, 0), (2000, 1, 0), (500, 0, 0), (0, 1, 60)] {
            assert!(
                reported(|at| at * rate, behind, silence).is_empty(),
                "{rate} {behind} {silence}"
            );
        }
    }
}
