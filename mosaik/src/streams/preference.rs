//! The choice of a consumer or caller among several eligible peers.

use crate::{discovery::PeerEntry, id::Tag};

/// A rule by which a consumer of a stream or a caller of a function chooses among peers.
///
/// Preferences can be combined: tags take precedence, in the order given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Preference {
    /// The peer with the shortest round trip.
    Nearest,
    /// All peers equally often.
    Spread,
    /// A peer with this tag, such as that of a region; any other while none has it.
    Tag(Tag),
}

/// The combined preferences of a consumer or caller.
#[derive(Clone, Debug, Default)]
pub(crate) struct Preferences {
    tags: Vec<Tag>,
    is_spread: bool,
}

impl Preferences {
    pub(crate) fn add(&mut self, preference: Preference) {
        match preference {
            Preference::Nearest => self.is_spread = false,
            Preference::Spread => self.is_spread = true,
            Preference::Tag(tag) => self.tags.push(tag),
        }
    }

    /// Returns true if round-trip times are ignored.
    pub(crate) fn is_spread(&self) -> bool {
        self.is_spread
    }

    /// The peer's rank by preferred tags; lower is better.
    pub(crate) fn rank(&self, entry: &PeerEntry) -> usize {
        let is_carried = |tag: &Tag| entry.tags().contains(tag);
        self.tags.iter().position(is_carried).unwrap_or(self.tags.len())
    }
}
