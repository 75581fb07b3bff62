//! The peer source that dials the peers of the node's previous run, and stores those of this one.
//!
//! Peers that local discovery finds are left out. It also shows that they have stopped, so a network on
//! one machine has nothing to wait for.

mod file;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::future::{BoxFuture, join, join_all};
use iroh::EndpointAddr;
use tokio::time::sleep;

pub(in crate::discovery) use self::file::PeersFile;
use self::file::{MAX_GROUPS, MAX_PEERS};
use super::{PeerConnector, PeerSource};
use crate::{
    discovery::{
        beyond_loopback,
        search::{PeerSearch, SEARCH_LIMIT},
    },
    id::GroupId,
    system::disk,
};

/// The most IP addresses that are tried for one peer.
const MAX_ADDRESSES: usize = 8;
/// The pause between two attempts to reach a peer, and between two updates of the file.
const PAUSE: Duration = Duration::from_millis(500);

/// Keeps the file `peers` of a data directory, and dials the peers in it.
pub(in crate::discovery) struct RememberedSource {
    path: PathBuf,
    previous_run: PeersFile,
    is_confined: bool,
}

impl RememberedSource {
    pub(in crate::discovery) fn open(
        data_dir: &Path,
        search: &PeerSearch,
        is_confined: bool,
    ) -> Self {
        let path = PeersFile::path_in(data_dir);
        let previous_run = PeersFile::read(&path);
        search.set_remembered_groups(previous_run.groups.clone());
        Self { path, previous_run, is_confined }
    }

    /// Writes the file whenever the peers or the shared groups have changed.
    async fn keep_current(&self, reach: &PeerConnector) {
        let mut stored = self.previous_run.clone();
        let mut groups = BTreeSet::new();
        let mut has_warned = false;
        loop {
            let mut links = reach.transport.events();
            add_shared_groups(&mut groups, reach).await;
            let mut peers = choose_peers(&stored.peers, reach).await;
            if self.is_confined {
                // An open node of this machine lists other addresses, which would stop the next start.
                peers.retain(|peer| beyond_loopback::address_of(peer).is_none());
            }
            let mut file = PeersFile { peers, groups: groups.clone() };
            if !reach.search.is_over() {
                file.groups.extend(&self.previous_run.groups);
            }

            if file != stored {
                let path = self.path.clone();
                let text = file.to_string();
                let write = move || disk::write_line(&path, text.trim_end());
                match reach.book.tasks.blocking("discovery.remembered.write", write).await {
                    Some(Ok(())) => stored = file,
                    Some(Err(error)) if !has_warned => {
                        has_warned = true;
                        tracing::warn!(%error, "cannot save this node's peers; check the data directory");
                    }
                    _ => {}
                }
            }

            // A new group is written at once: the node may be killed as soon as it is ready.
            tokio::select! {
                biased;
                () = reach.search.has_shared.notified() => {}
                _ = join(links.recv(), sleep(PAUSE)) => {}
                () = sleep(SEARCH_LIMIT) => {}
            }
        }
    }
}

impl PeerSource for RememberedSource {
    fn name(&self) -> &'static str {
        "discovery.remembered"
    }

    fn run(self: Box<Self>, reach: PeerConnector) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let dials = self.previous_run.peers.iter().map(|peer| dial_loop(peer, &reach));
            join(join_all(dials), self.keep_current(&reach)).await;
        })
    }
}

async fn add_shared_groups(groups: &mut BTreeSet<GroupId>, reach: &PeerConnector) {
    for (peer, shared) in reach.search.take_shared_groups() {
        if !shared.is_subset(groups) && reach.book.local_entry_of(peer).await.is_none() {
            groups.extend(shared);
        }
    }

    // Closed groups stay otherwise, because a node closes all of them when it stops.
    if groups.len() > MAX_GROUPS {
        let catalog = reach.shared().catalog();
        groups.retain(|group| catalog.local().groups().contains(group));
    }
}

/// Returns the peers to store. Connected peers replace only those that are gone, so the file seldom changes.
async fn choose_peers(stored: &[EndpointAddr], reach: &PeerConnector) -> Vec<EndpointAddr> {
    let catalog = reach.shared().catalog();
    let alive = stored.iter().map(|peer| peer.id).filter(|id| reach.is_alive(id));
    let connected = reach.transport.links().into_iter().map(|link| link.peer());
    let current = alive.chain(connected).filter_map(|id| Some(catalog.get(&id)?.address()));
    let ranked: Vec<EndpointAddr> = current.chain(stored).cloned().collect();

    let mut chosen = Vec::new();
    let mut seen = BTreeSet::new();
    for peer in ranked {
        if chosen.len() < MAX_PEERS
            && seen.insert(peer.id)
            && reach.book.local_entry_of(peer.id).await.is_none()
        {
            chosen.push(peer);
        }
    }
    chosen
}

/// Dials a peer until it is reached or the search is over, and again at each retry.
async fn dial_loop(peer: &EndpointAddr, reach: &PeerConnector) {
    let mut retries = reach.search.retries();
    loop {
        let is_reached = reach.is_alive(&peer.id) || contact(peer, reach).await;
        if !is_reached && !reach.search.is_over() {
            sleep(PAUSE).await;
        } else if retries.changed().await.is_err() {
            return;
        }
    }
}

/// Returns true if a node of this network has responded at the peer's addresses.
///
/// An IP address is first asked for its id. The node there may have a new one, and a dial to an
/// outdated address would delay those to the peer's current one.
async fn contact(peer: &EndpointAddr, reach: &PeerConnector) -> bool {
    let by_address = peer.ip_addrs().take(MAX_ADDRESSES).map(|address| async move {
        let Ok(id) = reach.transport.identify(*address, None).await else { return false };
        reach.contact(EndpointAddr::new(id).with_ip_addr(*address)).await.is_ok()
    });
    let needs_id = peer.relay_urls().next().is_some() || peer.ip_addrs().next().is_none();
    let by_id = async { needs_id && reach.contact(peer.clone()).await.is_ok() };

    let (by_address, by_id) = join(join_all(by_address), by_id).await;
    by_id || by_address.contains(&true)
}
