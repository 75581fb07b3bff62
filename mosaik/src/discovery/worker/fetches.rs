//! Fetches records that are known only from a heartbeat, since large records are not gossiped.

use std::{collections::HashSet, time::Duration};

use tokio::time::{Instant, sleep};

use super::{Command, Worker};
use crate::{
    discovery::{
        ask::{DiscoveryRequest, ask},
        reach::PeerConnector,
    },
    id::PeerId,
};

/// The delay before a fetch, which lets a record already in transit arrive first.
const DELAY: Duration = Duration::from_millis(200);
/// The number of requests to a neighbour that lacks the record too, with a doubling delay. A
/// catalog sync follows if all fail.
const ATTEMPTS: u32 = 4;
/// Records that are fetched at once; beyond that, catalogs are compared as a whole.
const MAX_AT_ONCE: usize = 16;

/// The peers whose records are being fetched.
#[derive(Debug, Default)]
pub(super) struct Fetches(HashSet<PeerId>);

impl Worker {
    /// Starts to fetch the missing record of `peer` from the neighbour `from`.
    pub(super) fn fetch(&mut self, peer: PeerId, from: PeerId) {
        if self.fetches.0.contains(&peer) {
            return;
        }
        if self.fetches.0.len() >= MAX_AT_ONCE {
            return self.syncs.want(from, Instant::now() + DELAY);
        }
        self.fetches.0.insert(peer);
        let reach = self.reach.clone();
        self.tasks.for_peer(&peer).spawn("discovery.fetch", async move {
            let fetched = fetch(&reach, peer, from).await;
            // When the worker is gone, the node is shutting down.
            let _ = reach.commands.send(Command::Fetched { peer, from, fetched }).await;
        });
    }

    pub(super) fn fetched(&mut self, peer: PeerId, from: PeerId, fetched: bool) {
        self.fetches.0.remove(&peer);
        if !fetched {
            self.syncs.want(from, Instant::now());
        }
    }
}

/// Requests the record that the peer's last heartbeat names. Returns true once it has arrived.
async fn fetch(reach: &PeerConnector, peer: PeerId, from: PeerId) -> bool {
    let shared = reach.shared();
    let mut pause = DELAY;
    for _ in 0..ATTEMPTS {
        sleep(pause).await;
        pause *= 2;
        if !shared.read(|state| state.is_missing(&peer)) {
            return true;
        }
        let Some(link) = reach.transport.link(&from) else { return false };
        match ask(shared, &link, &DiscoveryRequest::Fetch(peer)).await {
            Ok((answer, _)) => {
                shared.take_fetched(answer);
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
