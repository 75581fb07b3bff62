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
    places: BTreeMap<PeerId, PeerConnection>,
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
        self.places.get(peer)?.admitted.as_ref().map(|(_, link)| link.clone())
    }

    /// The number of peers, including those still in their hello.
    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    pub(super) fn links(&self) -> Vec<Link> {
        let admitted = self.places.values().filter_map(|place| place.admitted.as_ref());
        admitted.map(|(_, link)| link.clone()).collect()
    }

    /// The control connections to all peers, those in their hello included.
    pub(super) fn connections(&self) -> Vec<Connection> {
        self.places.values().map(|place| place.connection.clone()).collect()
    }

    pub(super) fn holds(&self, peer: &PeerId) -> Option<ConnectionTag> {
        self.places.get(peer).filter(|place| place.admitted.is_some()).map(|place| place.tag)
    }

    /// Decides, as the peer with the smaller id, on a connection whose handshake began at `begun`.
    pub(super) fn decide(
        &mut self,
        claim: &HelloClaim,
        connection: &Connection,
        begun: Instant,
    ) -> ConnectionVerdict {
        let verdict = self.judge(claim, begun);
        if verdict == ConnectionVerdict::Keep {
            self.place(claim, connection);
        }
        verdict
    }

    /// Registers the connection that the smaller id chose, unless it comes from an older run.
    pub(super) fn obey(
        &mut self,
        claim: &HelloClaim,
        connection: &Connection,
    ) -> ConnectionVerdict {
        match self.places.get(&claim.peer) {
            Some(place) if place.start > claim.start && !place.connection.is_closed() => {
                ConnectionVerdict::Superseded
            }
            _ => {
                self.place(claim, connection);
                ConnectionVerdict::Keep
            }
        }
    }

    fn judge(&self, claim: &HelloClaim, begun: Instant) -> ConnectionVerdict {
        let Some(place) = self.places.get(&claim.peer) else { return ConnectionVerdict::Keep };
        if place.connection.is_closed() || place.start < claim.start {
            return ConnectionVerdict::Keep;
        }
        if place.start > claim.start {
            return ConnectionVerdict::Superseded;
        }
        match &place.admitted {
            // The peer could not yet name a connection that was admitted after this one began, or
            // just before: its end of the hello may have completed later.
            Some((since, _)) if *since + CROSSING < begun && claim.holds != Some(place.tag) => {
                ConnectionVerdict::Keep
            }
            _ => ConnectionVerdict::Duplicate,
        }
    }

    fn place(&mut self, claim: &HelloClaim, connection: &Connection) {
        let place = PeerConnection {
            tag: claim.tag,
            start: claim.start,
            admitted: None,
            connection: connection.clone(),
        };
        if let Some(old) = self.places.insert(claim.peer, place) {
            let newer = old.start < claim.start;
            let reason = if newer { CloseReason::Superseded } else { CloseReason::Duplicate };
            old.close(reason);
        }
    }

    /// Records a successful hello. Returns false if another connection has replaced this one.
    pub(super) fn admit(&mut self, claim: &HelloClaim, link: Link) -> bool {
        match self.places.get_mut(&claim.peer) {
            Some(place) if place.tag == claim.tag => {
                place.admitted = Some((Instant::now(), link));
                true
            }
            _ => false,
        }
    }

    /// Removes a connection that has ended or whose hello failed.
    pub(super) fn vacate(&mut self, peer: &PeerId, tag: ConnectionTag) {
        if self.places.get(peer).is_some_and(|place| place.tag == tag) {
            self.places.remove(peer);
        }
    }

    /// Closes all connections, including those still in their hello.
    pub(super) fn close_all(&self, reason: CloseReason) {
        self.places.values().for_each(|place| place.close(reason));
    }

    /// Closes and removes the connection to a run of the peer that began before `start`.
    pub(super) fn supersede(&mut self, peer: &PeerId, start: u64) {
        if self.places.get(peer).is_some_and(|place| place.start < start)
            && let Some(place) = self.places.remove(peer)
        {
            place.close(CloseReason::Superseded);
        }
    }
}
