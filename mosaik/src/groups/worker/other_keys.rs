//! Tracks the peers that run the group under a key which this node lacks. Nothing here does I/O.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::id::{PeerId, UniqueId};

/// A peer that this node has refused dials again within this time.
const REDIAL_LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct OtherKeys {
    dials: BTreeMap<PeerId, RefusedDial>,
    /// The fingerprint of the key with which a peer has begun to replace this node's.
    newer_key: Option<UniqueId>,
    /// True once a writer has had only that key.
    is_outdated: bool,
}

#[derive(Debug)]
struct RefusedDial {
    at: Instant,
    is_rotated: bool,
}

/// The other keys as of one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    pub(super) fn on_dial(
        &mut self,
        peer: PeerId,
        rotated_key: Option<UniqueId>,
        now: Instant,
    ) -> bool {
        let is_rotated = rotated_key.is_some();
        self.is_outdated |= is_rotated && rotated_key == self.newer_key;

        self.dials.retain(|_, dial| now - dial.at < REDIAL_LIMIT);
        self.dials.insert(peer, RefusedDial { at: now, is_rotated }).is_none()
    }

    pub(super) fn on_bonded(&mut self, peer: &PeerId) {
        self.dials.remove(peer);
    }

    pub(super) fn on_newer_key(&mut self, key: UniqueId) {
        self.newer_key = Some(key);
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

    /// Returns true if a node that has just started may have missed a whole rotation. Two rotated keys
    /// do not show which is the later, so the numbers decide between them.
    pub(super) fn may_be_outdated(self, has_rotated_key: bool) -> bool {
        self.theirs > if has_rotated_key { self.ours } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::worker::samples::peer;

    #[test]
    fn running_node_is_left_behind_only_by_the_key_that_replaces_its_own() {
        let mut keys = OtherKeys::default();
        let now = Instant::now();
        keys.on_newer_key("new".into());
        keys.on_dial(peer(1), None, now);
        keys.on_dial(peer(2), Some("earlier".into()), now);
        let conflict = keys.conflict(|| 1, now).unwrap();
        assert!(!conflict.is_left_behind());
        assert_eq!(
            [false, true].map(|is_rotated| conflict.may_be_outdated(is_rotated)),
            [true, false]
        );

        keys.on_dial(peer(3), Some("new".into()), now);
        let [alone, with_another] = [1, 2].map(|ours| keys.conflict(|| ours, now).unwrap());
        assert!(alone.is_outnumbered() && alone.may_be_outdated(true));
        assert!(with_another.is_left_behind() && !with_another.is_outnumbered());
        assert!(keys.conflict(|| 1, now + REDIAL_LIMIT).is_none());
    }
}
