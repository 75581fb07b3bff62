//! Rate limits for incoming syncs: one at a time and about one a second for each peer, and a few at
//! once in total. The others wait.

use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::syncs::PAUSE;
use crate::{id::PeerId, util::sync::Mutex};

/// The most incoming syncs served at once, one for each peer. The others wait.
const MAX_AT_ONCE: usize = 8;
/// The largest burst of syncs from one peer. Further ones wait and are served one a second.
const BURST: u32 = 4;
/// The longest time that an incoming sync waits. After it, the sync is refused and counted.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The idle time after merging a page, as a multiple of the merge time. The next page waits.
const REST: u32 = 3;

/// Limits the rate and concurrency of incoming syncs.
#[derive(Debug)]
pub(in crate::discovery) struct CatalogSyncLimiter {
    /// Held while a page is merged.
    merging: Semaphore,
    slots: Arc<Semaphore>,
    peers: Mutex<HashMap<PeerId, CatalogSyncQuota>>,
}

/// The permits that a sync holds while it is served.
#[derive(Debug)]
pub(super) struct CatalogSyncPermit {
    _of_peer: OwnedSemaphorePermit,
    _slot: OwnedSemaphorePermit,
}

/// The rate limit state of one peer.
#[derive(Debug)]
struct CatalogSyncQuota {
    one: Arc<Semaphore>,
    /// The time at which the peer's full burst is available again.
    paid_at: Instant,
}

impl CatalogSyncLimiter {
    pub(in crate::discovery) fn new() -> Self {
        let slots = Arc::new(Semaphore::new(MAX_AT_ONCE));
        Self { merging: Semaphore::new(1), slots, peers: Mutex::default() }
    }

    /// Merges a page after all earlier ones, then idles. Verification thus takes at most a quarter
    /// of one core, however many peers send.
    pub(in crate::discovery) async fn merge<T>(&self, merge: impl FnOnce() -> T) -> T {
        // The semaphore is never closed.
        let _one = self.merging.acquire().await.ok();
        let begun = Instant::now();
        let merged = merge();
        sleep(begun.elapsed() * REST).await;
        merged
    }

    /// Waits for a permit to serve a peer. Returns `None` after [`MAX_WAIT`]. Cancel safe.
    pub(super) async fn acquire(&self, peer: PeerId) -> Option<CatalogSyncPermit> {
        let acquire = async {
            // The semaphores are never closed.
            let of_peer = share(&mut self.peers.lock(), peer).one.clone();
            let of_peer = of_peer.acquire_owned().await.ok()?;
            let start = pay(&mut self.peers.lock(), peer, Instant::now());
            sleep_until(start).await;
            let slot = self.slots.clone().acquire_owned().await.ok()?;
            Some(CatalogSyncPermit { _of_peer: of_peer, _slot: slot })
        };
        timeout(MAX_WAIT, acquire).await.ok().flatten()
    }
}

fn share(peers: &mut HashMap<PeerId, CatalogSyncQuota>, peer: PeerId) -> &CatalogSyncQuota {
    let now = Instant::now();
    // Forget peers with no sync in progress and a full quota.
    peers.retain(|_, share| share.paid_at > now || Arc::strong_count(&share.one) > 1);
    peers
        .entry(peer)
        .or_insert_with(|| CatalogSyncQuota { one: Arc::new(Semaphore::new(1)), paid_at: now })
}

/// Charges one sync to a peer's quota. Returns the time at which it may begin.
fn pay(peers: &mut HashMap<PeerId, CatalogSyncQuota>, peer: PeerId, now: Instant) -> Instant {
    let Some(share) = peers.get_mut(&peer) else { return now };
    share.paid_at = share.paid_at.max(now) + PAUSE;
    share.paid_at.checked_sub(PAUSE * BURST).map_or(now, |at| at.max(now))
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::join_all};
    use iroh::SecretKey;

    use super::*;

    fn peer(seed: u8) -> PeerId {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[tokio::test(start_paused = true)]
    async fn pages_merge_serially_within_a_quarter_of_the_time() {
        let (limiter, begun) = (CatalogSyncLimiter::new(), Instant::now());
        let spend = || {
            let _ = tokio::time::advance(Duration::from_millis(10)).now_or_never();
        };
        join_all([limiter.merge(spend), limiter.merge(spend)]).await;
        assert_eq!(begun.elapsed().as_millis(), 2 * 40);
    }

    #[tokio::test(start_paused = true)]
    async fn peer_gets_a_burst_then_one_sync_a_second() {
        let (limiter, begun) = (CatalogSyncLimiter::new(), Instant::now());
        let mut ends = Vec::new();
        for _ in 0..BURST + 3 {
            drop(limiter.acquire(peer(1)).await);
            ends.push(begun.elapsed().as_secs());
        }
        assert_eq!(ends, [0, 0, 0, 0, 1, 2, 3]);
        drop(limiter.acquire(peer(2)).await);
        assert_eq!(begun.elapsed().as_secs(), 3, "another peer has a share of its own");
        tokio::time::sleep(PAUSE * (BURST + 1)).await;
        drop(limiter.acquire(peer(3)).await);
        assert_eq!(limiter.peers.lock().len(), 1, "what is paid for is forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn peer_holds_one_permit_at_a_time() {
        let limiter = CatalogSyncLimiter::new();
        let first = limiter.acquire(peer(1)).await.unwrap();
        let ten = Duration::from_secs(10);
        let ends = async {
            tokio::time::sleep(ten).await;
            drop(first);
        };
        let begun = Instant::now();
        let (second, ()) = tokio::join!(limiter.acquire(peer(1)), ends);
        assert!(second.is_some());
        assert_eq!(begun.elapsed(), ten);
        assert!(limiter.acquire(peer(1)).await.is_none(), "nobody waits for ever");
        assert_eq!(begun.elapsed(), ten + MAX_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_syncs_are_limited_across_peers() {
        let limiter = CatalogSyncLimiter::new();
        let mut held =
            join_all((0..MAX_AT_ONCE as u8).map(|seed| limiter.acquire(peer(seed)))).await;
        assert!(held.iter().all(Option::is_some));
        let late = peer(100);
        assert!(timeout(MAX_WAIT / 2, limiter.acquire(late)).await.is_err());
        held.pop();
        assert!(timeout(MAX_WAIT / 2, limiter.acquire(late)).await.unwrap().is_some());
    }
}
