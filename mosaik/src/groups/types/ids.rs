//! The ids of members and incarnations.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    id::{GroupId, PeerId, UniqueId},
    util::fmt::ShortFmtExt,
};

/// A Raft node id: a peer id, and a random session number that identifies its log.
///
/// A node that has lost its log draws a new session number, and so is a new member.
#[derive(
    Clone,
    Copy,
    derive_more::Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
)]
#[debug("{self}")]
pub(crate) struct MemberId {
    peer: [u8; 32],
    session: u64,
}

impl MemberId {
    pub(crate) fn new(peer: &PeerId, session: u64) -> Self {
        Self { peer: *peer.as_bytes(), session }
    }

    /// Returns the peer id, or `None` if the bytes, which are untrusted, are not a valid public
    /// key.
    pub(crate) fn peer(&self) -> Option<PeerId> {
        PeerId::from_bytes(&self.peer).ok()
    }

    pub(crate) fn is_of(&self, peer: &PeerId) -> bool {
        self.peer == *peer.as_bytes()
    }

    /// Returns true if both ids belong to the same peer.
    pub(crate) fn is_same_peer(&self, other: &Self) -> bool {
        self.peer == other.peer
    }

    pub(crate) fn session(&self) -> u64 {
        self.session
    }
}

/// Only openraft's test suite creates member ids from numbers.
#[cfg(test)]
impl From<u64> for MemberId {
    fn from(number: u64) -> Self {
        let mut peer = [0; 32];
        peer[..8].copy_from_slice(&number.to_be_bytes());
        Self { peer, session: number }
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:08x}", UniqueId::from_bytes(self.peer).short(), self.session as u32)
    }
}

/// The id of an incarnation: one continuous Raft history of a group. An older one compares as
/// smaller.
#[derive(
    Clone,
    Copy,
    derive_more::Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
)]
#[debug("{self}")]
pub(crate) struct IncarnationId {
    created_us: u64,
    random: [u8; 16],
}

impl IncarnationId {
    /// `created_us`: microseconds since 1970 by the founder's clock.
    pub(crate) fn new(created_us: u64, random: [u8; 16]) -> Self {
        Self { created_us, random }
    }
}

impl IncarnationId {
    /// Returns the founding time by the founder's clock, in milliseconds since 1970.
    pub(crate) fn founded_ms(&self) -> u64 {
        self.created_us / 1000
    }
}

impl fmt::Display for IncarnationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.random[..4].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Breaks ties between the nodes that could found or lead a group: the lowest value wins. It differs from
/// group to group, so that no node wins in all.
pub(crate) fn precedence(group: &GroupId, peer: &PeerId) -> UniqueId {
    group.derive(peer.as_bytes())
}
