//! Checks and merges the updates that neighbours gossip.

use crate::{
    discovery::{
        catalog::{CatalogMergeOutcome, News, SyncItem},
        refusal::Refusal,
        shared::DiscoveryState,
    },
    id::PeerId,
};

/// The outcome of merging a gossiped update.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::discovery) struct GossipOutcome {
    pub(in crate::discovery) peer: PeerId,
    pub(in crate::discovery) merged: CatalogMergeOutcome,
    /// The update to forward to the other neighbours.
    pub(in crate::discovery) news: Option<News>,
}

/// As [`DiscoveryState::take`], for a gossiped update that will be forwarded. It is refused if
/// its peer is over the rate limit or if it carries unsigned data.
pub(in crate::discovery) fn merge_gossip(
    shared: &DiscoveryState,
    item: SyncItem,
) -> Result<GossipOutcome, Refusal> {
    let peer = shared.counted(inspect_news(shared, &item))?;
    let merged = shared.take(item)?;
    Ok(GossipOutcome { peer, merged, news: shared.take_news(&peer) })
}

/// Runs the checks that precede verification, and returns the peer that an update is about.
fn inspect_news(shared: &DiscoveryState, item: &SyncItem) -> Result<PeerId, Refusal> {
    // Ticket bodies are unsigned: any sender could add some and have all nodes forward them.
    if matches!(item, SyncItem::Entry(raw) if raw.has_tickets()) {
        return Err(Refusal::Malformed);
    }

    let peer = item.peer().ok_or(Refusal::Malformed)?;
    let known = shared.read(|state| state.id_of(&peer));
    // Prefer the catalog's copy of the id, because validating a key is slow.
    let peer = known.or_else(|| PeerId::from_bytes(&peer).ok()).ok_or(Refusal::Malformed)?;

    let now = shared.now();
    let may_gossip = shared.read(|state| state.may_gossip(&peer, now));
    if may_gossip { Ok(peer) } else { Err(Refusal::Flooded) }
}
