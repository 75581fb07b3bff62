//! The table of control connections, one per peer. Resolves duplicates and peer restarts.
//!
//! Two peers that dial each other at once, or redial after one of them lost a connection that the
//! other still believes in, must end up with the same single connection. The peer with the
//! smaller id decides; the other obeys. A connection is replaced when the peer has a newer start
//! (it was restarted), or when it was established before the new one began and the peer does not
//! name it as the one that it holds (it died on that side only).

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{
    close::CloseReason,
    connection::Connection,
    hello::{ConnectionTag, ConnectionVerdict, HelloClaim},
    link::Link,
};
use crate::id::PeerId;

/// The time after its admission in which a connection is not replaced by one of the same run. On a
/// busy machine two dials cross for that long, and a replacement would cut off the calls under way.
const CROSSING: Duration = Duration::from_millis(500);

/// The control connections of one node.
#[derive(Debug, Default)]
pub(super) struct ConnectionTable {
    entries: BTreeMap<PeerId, PeerConnection>,
}

#[derive(Debug)]
struct PeerConnection {
    tag: ConnectionTag,
    start: u64,
    /// The admission time and the link; `None` during the hello.
    admitted: Option<(Instant, Link)>,
    connection: Connection,
}

impl PeerConnection {
    fn close(&self, reason: CloseReason) {
        match &self.admitted {
            Some((_, link)) => link.close(reason),
            None => self.connection.close(reason),
        }
    }
}

impl ConnectionTable {
    pub(super) fn link(&self, peer: &PeerId) -> Option<Link> {
        self.entries.get(peer)?.admitted.as_ref().map(|(_, link)| link.clone())
    }

    pub(super) fn start(&self, peer: &PeerId) -> Option<u64> {
        self.entries.get(peer).filter(|entry| entry.admitted.is_some()).map(|entry| entry.start)
    }

    /// The number of peers, including those still in their hello.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn links(&self) -> Vec<Link> {
        let admitted = self.entries.values().filter_map(|entry| entry.admitted.as_ref());
        admitted.map(|(_, link)| link.clone()).collect()
    }

    /// The control connections to all peers, those in their hello included.
    pub(super) fn connections(&self) -> Vec<Connection> {
        self.entries.values().map(|entry| entry.connection.clone()).collect()
    }

    pub(super) fn holds(&self, peer: &PeerId) -> Option<ConnectionTag> {
        self.entries.get(peer).filter(|entry| entry.admitted.is_some()).map(|entry| entry.tag)
    }

    /// Decides, as the peer with the smaller id, on a connection whose handshake began at `begun`.
    pub(super) fn decide(
        &mut self,
        claim: &HelloClaim,
        connection: &Connection,
        begun: Instant,
    ) -> ConnectionVerdict {
        let verdict = self.verdict_on(claim, begun);
        if verdict == ConnectionVerdict::Keep {
            self.register(claim, connection);
        }
        verdict
    }

    /// Registers the connection that the smaller id chose, unless it comes from an older run.
    pub(super) fn accept_verdict(
        &mut self,
        claim: &HelloClaim,
        connection: &Connection,
    ) -> ConnectionVerdict {
        match self.entries.get(&claim.peer) {
            Some(entry) if entry.start > claim.start && !entry.connection.is_closed() => {
                ConnectionVerdict::Superseded
            }
            _ => {
                self.register(claim, connection);
                ConnectionVerdict::Keep
            }
        }
    }

    fn verdict_on(&self, claim: &HelloClaim, begun: Instant) -> ConnectionVerdict {
        let Some(entry) = self.entries.get(&claim.peer) else { return ConnectionVerdict::Keep };
        if entry.connection.is_closed() || entry.start < claim.start {
            return ConnectionVerdict::Keep;
        }
        if entry.start > claim.start {
            return ConnectionVerdict::Superseded;
        }

        match &entry.admitted {
            // The peer could not yet name a connection that was admitted after this one began, or
            // just before: its end of the hello may have completed later.
            Some((since, _)) if *since + CROSSING < begun && claim.holds != Some(entry.tag) => {
                ConnectionVerdict::Keep
            }
            _ => ConnectionVerdict::Duplicate,
        }
    }

    fn register(&mut self, claim: &HelloClaim, connection: &Connection) {
        let entry = PeerConnection {
            tag: claim.tag,
            start: claim.start,
            admitted: None,
            connection: connection.clone(),
        };
        if let Some(old) = self.entries.insert(claim.peer, entry) {
            let newer = old.start < claim.start;
            let reason = if newer { CloseReason::Superseded } else { CloseReason::Duplicate };
            old.close(reason);
        }
    }

    /// Records a successful hello. Returns false if another connection has replaced this one.
    pub(super) fn admit(&mut self, claim: &HelloClaim, link: Link) -> bool {
        match self.entries.get_mut(&claim.peer) {
            Some(entry) if entry.tag == claim.tag => {
                entry.admitted = Some((Instant::now(), link));
                true
            }
            _ => false,
        }
    }

    /// Removes a connection that has ended or whose hello failed.
    pub(super) fn unregister(&mut self, peer: &PeerId, tag: ConnectionTag) {
        if self.entries.get(peer).is_some_and(|entry| entry.tag == tag) {
            self.entries.remove(peer);
        }
    }

    /// Closes all connections, including those still in their hello.
    pub(super) fn close_all(&self, reason: CloseReason) {
        self.entries.values().for_each(|entry| entry.close(reason));
    }

    /// Closes and removes the connection to a run of the peer that began before `start`.
    pub(super) fn supersede(&mut self, peer: &PeerId, start: u64) {
        if self.entries.get(peer).is_some_and(|entry| entry.start < start)
            && let Some(entry) = self.entries.remove(peer)
        {
            entry.close(CloseReason::Superseded);
        }
    }
}
