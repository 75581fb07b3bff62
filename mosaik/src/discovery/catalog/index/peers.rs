//! The peers of one stream or group as a value that is cheap to clone, and small where they are
//! few: most streams have one producer, and a node may follow a thousand streams.

use imbl::OrdMap;

use crate::{discovery::entry::PeerEntry, id::PeerId};

/// The most peers kept in a list. More go into a persistent map, which takes at least 3 KB.
const FEW: usize = 8;

#[derive(Clone, Debug)]
pub(super) enum IndexedPeers {
    /// In no order.
    Few(Vec<(PeerId, IndexedRecord)>),
    Many(OrdMap<PeerId, IndexedRecord>),
}

/// A peer's record in an index. The arrival of a ticket body also counts as a change.
#[derive(Clone, Debug)]
pub(super) struct IndexedRecord {
    pub(super) entry: PeerEntry,
    /// The number of round-trip time changes reported for the peer.
    pub(super) measured: u32,
}

impl IndexedRecord {
    pub(super) fn new(entry: PeerEntry) -> Self {
        Self { entry, measured: 0 }
    }
}

impl PartialEq for IndexedRecord {
    fn eq(&self, other: &Self) -> bool {
        self.measured == other.measured && self.entry.shows_the_same_as(&other.entry)
    }
}

impl Default for IndexedPeers {
    fn default() -> Self {
        Self::Few(Vec::new())
    }
}

impl IndexedPeers {
    pub(super) fn get(&self, peer: &PeerId) -> Option<&IndexedRecord> {
        match self {
            Self::Few(peers) => {
                peers.iter().find(|(known, _)| known == peer).map(|(_, listed)| listed)
            }
            Self::Many(peers) => peers.get(peer),
        }
    }

    pub(super) fn insert(&mut self, peer: PeerId, listed: IndexedRecord) {
        match self {
            Self::Few(peers) => {
                if let Some((_, known)) = peers.iter_mut().find(|(known, _)| *known == peer) {
                    *known = listed;
                } else if peers.len() < FEW {
                    peers.reserve_exact(1);
                    peers.push((peer, listed));
                } else {
                    let mut many = self.to_map();
                    many.insert(peer, listed);
                    *self = Self::Many(many);
                }
            }
            Self::Many(peers) => {
                peers.insert(peer, listed);
            }
        }
    }

    pub(super) fn remove(&mut self, peer: &PeerId) {
        match self {
            Self::Few(peers) => peers.retain(|(known, _)| known != peer),
            Self::Many(peers) => {
                peers.remove(peer);
            }
        }
    }

    /// Returns the peers as a map, for diffing.
    pub(super) fn to_map(&self) -> OrdMap<PeerId, IndexedRecord> {
        match self {
            Self::Few(peers) => peers.iter().cloned().collect(),
            Self::Many(peers) => peers.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;
    use proptest::prelude::*;

    use super::*;
    use crate::discovery::PeerEntryVersion;

    proptest! {
        /// Few or many, they are what a map holds.
        #[test]
        fn behaves_like_a_map(
            steps in prop::collection::vec((0u8..20, any::<bool>(), any::<u32>()), 0..80),
        ) {
            let (mut peers, mut map) = (IndexedPeers::default(), OrdMap::new());
            for (seed, is_there, measured) in steps {
                let peer = SecretKey::from_bytes(&[seed; 32]).public();
                let version = PeerEntryVersion::default();
                let entry = PeerEntry::starting("network".into(), peer.into(), version);
                let listed = IndexedRecord { entry, measured };
                if is_there {
                    peers.insert(peer, listed.clone());
                    map.insert(peer, listed);
                } else {
                    peers.remove(&peer);
                    map.remove(&peer);
                }
                prop_assert_eq!(peers.get(&peer), map.get(&peer));
                prop_assert_eq!(&peers.to_map(), &map);
            }
        }
    }
}
