//! The time up to which a follower's state is known to be current.

use std::collections::VecDeque;

use tokio::time::Instant;

/// The most commits that are remembered. Further ones are merged, which only makes a state seem older.
const MAX_AWAITED: usize = 256;

/// Compares a follower's applied entries with the commits that its leader's heartbeats report.
///
/// Each heartbeat reports the leader's commits so far. So a state that has those is current as of that
/// heartbeat, and one that lacks a commit as of the heartbeat before the one which has reported it.
#[derive(Debug)]
pub(super) struct Freshness {
    heartbeat_at: Instant,
    /// Commit indexes in rising order, each with the time of the last heartbeat that did not have it.
    awaited: VecDeque<(u64, Instant)>,
}

impl Freshness {
    pub(super) const fn new(now: Instant) -> Self {
        Self { heartbeat_at: now, awaited: VecDeque::new() }
    }

    pub(super) fn on_heartbeat(&mut self, at: Instant) {
        self.heartbeat_at = self.heartbeat_at.max(at);
    }

    /// Call it before [`Self::on_heartbeat`] for the heartbeat that has reported the commit.
    pub(super) fn on_commit(&mut self, index: u64, applied: Option<u64>) {
        self.forget_applied(applied);

        let is_full = self.awaited.len() == MAX_AWAITED;
        match self.awaited.back_mut() {
            Some((last, _)) if is_full || *last >= index => *last = index.max(*last),
            _ if Some(index) > applied => self.awaited.push_back((index, self.heartbeat_at)),
            _ => {}
        }
    }

    pub(super) fn current_at(&mut self, applied: Option<u64>) -> Instant {
        self.forget_applied(applied);
        self.awaited.front().map_or(self.heartbeat_at, |(_, at)| *at)
    }

    fn forget_applied(&mut self, applied: Option<u64>) {
        let count = self.awaited.partition_point(|(index, _)| Some(*index) <= applied);
        self.awaited.drain(..count);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn state_is_as_old_as_the_last_heartbeat_whose_commits_it_has() {
        let start = Instant::now();
        let at = |second: u64| start + Duration::from_secs(second);
        let mut freshness = Freshness::new(start);
        for second in 1..=1000 {
            freshness.on_commit(10 * second, None);
            freshness.on_heartbeat(at(second));
        }

        assert_eq!(freshness.awaited.len(), MAX_AWAITED);
        assert_eq!(freshness.current_at(Some(9)), at(0));
        assert_eq!(freshness.current_at(Some(25)), at(2));
        assert_eq!(freshness.current_at(Some(9_999)), at(MAX_AWAITED as u64 - 1));
        assert_eq!(freshness.current_at(Some(10_000)), at(1000));
    }
}
