//! The methods of [`Discovery`] for descriptions, round-trip times and clock skew.

use std::{collections::BTreeSet, time::Duration};

use iroh::EndpointAddr;
use tokio::sync::watch;

use super::{
    Discovery, PeerInfo,
    ask::{AskError, DiscoveryRequest, DiscoveryResponse, ask},
    description::Description,
    error::Error,
    skew::ClockSkew,
};
use crate::{
    id::{PeerId, StreamId, UniqueId},
    transport::{DialError, Link},
};

impl Discovery {
    /// Asks a peer what an id stands for: a stream, or anything else that it has
    /// [described](Discovery::set_description). `None` if the peer does not know. Names are not
    /// gossiped, so the peer is dialled if need be. For this node itself it answers at once.
    ///
    /// Bounded to about 10 s. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Unreachable`], [`Error::Interrupted`] or [`Error::Timeout`] depending on the step
    /// that failed, and [`Error::Cancelled`] if the network was shut down.
    pub async fn describe(
        &self,
        peer: impl Into<EndpointAddr>,
        id: impl Into<UniqueId>,
    ) -> Result<Option<Description>, Error> {
        let (peer, id) = (peer.into(), id.into());
        let to = peer.id;
        if to == self.shared().me() {
            return Ok(self.shared().description(&id));
        }
        let link = self.reach.connect(peer).await.map_err(|error| match error {
            DialError::ShuttingDown => Error::Cancelled,
            source => Error::Unreachable { peer: to, source: source.into() },
        })?;
        match ask(self.shared(), &link, &DiscoveryRequest::Describe(id)).await {
            Ok((DiscoveryResponse::Description(description), _)) => Ok(description),
            // The peer's release does not know this request.
            Ok(_) | Err(AskError::Unknown) => Ok(None),
            Err(AskError::TimedOut) => Err(Error::Timeout(to)),
            Err(source) => Err(Error::Interrupted { peer: to, source: source.into() }),
        }
    }

    /// Sets the description that peers can request for an id, such as a tag. Streams set their own.
    pub fn set_description(&self, id: impl Into<UniqueId>, description: Description) {
        self.shared().describe(id.into(), description);
    }

    /// Removes the description of an id.
    pub fn remove_description(&self, id: impl Into<UniqueId>) {
        self.shared().forget_description(&id.into());
    }

    /// The round-trip time to a peer: that of the connection to it, or else as it was last
    /// measured. `None` if it never was, or the peer has departed since.
    pub fn rtt(&self, peer: &PeerId) -> Option<Duration> {
        let in_use = self.reach.transport.link(peer).and_then(|link| link.rtt());
        in_use.or_else(|| self.shared().rtt(peer))
    }

    /// A peer of the catalog, or this node itself, with the round-trip time to it as far as it is
    /// known.
    pub fn peer_info(&self, peer: &PeerId) -> Option<PeerInfo> {
        Some(PeerInfo::new(self.catalog().get(peer)?.clone(), self.rtt(peer)))
    }

    /// Watches the latest clock skew that made this node or a peer refuse the other's record. Skew
    /// is also logged, once an hour for each peer.
    pub fn clock_skew(&self) -> watch::Receiver<Option<ClockSkew>> {
        self.shared().clock_skew()
    }

    /// Connects to a peer, at these addresses and those that are known besides.
    pub(crate) async fn connect(&self, peer: EndpointAddr) -> Result<Link, DialError> {
        self.reach.connect(peer).await
    }

    /// The streams that something on this node consumes.
    pub(crate) fn followed_streams(&self) -> BTreeSet<StreamId> {
        self.shared().followed_streams()
    }

    /// Returns the round-trip time last reported to watchers. Predicates use it because they run
    /// again only when it changes, not when the live value does.
    pub(crate) fn told_rtt(&self, peer: &PeerId) -> Option<Duration> {
        self.shared().told_rtt(peer)
    }

    /// Returns true if the round-trip time to a peer is known to exceed `max_rtt`.
    pub(crate) fn is_too_far(&self, peer: &PeerId) -> bool {
        self.catalog().is_too_far(peer)
    }

    /// Returns true if `max_rtt` is configured.
    pub(crate) fn has_max_rtt(&self) -> bool {
        self.config.max_rtt.is_some()
    }

    /// Measures the round-trip time to a peer that something on this node could use; it is dialled
    /// if need be. Bounded to about 10 s. Cancel safe.
    pub(crate) async fn probe(&self, peer: EndpointAddr) {
        self.probes.probe(&self.reach, peer).await;
    }

    /// Returns a token that is cancelled when a later node with the same key stops this one.
    pub(crate) fn superseded(&self) -> &tokio_util::sync::CancellationToken {
        self.shared().superseded()
    }
}
