//! Lets the commit index travel with the next append while writes follow each other closely.
//!
//! Openraft sends each new commit index at once, in an append without entries. For a caller that
//! writes one command after the other, those are half of all packets.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

/// The longest time that a commit index waits for an append.
const DELAY: Duration = Duration::from_millis(2);
/// A commit index that an append follows within `DELAY` earns one credit, and any other costs this many. An
/// index waits only while that can be paid.
const MISS_COST: u32 = 8;
/// Lets a burst outlast a few misses. Otherwise the packets after one would slow the writes, and cause the next.
const MAX_CREDIT: u32 = 4 * MISS_COST;
/// A longer pause ends a burst.
const BURST_GAP: Duration = Duration::from_millis(50);
/// No commit index waits during this time after the member has forwarded a command or a read.
const AWAITED_FOR: Duration = Duration::from_secs(1);

/// Decides which appends to one member wait for the next.
#[derive(Default)]
pub(super) struct CommitDelay {
    /// The time of the first empty append since the last entries.
    since: Option<Instant>,
    credit: u32,
    timer: Option<Pin<Box<Sleep>>>,
}

impl CommitDelay {
    /// Returns true if an append may be held back until [`Self::poll_due`] is ready. `requested`
    /// returns the time of the member's last request.
    pub(super) fn holds(
        &mut self,
        is_empty: bool,
        now: Instant,
        requested: impl FnOnce() -> Option<Instant>,
    ) -> bool {
        if is_empty {
            self.since.get_or_insert(now);
        } else if let Some(since) = self.since.take() {
            self.credit = if now < since + DELAY {
                MAX_CREDIT.min(self.credit + 1)
            } else if now < since + BURST_GAP {
                self.credit.saturating_sub(MISS_COST)
            } else {
                0
            };
        }

        is_empty && self.credit >= MISS_COST && requested().is_none_or(|at| at + AWAITED_FOR < now)
    }

    /// Is ready when a held append must be sent.
    pub(super) fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(since) = self.since else { return Poll::Pending };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(since + DELAY)));
        timer.as_mut().reset(since + DELAY);
        timer.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_commit_index_waits_only_in_a_burst_and_only_briefly() {
        let (mut delay, now) = (CommitDelay::default(), Instant::now());
        for _ in 0..MISS_COST {
            assert!(!delay.holds(true, now, || None) && !delay.holds(false, now, || None));
        }
        assert!(!delay.holds(true, now, || Some(now)), "the member waits for it");
        assert!(delay.holds(true, now, || None));
        poll_fn(|cx| delay.poll_due(cx)).await;
        assert_eq!(now.elapsed(), DELAY);
        delay.holds(false, Instant::now(), || None);
        assert!(!delay.holds(true, Instant::now(), || None), "the burst is over");
    }

    #[test]
    fn long_burst_outlasts_three_misses_but_no_pause() {
        let (mut delay, mut now) = (CommitDelay::default(), Instant::now());
        let mut write_after = |pause: Duration| {
            let is_held = delay.holds(true, now, || None);
            now += pause;
            delay.holds(false, now, || None);
            is_held
        };
        assert_eq!((0..100).filter(|_| write_after(DELAY / 2)).count(), 92);
        assert_eq!([DELAY; 5].map(&mut write_after), [true, true, true, true, false]);
        assert_eq!((0..100).filter(|_| write_after(DELAY / 2)).count(), 92);
        assert_eq!([BURST_GAP; 2].map(write_after), [true, false]);
    }
}
