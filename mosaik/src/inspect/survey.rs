//! Collects the reports of many nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use futures::{StreamExt, stream};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{InspectError, Inspector, NodeReport};
use crate::id::PeerId;

/// The most requests of a survey in flight.
const CONCURRENT_REQUESTS: usize = 32;

/// The most memory for the latest reports, in bytes. A further report counts as a failure.
const MAX_BYTES: usize = 256 * 1024 * 1024;

const NOT_CONNECTED: &str = "no other node is connected to it either";

/// Follows the connections of the nodes that respond, to find all peers that run.
#[derive(Debug)]
struct PeerSearch {
    /// The peers whose responses are outstanding.
    pending: BTreeSet<PeerId>,
    /// Those of them to which a node is connected that has responded.
    awaited: BTreeSet<PeerId>,
    has_response: bool,
}

impl PeerSearch {
    fn new(peers: &[PeerId]) -> Self {
        let pending = peers.iter().copied().collect();
        Self { pending, awaited: BTreeSet::new(), has_response: false }
    }

    fn add(&mut self, peer: &PeerId, response: &Result<NodeReport, InspectError>) {
        self.pending.remove(peer);
        self.awaited.remove(peer);
        match response {
            Err(error) if error.is_silence() => return,
            Ok(NodeReport { health: Some(health), .. }) => {
                self.awaited
                    .extend(health.connected.iter().filter(|other| self.pending.contains(*other)));
            }
            _ => self.awaited.clone_from(&self.pending),
        }
        self.has_response = true;
    }

    fn is_complete(&self) -> bool {
        self.has_response && self.awaited.is_empty()
    }
}

/// The last two reports of each node that was polled. Rates follow from their difference.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    nodes: BTreeMap<PeerId, SurveyedNode>,
    /// The sum of the nodes' `bytes`.
    bytes: usize,
}

#[derive(Clone, Debug)]
struct SurveyedNode {
    latest: Result<NodeReport, InspectError>,
    previous: Option<NodeReport>,
    /// The memory of the latest report.
    bytes: usize,
}

impl Survey {
    /// Requests the [status](Inspector::status) of these nodes, and waits up to `patience` for each.
    pub async fn refresh(&mut self, inspector: &Inspector, peers: Vec<PeerId>, patience: Duration) {
        let request = |peer| async move {
            let response = timeout(patience, inspector.status(peer)).await;
            (peer, response.unwrap_or(Err(InspectError::Timeout)))
        };
        let mut responses = stream::iter(peers).map(request).buffer_unordered(CONCURRENT_REQUESTS);
        while let Some((peer, response)) = responses.next().await {
            self.insert(peer, response);
        }
    }

    /// Like [`Survey::refresh`] for all peers in the catalog, without waiting for dead ones.
    ///
    /// A running node is connected to other nodes, and their reports show that. A peer to which no node
    /// that responds is connected therefore gets only a tenth of `patience` to connect, unless one of
    /// them does not report its connections.
    pub async fn refresh_all(&mut self, inspector: &Inspector, patience: Duration) {
        let parts = &inspector.0.parts;
        let peers: Vec<_> = parts.discovery.catalog().peers().map(|record| *record.id()).collect();
        let search = watch::Sender::new(PeerSearch::new(&peers));

        let is_dead = async |peer| {
            sleep(patience / 10).await;
            let _ = search.subscribe().wait_for(PeerSearch::is_complete).await;
            if parts.transport.link(&peer).is_some() {
                pending().await
            }
        };
        let request = async |peer| {
            let response = tokio::select! {
                response = timeout(patience, inspector.status(peer)) => response,
                () = is_dead(peer) => Ok(Err(InspectError::Unreachable(NOT_CONNECTED.into()))),
            };
            (peer, response.unwrap_or(Err(InspectError::Timeout)))
        };

        let mut responses = stream::iter(peers).map(request).buffer_unordered(CONCURRENT_REQUESTS);
        while let Some((peer, response)) = responses.next().await {
            search.send_modify(|search| search.add(&peer, &response));
            self.insert(peer, response);
        }
    }

    /// Adds a node's latest response.
    pub fn insert(&mut self, peer: PeerId, mut latest: Result<NodeReport, InspectError>) {
        let earlier = self.nodes.remove(&peer);
        self.bytes -= earlier.as_ref().map_or(0, |node| node.bytes);

        let mut bytes = latest.as_ref().map_or(0, NodeReport::footprint);
        if self.bytes + bytes > MAX_BYTES {
            let reason = "the reports of all peers take more than 256 MiB";
            latest = Err(InspectError::Interrupted(reason.into()));
            bytes = 0;
        }
        self.bytes += bytes;

        let previous = match earlier {
            Some(node) if latest.is_ok() => node.latest.ok(),
            _ => None,
        };
        self.nodes.insert(peer, SurveyedNode { latest, previous, bytes });
    }

    /// Forgets the nodes for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(&PeerId) -> bool) {
        self.nodes.retain(|peer, _| keep(peer));
        self.bytes = self.nodes.values().map(|node| node.bytes).sum();
    }

    /// Returns the latest report of each node that has responded.
    pub fn reports(&self) -> impl Iterator<Item = (PeerId, &NodeReport)> {
        self.nodes.iter().filter_map(|(peer, node)| Some((*peer, node.latest.as_ref().ok()?)))
    }

    /// Returns a node's latest response, if one was requested.
    #[must_use]
    pub fn response(&self, peer: &PeerId) -> Option<Result<&NodeReport, &InspectError>> {
        self.nodes.get(peer).map(|node| node.latest.as_ref())
    }

    /// Returns the report before a node's latest one, and the seconds between them; `None` if the
    /// node has restarted.
    pub(super) fn previous(&self, peer: &PeerId) -> Option<(&NodeReport, f64)> {
        let node = self.nodes.get(peer)?;
        let latest = node.latest.as_ref().ok()?;
        let previous = node.previous.as_ref()?;
        let span = latest.uptime.checked_sub(previous.uptime).filter(|span| !span.is_zero())?;
        Some((previous, span.as_secs_f64()))
    }
}
