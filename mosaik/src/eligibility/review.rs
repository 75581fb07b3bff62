//! Schedules the repeated checks of peers that have access.
//!
//! Access is checked at its expiration, and periodically: a key that is added or revoked changes a
//! verdict while the peer's record stays the same.

use std::{future::pending, time::Duration};

use jiff::Timestamp;
use tokio::time::{Instant, sleep_until};

use crate::{
    discovery::{
        Discovery, PeerInfo,
        credential::{Denial, Expiration, REVIEW_INTERVAL},
    },
    id::PeerId,
};

/// The longest time between two checks of the peer of a running call, tap or watch.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Times the checks of a set of peers. Other events of its owner do not postpone a periodic review.
#[derive(Debug)]
pub(crate) struct ReviewTimer {
    interval: Duration,
    /// The time of the next periodic review, if one is scheduled.
    review_at: Option<Instant>,
}

impl Default for ReviewTimer {
    fn default() -> Self {
        Self { interval: REVIEW_INTERVAL, review_at: None }
    }
}

impl ReviewTimer {
    /// Waits for the `earliest` expiration of the peers, or for the next review if `is_periodic`.
    /// Peers whose access ends by the returned date are due; at a review that is
    /// [`Expiration::Never`], so all are. Cancel safe.
    pub(crate) async fn tick(
        &mut self,
        earliest: Option<Expiration>,
        is_periodic: bool,
        date: impl Fn() -> Timestamp,
    ) -> Expiration {
        let now = Instant::now();
        self.review_at = is_periodic.then(|| self.review_at.unwrap_or(now + self.interval));

        let left = earliest.and_then(|until| until.remaining_at(date()));
        // A timer may fire slightly before the wall clock reaches the date.
        let expiry = left.map(|left| now + left.clamp(Duration::from_millis(1), self.interval));
        let Some(due) = expiry.into_iter().chain(self.review_at).min() else {
            return pending().await;
        };

        sleep_until(due).await;
        match self.review_at.take_if(|at| *at <= due) {
            Some(_) => Expiration::Never,
            None => date().into(),
        }
    }
}

/// Watches one peer whose access lasts until `held`, and returns the first denial. `renew` gets the
/// peer, if it is in the catalog, and its current expiration.
pub(crate) async fn end_of_access(
    peer: &PeerId,
    mut held: Expiration,
    discovery: &Discovery,
    renew: impl Fn(Option<PeerInfo>, Expiration) -> Result<Expiration, Denial>,
) -> Denial {
    let mut timer = ReviewTimer { interval: WATCH_INTERVAL, review_at: None };
    loop {
        timer.tick(Some(held), true, || discovery.date()).await;
        match renew(discovery.peer_info(peer), held) {
            Ok(until) => held = until,
            Err(denial) => return denial,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn expirations_and_cancelled_waits_do_not_postpone_the_review() {
        let start = Instant::now();
        let date = || Timestamp::UNIX_EPOCH + start.elapsed();
        let mut timer = ReviewTimer::default();
        let expiration = Expiration::At(date() + REVIEW_INTERVAL / 4);
        assert_eq!(timer.tick(Some(expiration), true, date).await, expiration);
        assert!(timeout(REVIEW_INTERVAL / 4, timer.tick(None, true, date)).await.is_err());
        assert_eq!(timer.tick(Some(Expiration::Never), true, date).await, Expiration::Never);
        assert_eq!(start.elapsed(), REVIEW_INTERVAL);
        assert!(timeout(REVIEW_INTERVAL * 2, timer.tick(None, false, date)).await.is_err());
    }
}
