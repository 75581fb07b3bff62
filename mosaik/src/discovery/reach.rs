//! Looks up the addresses of peers and connects to them.

use std::sync::Arc;

use iroh::EndpointAddr;
use tokio::sync::mpsc;

use super::{
    entry::SignedPeerEntry,
    error::Error,
    search::PeerSearch,
    shared::DiscoveryState,
    skew::ClockSkew,
    sources::LocalDirectory,
    sync,
    worker::{Command, SourceName},
};
use crate::{
    id::PeerId,
    system::tasks::Tasks,
    transport::{CloseReason, DialError, Link, Transport},
};

/// Looks up peer addresses in the catalog and in the local directory.
#[derive(Clone)]
pub(super) struct AddressBook {
    pub(super) shared: Arc<DiscoveryState>,
    pub(super) local: Option<Arc<LocalDirectory>>,
    pub(super) tasks: Tasks,
}

impl AddressBook {
    /// The last known address of a peer, of whichever source knows its newest record.
    pub(super) async fn lookup(&self, peer: &PeerId) -> Option<EndpointAddr> {
        let known = self.shared.read(|state| {
            let signed = state.record(peer).map(SignedPeerEntry::into_unsigned);
            signed.or_else(|| state.visible.unsigned(peer).cloned())
        });
        let local = self.local_entry_of(*peer).await.map(SignedPeerEntry::into_unsigned);

        let newest = match (known, local) {
            (Some(known), Some(local)) if local.is_newer_than(&known) => Some(local),
            (known, local) => known.or(local),
        };
        newest.map(|entry| entry.address().clone())
    }

    /// The record of a node on this machine. The directory may be on a slow or hanging file system.
    pub(super) async fn local_entry_of(&self, peer: PeerId) -> Option<SignedPeerEntry> {
        let directory = self.local.clone()?;
        let shared = self.shared.clone();
        let read = move || directory.entry_of(&peer, &shared);
        self.tasks.blocking("discovery.local.read", read).await?
    }
}

/// Connects to peers, syncs with them and reports to the worker. Clones share their state.
#[derive(Clone)]
pub(super) struct PeerConnector {
    pub(super) book: AddressBook,
    pub(super) transport: Transport,
    pub(super) commands: mpsc::Sender<Command>,
    pub(super) search: Arc<PeerSearch>,
}

impl PeerConnector {
    pub(super) fn shared(&self) -> &Arc<DiscoveryState> {
        &self.book.shared
    }

    /// Returns the number of other nodes that this one knows.
    #[cfg(feature = "dht")]
    pub(super) fn peer_count(&self) -> usize {
        self.shared().catalog().signed_peers_count()
    }

    pub(super) fn live_peer_count(&self) -> usize {
        self.shared().catalog().signed_peers().filter(|peer| self.is_alive(peer.id())).count()
    }

    /// Returns true if a peer is connected, or its heartbeat is not overdue. Those are rare in a large network.
    pub(super) fn is_alive(&self, id: &PeerId) -> bool {
        let missed_at = self.shared().read(|state| state.missed_at(id));
        self.transport.link(id).is_some() || missed_at.is_some_and(|at| at >= self.shared().now())
    }

    /// Connects to a peer, by these addresses and those that are known besides.
    pub(super) async fn connect(&self, to: EndpointAddr) -> Result<Link, DialError> {
        let mut to = to;
        if let Some(known) = self.book.lookup(&to.id).await {
            to.addrs.extend(known.addrs);
        }
        self.transport.connect(to).await
    }

    /// Connects to a peer, to join its network.
    pub(super) async fn contact(&self, to: EndpointAddr) -> Result<Link, DialError> {
        let link = self.connect(to).await?;
        // When the worker is gone, the node is shutting down.
        let _ = self.commands.send(Command::Contacted(link.peer())).await;
        Ok(link)
    }

    /// Reports an address that a source found. The worker decides whether to dial it.
    pub(super) async fn found(&self, source: SourceName, address: EndpointAddr) {
        if address.id != self.shared().me() {
            self.search.on_found();
        }
        let _ = self.commands.send(Command::Found(source, address)).await;
    }

    /// Connects to a peer and exchanges catalogs with it.
    pub(super) async fn sync_with(&self, to: EndpointAddr) -> Result<(), Error> {
        let peer = to.id;
        let outcome = self.exchange(to).await;
        let (learned, outcome) = match outcome {
            Ok(learned) => (Some(learned), Ok(())),
            Err(error) => (None, Err(error)),
        };
        // When the worker is gone, the node is shutting down.
        let _ = self.commands.send(Command::Synced(peer, learned)).await;
        outcome
    }

    async fn exchange(&self, to: EndpointAddr) -> Result<sync::LearnedPeers, Error> {
        let peer = to.id;
        let mut retried = false;
        loop {
            let link = match self.connect(to.clone()).await {
                Ok(link) => link,
                // There is nothing to exchange with a peer of another network.
                Err(DialError::Refused(CloseReason::DifferentNetwork)) => return Ok(Vec::new()),
                Err(DialError::ShuttingDown) => return Err(Error::Cancelled),
                Err(source) => return Err(Error::Unreachable { peer, source: source.into() }),
            };

            match sync::initiate(self.shared(), &link).await {
                Ok(learned) => {
                    let skew = ClockSkew::between(&link);
                    let is_skewed = self.shared().compare_clocks(skew);
                    return if is_skewed { Err(Error::ClockSkew(skew)) } else { Ok(learned) };
                }
                Err(sync::SyncError::TimedOut) => return Err(Error::Timeout(peer)),
                Err(_) if !retried && has_successor(&link).await => retried = true,
                Err(source) => return Err(Error::Interrupted { peer, source: source.into() }),
            }
        }
    }
}

/// Returns true if the connection closed for a reason that makes a retry worthwhile: it was
/// replaced, belonged to an earlier run of the peer, or had just been closed as idle.
async fn has_successor(link: &Link) -> bool {
    use CloseReason::{Duplicate, GracefulShutdown, Idle, Superseded};
    link.is_closed()
        && matches!(link.closed().await, Duplicate | GracefulShutdown | Idle | Superseded)
}
