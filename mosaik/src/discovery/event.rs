//! Events about peers, for applications.

use super::{
    entry::{PeerEntry, SignedPeerEntry},
    version::PeerEntryVersion,
};
use crate::id::PeerId;

/// A change to the known peers.
///
/// Every peer's events come in order: discovered once, updated at each newer version of its record
/// and whenever tickets that it names have arrived, departed once; then, if it comes back,
/// discovered again.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub enum Event {
    /// A peer was seen for the first time, or again after it had departed.
    PeerDiscovered(PeerEntry),
    /// A peer changed its record, or more of its [tickets](PeerEntry::tickets) are here.
    PeerUpdated(PeerEntry),
    /// A peer announced its departure, or was silent for `purge_after`.
    PeerDeparted(#[debug("{}", _0.fmt_short())] PeerId),
}

/// A node's announcement about itself, which programs can convert into an [`Event`].
#[doc(hidden)]
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "programs match on what is in it")]
pub enum AnnounceEvent {
    /// A peer's record has come.
    PeerEntryReceived(SignedPeerEntry),
    /// A peer announced its departure at this version of its record.
    PeerDeparted(#[debug("{}", _0.fmt_short())] PeerId, PeerEntryVersion),
}

impl From<AnnounceEvent> for Event {
    fn from(event: AnnounceEvent) -> Self {
        match event {
            AnnounceEvent::PeerEntryReceived(entry) => Self::PeerUpdated(entry.into_unsigned()),
            AnnounceEvent::PeerDeparted(peer, _) => Self::PeerDeparted(peer),
        }
    }
}
