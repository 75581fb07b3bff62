//! The peers that a producer has cut as too slow.

use std::collections::VecDeque;

use crate::id::PeerId;

/// The number of peers remembered. Beyond it the oldest is forgotten, and is waited for again.
const MAX_PEERS: usize = 512;

/// Peers that were cut as too slow and have taken nothing new since. None of their consumers can
/// hold up others, whatever start position it requests.
#[derive(Debug, Default)]
pub(super) struct SlowPeers(VecDeque<PeerId>);

impl SlowPeers {
    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.0.contains(peer)
    }

    pub(super) fn remember(&mut self, peer: PeerId) {
        self.forget(&peer);
        if self.0.len() >= MAX_PEERS {
            self.0.pop_front();
        }
        self.0.push_back(peer);
    }

    /// Removes a peer, e.g. one that has caught up.
    pub(super) fn forget(&mut self, peer: &PeerId) {
        self.0.retain(|slow| slow != peer);
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn keeps_the_latest_slow_peers_until_removed() {
        let peers = (0..=MAX_PEERS as u64).map(|number| {
            let mut seed = [0; 32];
            seed[..8].copy_from_slice(&number.to_le_bytes());
            SecretKey::from_bytes(&seed).public()
        });
        let peers: Vec<PeerId> = peers.collect();
        let mut slow = SlowPeers::default();
        peers.iter().for_each(|peer| slow.remember(*peer));
        assert!(!slow.contains(&peers[0]) && slow.contains(&peers[1]));
        slow.remember(peers[1]);
        assert_eq!(slow.0.len(), MAX_PEERS);
        slow.forget(&peers[1]);
        assert!(!slow.contains(&peers[1]) && slow.contains(&peers[2]));
    }
}
