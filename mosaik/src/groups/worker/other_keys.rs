//! Tracks the peers that run the group under a key which this node lacks. Nothing here does I/O.
//!
//! A writer that a rotation has left out takes no write in an elastic group once half of the writers have
//! only the new key. If it has no rotated key and has not seen the first rollout, it yields only to a
//! majority of the writers that it reaches. A starting writer without a rotated key founds no group while
//! any writer with one dials it. In three cases both sides take writes:
//!
//! - Too few writers have the new key to stop the others, which cannot tell them from stray nodes.
//! - A writer with an old key has met no writer with the new one, or has restarted since without a data
//!   directory. It cannot tell this from an outage.
//! - A writer has an earlier rotated key, and has met no member with both keys since it started. While it
//!   starts, it waits only as long as the other side has more running writers.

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
    /// True from when a writer has only that key until a rollback is complete.
    is_outdated: bool,
    /// The most writers that have had a later key at one time. It outlasts their dials, until more writers
    /// have this node's key, or a rollback is complete.
    later_writers: usize,
    /// True if a writer has bonded with both keys since the last dial with a rotated one.
    is_rolling_back: bool,
}

#[derive(Debug)]
struct RefusedDial {
    first_at: Instant,
    at: Instant,
    is_rotated: bool,
}

/// The other keys as of one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyConflict {
    /// Any peer with another key that has dialled recently.
    pub(super) peer: Option<PeerId>,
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
        self.is_rolling_back &= !is_rotated;

        self.dials.retain(|_, dial| now - dial.at < REDIAL_LIMIT);
        let first_at = self.dials.get(&peer).map_or(now, |dial| dial.first_at);
        self.dials.insert(peer, RefusedDial { first_at, at: now, is_rotated }).is_none()
    }

    pub(super) fn on_bonded(&mut self, peer: &PeerId) {
        self.dials.remove(peer);
    }

    pub(super) fn on_newer_key(&mut self, key: UniqueId) {
        self.newer_key = Some(key);
    }

    pub(super) fn on_writer_with_both_keys(&mut self) {
        self.is_rolling_back = true;
    }

    pub(super) fn resume(&mut self, later_writers: usize) {
        self.later_writers = later_writers;
    }

    /// Updates and returns the number of writers with a later key. `lacks_rotation` is true if this node has
    /// no rotated key.
    pub(super) fn count_later_writers(
        &mut self,
        count_ours: impl Fn() -> usize,
        lacks_rotation: bool,
        now: Instant,
    ) -> usize {
        // A node that has not seen the rotation begin yields only to a majority, not to one stray writer.
        let rotated = self.count_running_together(now);
        if self.is_outdated || lacks_rotation && rotated > 0 && rotated > count_ours() {
            self.later_writers = self.later_writers.max(rotated);
        }

        if self.later_writers == 0 {
            return 0;
        }

        let is_rolled_back = self.is_rolling_back && rotated == 0;
        if is_rolled_back || count_ours() > self.later_writers {
            self.later_writers = 0;
        }
        self.is_outdated &= !is_rolled_back;
        self.later_writers
    }

    pub(super) fn conflict(
        &self,
        count_ours: impl FnOnce() -> usize,
        now: Instant,
    ) -> Option<KeyConflict> {
        let peer = self.recent_dials(now).next().map(|(peer, _)| *peer);
        if peer.is_none() && self.later_writers == 0 {
            return None;
        }

        Some(KeyConflict {
            peer,
            theirs: self.count_rotated(now).max(self.later_writers),
            ours: count_ours(),
            is_outdated: self.is_outdated || self.later_writers > 0,
        })
    }

    fn recent_dials(&self, now: Instant) -> impl Iterator<Item = (&PeerId, &RefusedDial)> {
        self.dials.iter().filter(move |(_, dial)| now - dial.at < REDIAL_LIMIT)
    }

    fn count_rotated(&self, now: Instant) -> usize {
        self.recent_dials(now).filter(|(_, dial)| dial.is_rotated).count()
    }

    /// Counts the writers with a rotated key that have dialled since the newest one appeared. A writer that
    /// restarts with new ids counts once.
    fn count_running_together(&self, now: Instant) -> usize {
        let dials = || self.recent_dials(now).map(|(_, dial)| dial).filter(|dial| dial.is_rotated);
        let Some(newest_at) = dials().map(|dial| dial.first_at).max() else { return 0 };
        dials().filter(|dial| dial.at >= newest_at).count()
    }
}

impl KeyConflict {
    /// Returns true if a writer has a later key, and so cannot follow this node.
    pub(super) fn is_left_behind(self) -> bool {
        self.is_outdated && self.theirs > 0
    }

    /// Returns true if at least half of the writers have a later key.
    pub(super) fn lacks_majority(self) -> bool {
        self.is_outdated && self.theirs >= self.ours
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
        let [alone, with_others] = [1, 3].map(|ours| keys.conflict(|| ours, now).unwrap());
        assert!(alone.lacks_majority() && alone.may_be_outdated(true));
        assert!(with_others.is_left_behind() && !with_others.lacks_majority());
        assert!(keys.conflict(|| 1, now + REDIAL_LIMIT).is_none());
    }

    #[test]
    fn later_writers_outlast_their_dials_until_more_have_this_key() {
        let mut keys = OtherKeys::default();
        let now = Instant::now();
        for writer in [1, 2] {
            keys.on_dial(peer(writer), Some("new".into()), now);
        }
        assert_eq!(keys.count_later_writers(|| 1, false, now), 0);
        assert_eq!(keys.count_later_writers(|| 2, true, now), 0);
        assert_eq!(keys.count_later_writers(|| 1, true, now), 2);

        let later = now + REDIAL_LIMIT;
        assert_eq!(keys.count_later_writers(|| 2, false, later), 2);
        let conflict = keys.conflict(|| 2, later).unwrap();
        assert!(conflict.is_left_behind() && conflict.lacks_majority());

        assert_eq!(keys.count_later_writers(|| 3, false, later), 0);
        assert!(keys.conflict(|| 1, later).is_none());
    }

    #[test]
    fn stray_writer_that_restarts_with_new_ids_counts_once() {
        let mut keys = OtherKeys::default();
        let mut now = Instant::now();
        for id in 1..=4 {
            now += Duration::from_secs(1);
            keys.on_dial(peer(id), Some("new".into()), now);
            assert_eq!(keys.count_later_writers(|| 1, true, now), 0);
        }

        keys.on_dial(peer(3), Some("new".into()), now);
        assert_eq!(keys.count_later_writers(|| 1, true, now), 2);
    }

    #[test]
    fn reader_with_both_keys_is_no_rollback() {
        let mut keys = OtherKeys::default();
        keys.resume(2);
        keys.on_newer_key("new".into());
        assert_eq!(keys.count_later_writers(|| 1, true, Instant::now()), 2);
    }

    #[test]
    fn rollback_is_complete_once_no_writer_has_only_the_later_key() {
        let mut keys = OtherKeys::default();
        let now = Instant::now();
        keys.resume(5);
        keys.on_newer_key("new".into());
        keys.on_writer_with_both_keys();
        keys.on_dial(peer(1), Some("new".into()), now);
        assert_eq!(keys.count_later_writers(|| 2, true, now + REDIAL_LIMIT), 5);

        keys.on_writer_with_both_keys();
        assert_eq!(keys.count_later_writers(|| 3, true, now), 5);
        let later = now + REDIAL_LIMIT;
        assert_eq!(keys.count_later_writers(|| 3, true, later), 0);

        keys.on_dial(peer(2), Some("stray".into()), later);
        assert_eq!(keys.count_later_writers(|| 1, true, later), 0);
    }
}
