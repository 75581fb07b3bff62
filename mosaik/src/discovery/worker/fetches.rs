//! Fetches records that are known only from a heartbeat, since large records are not gossiped.

use std::{collections::HashSet, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    discovery::{
        reach::PeerConnector,
        request::{DiscoveryRequest, send_request, take_fetched},
    },
    id::PeerId,
    util::backoff::Backoff,
};

/// The delay before a fetch, which lets a record already in transit arrive first.
const DELAY: Duration = Duration::from_millis(200);
/// The number of requests to a neighbour that lacks the record too, with a doubling delay. A
/// catalog sync follows if all fail.
const ATTEMPTS: usize = 4;
/// Records that are fetched at once; beyond that, catalogs are compared as a whole.
const MAX_AT_ONCE: usize = 16;

/// The peers whose records are being fetched.
#[derive(Debug, Default)]
pub(super) struct Fetches(HashSet<PeerId>);

impl Fetches {
    /// Registers a fetch of a peer's missing record, and returns what to do for it.
    pub(super) fn on_missing(&mut self, peer: PeerId, now: Instant) -> Option<FetchAction> {
        if self.0.contains(&peer) {
            None
        } else if self.0.len() >= MAX_AT_ONCE {
            Some(FetchAction::SyncAt(now + DELAY))
        } else {
            self.0.insert(peer);
            Some(FetchAction::Fetch)
        }
    }

    pub(super) fn ended(&mut self, peer: &PeerId) {
        self.0.remove(peer);
    }
}

/// The way to get a missing record from the neighbour that announced it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FetchAction {
    Fetch,
    /// Too many fetches are in progress: sync with the neighbour instead.
    SyncAt(Instant),
}

/// Requests the record that the peer's last heartbeat names. Returns true once it has arrived.
pub(super) async fn fetch(reach: &PeerConnector, peer: PeerId, from: PeerId) -> bool {
    let shared = reach.shared();
    for pause in Backoff::new(DELAY, Duration::MAX).take(ATTEMPTS) {
        sleep(pause).await;
        if !shared.read(|state| state.is_missing(&peer)) {
            return true;
        }

        let Some(link) = reach.transport.link(&from) else { return false };
        match send_request(shared, &link, &DiscoveryRequest::Fetch(peer)).await {
            Ok((response, _)) => {
                take_fetched(shared, response);
            }
            Err(error) => {
                tracing::debug!(peer = %peer.fmt_short(), from = %from.fmt_short(), %error, "an entry was not fetched");
                return false;
            }
        }

        if !shared.read(|state| state.is_missing(&peer)) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn each_record_is_fetched_once_and_a_sync_replaces_fetches_beyond_the_limit() {
        let peer = |seed| SecretKey::from_bytes(&[seed; 32]).public();
        let (mut fetches, now) = (Fetches::default(), Instant::now());
        for seed in 0..MAX_AT_ONCE as u8 {
            assert_eq!(fetches.on_missing(peer(seed), now), Some(FetchAction::Fetch));
        }
        assert_eq!(fetches.on_missing(peer(0), now), None);
        assert_eq!(fetches.on_missing(peer(100), now), Some(FetchAction::SyncAt(now + DELAY)));
        fetches.ended(&peer(0));
        assert_eq!(fetches.on_missing(peer(100), now), Some(FetchAction::Fetch));
    }
}
