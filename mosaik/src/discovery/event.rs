//! Events about peers, for applications.

use super::entry::PeerEntry;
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
