//! Tracks the peers that run the group under a key which this node lacks. Nothing here does I/O.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::id::PeerId;

/// A peer that this node has refused dials again within this time.
const REDIAL_LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct OtherKeys {
    dials: BTreeMap<PeerId, RefusedDial>,
    /// True if this node's key is the original one, or a peer's previous one.
    is_outdated: bool,
}

#[derive(Debug)]
struct RefusedDial {
    at: Instant,
    is_rotated: bool,
}

/// The other keys as of one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyConflict {
    /// Any peer with another key.
    pub(super) peer: PeerId,
    /// The number of writers with another rotated key. Any other peer may be the one that a rotation
    /// has shut out, and must hold nothing up.
    theirs: usize,
    /// The number of writers with this node's key.
    ours: usize,
    is_outdated: bool,
}

impl OtherKeys {
    /// Returns true unless the peer has dialled recently.
    pub(super) fn on_dial(&mut self, peer: PeerId, is_rotated: bool, now: Instant) -> bool {
        self.dials.retain(|_, dial| now - dial.at < REDIAL_LIMIT);
        self.dials.insert(peer, RefusedDial { at: now, is_rotated }).is_none()
    }

    pub(super) fn on_bonded(&mut self, peer: &PeerId) {
        self.dials.remove(peer);
    }

    pub(super) fn set_outdated(&mut self) {
        self.is_outdated = true;
    }

    pub(super) fn conflict(
        &self,
        count_ours: impl FnOnce() -> usize,
        now: Instant,
    ) -> Option<KeyConflict> {
        let recent = self.dials.iter().filter(|(_, dial)| now - dial.at < REDIAL_LIMIT);
        Some(KeyConflict {
            peer: *recent.clone().next()?.0,
            theirs: recent.filter(|(_, dial)| dial.is_rotated).count(),
            ours: count_ours(),
            is_outdated: self.is_outdated,
        })
    }
}

impl KeyConflict {
    /// Returns true if a writer has a later key, and so cannot follow this node.
    pub(super) fn is_left_behind(self) -> bool {
        self.is_outdated && self.theirs > 0
    }

    /// Returns true if most writers have a later key.
    pub(super) fn is_outnumbered(self) -> bool {
        self.is_outdated && self.theirs > self.ours
    }

    /// Returns true if this node must neither found nor reform. Two rotated keys do not show which is
    /// the later, so the numbers decide between them.
    pub(super) fn is_shut_out(self) -> bool {
        self.is_left_behind() || self.theirs > self.ours
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::worker::samples::peer;

    #[test]
    fn only_recent_writers_with_a_rotated_key_shut_a_node_out() {
        let mut keys = OtherKeys::default();
        let now = Instant::now();
        for number in 1..=4 {
            keys.on_dial(peer(number), number > 2, now);
        }
        let verdicts = |keys: &OtherKeys, ours| {
            let conflict = keys.conflict(|| ours, now).unwrap();
            [conflict.is_shut_out(), conflict.is_outnumbered()]
        };
        assert_eq!([verdicts(&keys, 1), verdicts(&keys, 2)], [[true, false], [false, false]]);

        keys.set_outdated();
        assert_eq!([verdicts(&keys, 1), verdicts(&keys, 2)], [[true, true], [true, false]]);
        assert!(keys.conflict(|| 1, now + REDIAL_LIMIT).is_none());
    }
}
