//! The choice of a consumer or caller among several eligible peers.

use crate::{
    discovery::PeerEntry,
    id::{PeerId, Tag},
};

/// A rule by which a consumer of a stream or a caller of a function chooses among peers.
///
/// Preferences can be combined: `Local` takes precedence, and then tags, in the order given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Preference {
    /// The peer with the shortest round trip.
    Nearest,
    /// All peers equally often.
    Spread,
    /// A peer with this tag, such as that of a region; any other while none has it.
    Tag(Tag),
    /// This node's own handler or producer. Otherwise that is the last choice.
    Local,
}

/// The combined preferences of a consumer or caller.
#[derive(Clone, Debug, Default)]
pub(crate) struct Preferences {
    tags: Vec<Tag>,
    is_spread: bool,
    is_local: bool,
    /// This node.
    local: Option<PeerId>,
}

impl Preferences {
    pub(crate) fn add(&mut self, preference: Preference) {
        match preference {
            Preference::Nearest => self.is_spread = false,
            Preference::Spread => self.is_spread = true,
            Preference::Tag(tag) => self.tags.push(tag),
            Preference::Local => self.is_local = true,
        }
    }

    /// Returns these preferences as those of the node `local`.
    pub(crate) fn at(self, local: PeerId) -> Self {
        Self { local: Some(local), ..self }
    }

    /// Returns true for this node, unless it is preferred.
    pub(crate) fn is_last_choice(&self, peer: &PeerId) -> bool {
        self.local.as_ref() == Some(peer) && !self.is_local
    }

    /// Returns true if round-trip times are ignored.
    pub(crate) fn is_spread(&self) -> bool {
        self.is_spread
    }

    /// The peer's rank; lower is better.
    pub(crate) fn rank(&self, entry: &PeerEntry) -> usize {
        if self.local.as_ref() == Some(entry.id()) {
            return if self.is_local { 0 } else { usize::MAX };
        }

        let is_carried = |tag: &Tag| entry.tags().contains(tag);
        1 + self.tags.iter().position(is_carried).unwrap_or(self.tags.len())
    }
}
