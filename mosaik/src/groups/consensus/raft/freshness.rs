//! The time up to which a member's state is known to be current.

use std::collections::VecDeque;

use tokio::time::Instant;

/// The most commits that are remembered. Further ones are merged, which only makes a state seem older.
const MAX_AWAITED: usize = 256;

/// Compares a member's applied entries with the commits that its leader's heartbeats report.
///
/// Each heartbeat reports the leader's commits so far. So a state that has those is current as of that
/// heartbeat, and one that lacks a commit as of the heartbeat before the one which has reported it.
#[derive(Debug)]
pub(super) struct Freshness {
    heartbeat_at: Instant,
    /// In rising order.
    awaited: VecDeque<AwaitedCommit>,
}

/// A commit that this member has not applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct AwaitedCommit {
    index: u64,
    /// The time of the last heartbeat that did not report it.
    pub(super) current_at: Instant,
    pub(super) reported_at: Instant,
}

impl Freshness {
    pub(super) const fn new(now: Instant) -> Self {
        Self { heartbeat_at: now, awaited: VecDeque::new() }
    }

    pub(super) fn on_heartbeat(&mut self, at: Instant) {
        self.heartbeat_at = self.heartbeat_at.max(at);
    }

    /// Call it before [`Self::on_heartbeat`] for the heartbeat that has reported the commit.
    pub(super) fn on_commit(&mut self, index: u64, applied: Option<u64>, now: Instant) {
        self.forget_applied(applied);

        let is_full = self.awaited.len() == MAX_AWAITED;
        let commit = AwaitedCommit { index, current_at: self.heartbeat_at, reported_at: now };
        match self.awaited.back_mut() {
            Some(last) if is_full || last.index >= index => last.index = index.max(last.index),
            _ if Some(index) > applied => self.awaited.push_back(commit),
            _ => {}
        }
    }

    pub(super) fn first_awaited(&mut self, applied: Option<u64>) -> Option<AwaitedCommit> {
        self.forget_applied(applied);
        self.awaited.front().copied()
    }

    pub(super) fn current_at(&mut self, applied: Option<u64>) -> Instant {
        self.first_awaited(applied).map_or(self.heartbeat_at, |commit| commit.current_at)
    }

    fn forget_applied(&mut self, applied: Option<u64>) {
        let count = self.awaited.partition_point(|commit| Some(commit.index) <= applied);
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
            freshness.on_commit(10 * second, None, at(second));
            freshness.on_heartbeat(at(second));
        }

        assert_eq!(freshness.awaited.len(), MAX_AWAITED);
        assert_eq!(freshness.current_at(Some(9)), at(0));
        assert_eq!(freshness.current_at(Some(25)), at(2));
        assert_eq!(freshness.first_awaited(Some(25)).unwrap().reported_at, at(3));
        assert_eq!(freshness.current_at(Some(9_999)), at(MAX_AWAITED as u64 - 1));
        assert_eq!(freshness.current_at(Some(10_000)), at(1000));
    }
}
