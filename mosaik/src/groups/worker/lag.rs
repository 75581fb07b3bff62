//! Detects that a member is far behind its leader, and waits until it has caught up.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::RETRY_PAUSE;
use crate::groups::consensus::raft::{RaftNode, Role};

/// The most commands by which a member that is online may be behind for longer than a lease.
const MAX_LAG: u64 = 1000;

/// Compares a member's applied commands with those that its leader reports.
#[derive(Debug, Default)]
pub(super) struct LagWatch {
    /// A command count of the leader that the member is far from, and when it must be near it.
    target: Option<(u64, Instant)>,
}

impl LagWatch {
    /// Returns true if the member is too far behind. One that is online has `patience` to get near
    /// each count, since thousands of commands are in flight in a busy group.
    pub(super) fn is_lagging(
        &mut self,
        applied: u64,
        led: u64,
        patience: Duration,
        now: Instant,
    ) -> bool {
        let is_far = |count: u64| count.saturating_sub(applied) > MAX_LAG;
        let target = self.target.filter(|(count, _)| *count <= led && is_far(*count));
        self.target = target.or(is_far(led).then_some((led, now + patience)));
        self.target.take_if(|(_, due)| *due <= now).is_some()
    }

    /// Returns the time of the next check, if one is needed.
    pub(super) fn due(&self) -> Option<Instant> {
        self.target.map(|(_, due)| due)
    }
}

/// Waits until the member has applied all that the group acknowledged before the call, and either little
/// was added meanwhile, or it is within a lease and gets no closer. Returns `None` if the Raft node stops.
pub(super) async fn catch_up(node: &RaftNode) -> Option<()> {
    let mut last_missed = u64::MAX;
    loop {
        node.view()
            .wait_for(|view| view.leader.is_some() && view.is_healthy || view.role == Role::Leader)
            .await
            .ok()?;

        let before = node.applied().cursor.index().0;
        let started = Instant::now();
        let Some(index) = node.read_index().await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };

        let missed = node.wait_applied(index).await.ok()?.index().0.saturating_sub(before);
        let is_gaining = missed < std::mem::replace(&mut last_missed, missed);
        if missed <= MAX_LAG || !is_gaining && started.elapsed() <= node.timing().election_max {
            return Some(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_only_if_it_outlasts_the_patience() {
        let mut watch = LagWatch::default();
        let start = Instant::now();
        let lease = Duration::from_secs(1);
        // A busy group: always 5,000 behind, but never behind what the leader had a lease ago.
        for second in 0..5 {
            let applied = 100_000 * u64::from(second);
            assert!(!watch.is_lagging(applied, applied + 5000, lease, start + lease * second));
        }
        assert!(watch.is_lagging(401_000, 500_000, lease, start + lease * 5));
        assert!(!watch.is_lagging(499_000, 500_000, Duration::ZERO, start + lease * 6));
        assert!(watch.is_lagging(498_999, 500_000, Duration::ZERO, start + lease * 6));
    }
}
