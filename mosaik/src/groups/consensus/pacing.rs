//! Limits the elections, foundings and joins that the groups of a node begin at once.
//!
//! Each begins with one request, a pre-vote or a handshake, and then takes dozens of messages. Too many at
//! once make each other time out, and delay the heartbeats of all groups. So those requests to a peer have
//! a window, which shrinks while responses queue up.

use std::{pin::pin, time::Duration};

use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use crate::util::sync::Mutex;

/// The number of groups from which a node paces them.
pub(crate) const PACED_GROUPS: usize = 32;
/// The most requests that await one peer's response; further ones wait.
const PERMITS: u32 = 32;
/// A request takes one more permit for each such time by which responses are late, up to half of all. On a
/// long link that time is a quarter of the round trip.
const DELAY_PER_PERMIT: Duration = Duration::from_millis(10);
/// The time after which a request no longer holds others back. It may wait for tickets, or for a disk.
const SLOW: Duration = Duration::from_secs(2);

/// Returns the time in which a status for each group takes a quarter of the slowest link, up to 10 s.
pub(crate) fn spread(groups: usize) -> Duration {
    Duration::from_secs((groups / PACED_GROUPS).min(10) as u64)
}

/// The window for one kind of request to one peer.
#[derive(Debug)]
pub(crate) struct Pacer {
    permits: Semaphore,
    /// Held by the next request, so that its cost is the current one.
    next: tokio::sync::Mutex<()>,
    cost: Mutex<u32>,
    shortest_round_trip: Mutex<Duration>,
}

impl Default for Pacer {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(PERMITS as usize),
            next: Default::default(),
            cost: Mutex::new(PERMITS / 2),
            shortest_round_trip: Mutex::new(Duration::MAX),
        }
    }
}

impl Pacer {
    /// Runs a request once the window allows. A timely response grows that by a step. Cancel safe.
    pub(crate) async fn run<T, E>(
        &self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let next = self.next.lock().await;
        let cost = *self.cost.lock();
        let permits = self.permits.acquire_many(cost).await;
        drop(next);

        let mut request = pin!(request);
        let started = Instant::now();
        let Ok(response) = timeout(SLOW, &mut request).await else {
            self.record_round_trip(SLOW);
            drop(permits);
            return request.await;
        };

        if response.is_ok() {
            self.grow();
            self.record_round_trip(started.elapsed());
        }
        response
    }

    fn grow(&self) {
        let mut cost = self.cost.lock();
        *cost = (*cost - 1).max(1);
    }

    /// Shrinks the window if any response of the peer was late.
    pub(crate) fn record_round_trip(&self, time: Duration) {
        let mut shortest = self.shortest_round_trip.lock();
        let mut cost = self.cost.lock();
        *shortest = time.min(*shortest);
        let steps = (time - *shortest).div_duration_f32(DELAY_PER_PERMIT.max(*shortest / 4)) as u32;
        *cost = steps.clamp(*cost, PERMITS / 2);
    }
}
