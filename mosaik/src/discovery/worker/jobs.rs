//! The worker's network I/O. Each job but the departure runs in a task of its own.
//!
//! Jobs report their outcome as a [`Command`]. If the worker is gone, the node is shutting down and
//! the report is dropped.

use std::{collections::BTreeSet, pin::pin};

use futures::{StreamExt, stream::FuturesUnordered};
use iroh::EndpointAddr;

use super::{
    Command, fetches,
    tickets::{self, TicketFetchScope},
};
use crate::{
    discovery::{
        gossip::{Gossip, send_departure},
        reach::PeerConnector,
        request::{DiscoveryRequest, send_request},
        skew::ClockSkew,
    },
    id::PeerId,
    system::{clock::micros, tasks::Tasks},
    transport::Link,
};

/// Carries out the dials and requests that the worker's parts decide on.
pub(super) struct Jobs {
    pub(super) reach: PeerConnector,
    pub(super) gossip: Gossip,
    pub(super) tasks: Tasks,
}

impl Jobs {
    /// Dials a peer to join its network.
    pub(super) fn contact(&self, address: EndpointAddr) {
        let peer = address.id;
        let reach = self.reach.clone();
        self.tasks.for_peer(&peer).spawn("discovery.contact", async move {
            if let Err(error) = reach.contact(address).await {
                tracing::debug!(peer = %peer.fmt_short(), %error, "a peer that was found was not reached");
                let _ = reach.commands.send(Command::Unreachable(peer)).await;
            }
        });
    }

    /// Requests a peer as a neighbour, and gossips with it if it accepts.
    pub(super) fn gossip_with(&self, peer: PeerId) {
        let gossip = self.gossip.clone();
        let reach = self.reach.clone();
        self.tasks.for_peer(&peer).spawn("discovery.gossip", async move {
            if let Err(error) = gossip.choose(&reach, peer).await {
                tracing::debug!(peer = %peer.fmt_short(), %error, "peer did not become a neighbour");
                let _ = gossip.commands.send(Command::NotNeighbor(peer)).await;
            }
        });
    }

    pub(super) fn sync_with(&self, peer: PeerId) {
        let reach = self.reach.clone();
        self.tasks.for_peer(&peer).spawn("discovery.sync", async move {
            if let Err(error) = reach.sync_with(EndpointAddr::new(peer)).await {
                tracing::debug!(peer = %peer.fmt_short(), %error, "a sync failed");
            }
        });
    }

    /// Fetches the missing record of `peer` from the neighbour `from`.
    pub(super) fn fetch_record(&self, peer: PeerId, from: PeerId) {
        let reach = self.reach.clone();
        self.tasks.for_peer(&peer).spawn("discovery.fetch", async move {
            let fetched = fetches::fetch(&reach, peer, from).await;
            let _ = reach.commands.send(Command::Fetched { peer, from, fetched }).await;
        });
    }

    pub(super) fn fetch_tickets(&self, peer: PeerId, wanted: TicketFetchScope) {
        let reach = self.reach.clone();
        self.tasks.for_peer(&peer).spawn("discovery.tickets", async move {
            // The hello of a new connection delivers the record and all tickets.
            match reach.connect(EndpointAddr::new(peer)).await {
                Ok(link) => {
                    if let Err(error) = tickets::fetch(&reach, &link, wanted).await {
                        tracing::debug!(peer = %peer.fmt_short(), %error, "tickets were not fetched");
                    }
                }
                Err(error) => tracing::debug!(peer = %peer.fmt_short(), %error, "tickets cannot be fetched"),
            }
            let _ = reach.commands.send(Command::TicketsFetched(peer)).await;
        });
    }

    /// Notifies a connected peer that this node's tickets changed.
    pub(super) fn report_tickets(&self, link: Link) {
        let shared = self.reach.shared().clone();
        let version = shared.read(|state| state.local().update_version());
        self.tasks.for_peer(&link.peer()).spawn("discovery.notify_tickets", async move {
            let changed = DiscoveryRequest::TicketsChanged(version);
            if let Err(error) = send_request(&shared, &link, &changed).await {
                tracing::debug!(peer = %link.peer().fmt_short(), %error, "failed to report changed tickets");
            }
        });
    }

    /// Reports skew to the peer, which may not have seen it in a hello. If there is no connection,
    /// the hello of the new one shows it to both sides.
    pub(super) fn report_skew(&self, skew: ClockSkew) {
        let reach = self.reach.clone();
        self.tasks.for_peer(&skew.peer).spawn("discovery.skew", async move {
            let ClockSkew { peer, ours, theirs } = skew;
            let notified = async {
                let link =
                    reach.connect(EndpointAddr::new(peer)).await.map_err(|e| e.to_string())?;
                let report = DiscoveryRequest::Skew { ours: micros(ours), yours: micros(theirs) };
                send_request(reach.shared(), &link, &report).await.map_err(|error| error.to_string())
            };
            if let Err(error) = notified.await {
                tracing::debug!(peer = %peer.fmt_short(), error, "a peer could not be told that its clock is off");
            }
        });
    }

    /// Sends this node's departure to all connected peers and waits for their acknowledgements.
    pub(super) async fn depart(&self) {
        let departure = self.reach.shared().departure();
        let transport = self.reach.transport.clone();
        let mut hellos = pin!(transport.finish_hellos());
        let mut hellos_done = false;
        // Not only the neighbours: a new node has none yet, but its connected peers know it.
        let mut notified = BTreeSet::new();
        let mut goodbyes = FuturesUnordered::new();

        loop {
            // Peers that admitted this node a moment ago know it as well.
            let links = transport.links().into_iter().filter(|link| notified.insert(link.peer()));
            goodbyes.extend(links.map(|link| send_departure(link, departure.clone())));
            if hellos_done && goodbyes.is_empty() {
                return;
            }

            tokio::select! {
                () = &mut hellos, if !hellos_done => hellos_done = true,
                Some(()) = goodbyes.next() => {}
            }
        }
    }
}
