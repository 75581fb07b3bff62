//! Lets the commit index travel with the next append while writes follow each other closely.
//!
//! Openraft sends each new commit index at once, in an append without entries. For a caller that
//! writes one command after the other, those are half of all packets.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

/// The longest time that a commit index waits for an append.
const DELAY: Duration = Duration::from_millis(1);
/// A commit index waits only after this many in a row were followed by an append within `DELAY`.
const STREAK: u32 = 8;
/// No commit index waits during this time after the member has forwarded a command or a read.
const AWAITED_FOR: Duration = Duration::from_secs(1);

/// Decides which appends to one member wait for the next.
#[derive(Default)]
pub(super) struct CommitDelay {
    /// The time of the first empty append since the last entries.
    since: Option<Instant>,
    streak: u32,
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
            self.streak = if now < since + DELAY { STREAK.min(self.streak + 1) } else { 0 };
        }
        is_empty && self.streak == STREAK && requested().is_none_or(|at| at + AWAITED_FOR < now)
    }

    /// Is ready when a held append must be sent.
    pub(super) fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(since) = self.since else { return Poll::Pending };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(since + DELAY)));
        timer.as_mut().reset(since + DELAY);
        ready!(timer.as_mut().poll(cx));
        self.streak = 0;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_commit_index_waits_only_in_a_burst_and_only_briefly() {
        let (mut delay, now) = (CommitDelay::default(), Instant::now());
        for _ in 0..STREAK {
            assert!(!delay.holds(true, now, || None) && !delay.holds(false, now, || None));
        }
        assert!(!delay.holds(true, now, || Some(now)), "the member waits for it");
        assert!(delay.holds(true, now, || None));
        poll_fn(|cx| delay.poll_due(cx)).await;
        assert_eq!(now.elapsed(), DELAY);
        assert!(!delay.holds(true, Instant::now(), || None), "the burst is over");
    }
}
