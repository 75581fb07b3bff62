//! Collects the digests of confirmed members, and finds the one that counts. Nothing here does I/O.

use std::collections::{BTreeMap, VecDeque};

use super::messages::{CheckpointId, ReplicaDigest};
use crate::{groups::types::majority::majority, id::PeerId};

/// The number of checkpoints whose digests are kept; beyond it the oldest is dropped.
pub(super) const KEPT: usize = 8;

/// The digests of the last checkpoints, this member's and the others'.
#[derive(Debug, Default)]
pub(crate) struct DigestTable(pub(super) VecDeque<(CheckpointId, BTreeMap<PeerId, ReplicaDigest>)>);

impl DigestTable {
    /// Records a digest. Returns the peers that can now be compared with `me`, and differ.
    pub(crate) fn add(
        &mut self,
        me: PeerId,
        peer: PeerId,
        id: CheckpointId,
        digest: ReplicaDigest,
    ) -> Vec<PeerId> {
        let position = self.0.iter().position(|(known, _)| *known == id).unwrap_or_else(|| {
            if self.0.len() >= KEPT {
                self.0.pop_front();
            }
            self.0.push_back((id, BTreeMap::new()));
            self.0.len() - 1
        });

        let digests = &mut self.0[position].1;
        digests.insert(peer, digest);

        let Some(own) = digests.get(&me) else { return Vec::new() };
        let new =
            digests.iter().filter(|(other, _)| **other != me && (peer == me || **other == peer));
        new.filter(|(_, theirs)| theirs.state != own.state).map(|(other, _)| *other).collect()
    }

    pub(crate) fn get(&self, id: CheckpointId, peer: &PeerId) -> Option<ReplicaDigest> {
        let (_, digests) = self.0.iter().find(|(known, _)| *known == id)?;
        digests.get(peer).copied()
    }
}

/// Returns the digest of a majority of the `voters`, or else the leader's `own`; `None` while that is
/// open. `others` has the digests of the other voters, and `None` for each that is still expected.
pub(crate) fn agreed_digest(
    own: ReplicaDigest,
    others: &[Option<ReplicaDigest>],
    voters: usize,
) -> Option<ReplicaDigest> {
    #[cfg(any(test, feature = "faults"))]
    if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::OverrulesMajority) {
        return Some(own);
    }

    let votes = |digest: &ReplicaDigest| {
        others.iter().flatten().filter(|other| other.state == digest.state).count()
    };
    let rival =
        others.iter().flatten().copied().filter(|other| other.state != own.state).max_by_key(votes);
    let against = rival.as_ref().map_or(0, votes);
    if against >= majority(voters) {
        return rival;
    }

    let expected = others.iter().filter(|other| other.is_none()).count();
    (against + expected < majority(voters)).then_some(own)
}
