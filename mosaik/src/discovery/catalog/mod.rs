//! The catalog: all peers that a node knows.

mod capacity;
pub(super) mod exchange;
mod gate;
mod index;
mod known;
mod round_trips;
mod rules;
mod state;
#[cfg(test)]
mod tests;
mod update;
mod visible;

use std::{fmt, sync::Arc};

use imbl::{OrdMap, OrdSet};

pub(crate) use exchange::{CatalogDigests, CatalogParts, Summary, SyncItem, Want};
pub(crate) use index::{PeerDelta, PeerDeltas, PeerIndex};
pub(crate) use known::News;
pub(crate) use rules::Rules;
pub(crate) use state::CatalogState;
pub(crate) use update::{CatalogChange, CatalogMergeOutcome, Effects, PeerUpdate, RetentionHints};

use super::entry::{PeerEntry, SignedPeerEntry};
use crate::{
    id::{NetworkId, PeerId},
    util::fmt::Short,
};

/// An immutable snapshot of the peers that a node knows. It is cheap to clone.
///
/// Peers that have departed or were silent for `purge_after` are not in it. Signed records come
/// from the peers themselves; unsigned ones were [inserted](super::Discovery::insert) on this node
/// and are not shared.
#[derive(Clone)]
pub struct Catalog(Arc<CatalogContent>);

struct CatalogContent {
    local: SignedPeerEntry,
    signed: OrdMap<PeerId, SignedPeerEntry>,
    unsigned: OrdMap<PeerId, PeerEntry>,
    slow: OrdSet<PeerId>,
}

impl Catalog {
    fn new(
        local: SignedPeerEntry,
        signed: OrdMap<PeerId, SignedPeerEntry>,
        unsigned: OrdMap<PeerId, PeerEntry>,
        slow: OrdSet<PeerId>,
    ) -> Self {
        Self(Arc::new(CatalogContent { local, signed, unsigned, slow }))
    }

    /// The id of the local node.
    pub fn local_id(&self) -> PeerId {
        *self.0.local.id()
    }

    /// The network that all records belong to.
    pub fn network_id(&self) -> NetworkId {
        *self.0.local.network_id()
    }

    /// The record of the local node.
    pub fn local(&self) -> &SignedPeerEntry {
        &self.0.local
    }

    /// Returns all peers except those whose round-trip time is known to exceed `max_rtt`. The local
    /// node is not included.
    pub fn peers(&self) -> impl DoubleEndedIterator<Item = &PeerEntry> {
        let peers = self.signed_peers().map(SignedPeerEntry::entry).chain(self.unsigned_peers());
        peers.filter(|entry| !self.0.slow.contains(entry.id()))
    }

    /// The peers whose records are signed, without the local node.
    pub fn signed_peers(&self) -> impl DoubleEndedIterator<Item = &SignedPeerEntry> {
        self.0.signed.iter().map(|(_, entry)| entry)
    }

    /// The peers that were inserted by hand.
    pub fn unsigned_peers(&self) -> impl DoubleEndedIterator<Item = &PeerEntry> {
        self.0.unsigned.iter().map(|(_, entry)| entry)
    }

    /// The local node and all peers.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &PeerEntry> {
        std::iter::once(self.local().entry()).chain(self.peers())
    }

    /// The local node and all peers whose records are signed.
    pub fn iter_signed(&self) -> impl DoubleEndedIterator<Item = &SignedPeerEntry> {
        std::iter::once(self.local()).chain(self.signed_peers())
    }

    /// Returns true if the round-trip time to a peer is known to exceed `max_rtt`.
    pub(crate) fn is_too_far(&self, id: &PeerId) -> bool {
        self.0.slow.contains(id)
    }

    /// The record of a peer or of the local node.
    pub fn get(&self, id: &PeerId) -> Option<&PeerEntry> {
        match self.get_signed(id) {
            Some(entry) => Some(entry.entry()),
            None => self.0.unsigned.get(id),
        }
    }

    /// The signed record of a peer or of the local node.
    pub fn get_signed(&self, id: &PeerId) -> Option<&SignedPeerEntry> {
        if *id == self.local_id() { Some(self.local()) } else { self.0.signed.get(id) }
    }

    /// Returns the number of [`Catalog::peers`].
    pub fn peers_count(&self) -> usize {
        self.signed_peers_count() + self.0.unsigned.len() - self.0.slow.len()
    }

    /// Returns the number of peers with signed records, excluding the local node.
    pub fn signed_peers_count(&self) -> usize {
        self.0.signed.len()
    }
}

impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Catalog")
            .field("local", &Short(self.local_id()))
            .field("signed", &self.0.signed.keys().map(Short).collect::<Vec<_>>())
            .field("unsigned", &self.0.unsigned.keys().map(Short).collect::<Vec<_>>())
            .finish()
    }
}
