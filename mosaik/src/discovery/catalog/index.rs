//! Indexes of peers by stream, function, group or tag.

mod peers;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::OptionFuture;
use imbl::ordmap::DiffItem;
use tokio::sync::watch;

use self::peers::{IndexedPeers, IndexedRecord};
use super::{Catalog, CatalogChange};
use crate::{
    discovery::entry::PeerEntry,
    id::{PeerId, UniqueId},
};

/// Maps each watched stream, function, group or tag to the peers that advertise it. One index covers one
/// of those kinds.
#[derive(Debug)]
pub(crate) struct PeerIndex {
    /// Selects the indexed ids from a record.
    things: fn(&PeerEntry) -> &BTreeSet<UniqueId>,
    watched: BTreeMap<UniqueId, watch::Sender<IndexedPeers>>,
}

impl PeerIndex {
    /// Creates an index of stream producers.
    pub(crate) fn of_streams() -> Self {
        Self { things: PeerEntry::streams, watched: BTreeMap::new() }
    }

    /// Creates an index of the peers that serve functions.
    pub(crate) fn of_functions() -> Self {
        Self { things: PeerEntry::functions, watched: BTreeMap::new() }
    }

    /// Creates an index of group members.
    pub(crate) fn of_groups() -> Self {
        Self { things: PeerEntry::groups, watched: BTreeMap::new() }
    }

    pub(crate) fn of_tags() -> Self {
        Self { things: PeerEntry::tags, watched: BTreeMap::new() }
    }

    /// Watches the peers that advertise an id, starting from `catalog`.
    pub(crate) fn subscribe(&mut self, thing: UniqueId, catalog: &Catalog) -> PeerDeltas {
        self.watched.retain(|_, sender| !sender.is_closed());
        let sender = self.watched.entry(thing).or_insert_with(|| {
            let having = catalog.peers().filter(|entry| (self.things)(entry).contains(&thing));
            let mut peers = IndexedPeers::default();
            for entry in having {
                peers.insert(*entry.id(), IndexedRecord::new(entry.clone()));
            }
            watch::Sender::new(peers)
        });

        let receiver = sender.subscribe();
        let seen = IndexedPeers::default();
        PeerDeltas {
            receiver,
            seen,
            begun: false,
            thing,
            things: self.things,
            local: None,
            second: None,
        }
    }

    pub(crate) fn apply(&mut self, change: &CatalogChange) {
        if self.watched.is_empty() {
            return;
        }

        let none = BTreeSet::new();
        let [old, new] = [&change.old, &change.new]
            .map(|entry| entry.as_ref().map_or(&none, |entry| (self.things)(entry)));
        for thing in old.union(new) {
            let Some(sender) = self.watched.get(thing) else { continue };
            let has_it = new.contains(thing) && !change.hidden;
            let entry = if has_it { change.new.as_ref() } else { None };
            sender.send_modify(|peers| {
                let measured = peers.get(&change.peer).map_or(0, |listed| listed.measured);
                let measured = measured.wrapping_add(u32::from(change.measured));
                match entry {
                    Some(entry) => {
                        let listed = IndexedRecord { entry: entry.clone(), measured };
                        peers.insert(change.peer, listed);
                    }
                    None => peers.remove(&change.peer),
                }
            });
        }
    }

    /// Returns the watched ids.
    pub(crate) fn followed(&self) -> BTreeSet<UniqueId> {
        let followed = self.watched.iter().filter(|(_, sender)| !sender.is_closed());
        followed.map(|(thing, _)| *thing).collect()
    }

    /// Returns true if the peer advertises a watched id.
    pub(crate) fn is_used(&self, entry: &PeerEntry) -> bool {
        let is_open = |sender: &watch::Sender<IndexedPeers>| !sender.is_closed();
        !self.watched.is_empty()
            && (self.things)(entry).iter().any(|thing| self.watched.get(thing).is_some_and(is_open))
    }
}

/// A change among the producers of a stream, or the members of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerDelta {
    /// A peer joined the set.
    Added(PeerEntry),
    /// A peer in the set changed its record, or the round-trip time to it changed.
    Updated(PeerEntry),
    /// A peer left the set or the catalog.
    Removed(PeerId),
}

/// Reports changes to the producers of one stream or the members of one group. This node is
/// left out, unless [`PeerDeltas::with_local`] adds it.
///
/// A slow reader gets the net change since its last read; nothing queues up.
#[derive(Debug)]
pub(crate) struct PeerDeltas {
    receiver: watch::Receiver<IndexedPeers>,
    seen: IndexedPeers,
    begun: bool,
    thing: UniqueId,
    things: fn(&PeerEntry) -> &BTreeSet<UniqueId>,
    /// This node's record, and the version that was last reported as in the set.
    local: Option<(watch::Receiver<PeerEntry>, Option<PeerEntry>)>,
    /// Another id whose peers are in the set too.
    second: Option<(UniqueId, watch::Receiver<IndexedPeers>)>,
}

impl PeerDeltas {
    /// Reports this node too, whose record is in `local`.
    pub(crate) fn with_local(self, local: watch::Receiver<PeerEntry>) -> Self {
        Self { local: Some((local, None)), ..self }
    }

    /// Adds the peers of another id of the same index.
    pub(crate) fn or(self, other: Option<Self>) -> Self {
        Self { second: other.map(|other| (other.thing, other.receiver)), ..self }
    }

    /// Waits for changes: the first call answers at once with all peers known so far, even
    /// if there are none. `None` once the node has shut down. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Vec<PeerDelta>> {
        loop {
            if self.begun {
                let local =
                    OptionFuture::from(self.local.as_mut().map(|(record, _)| record.changed()));
                let second =
                    OptionFuture::from(self.second.as_mut().map(|(_, peers)| peers.changed()));
                tokio::select! {
                    biased;
                    changed = self.receiver.changed() => changed.ok()?,
                    Some(changed) = local => changed.ok()?,
                    Some(changed) = second => changed.ok()?,
                }
            }

            let first = !std::mem::replace(&mut self.begun, true);
            let mut deltas = self.catch_up();
            deltas.extend(self.local_delta());
            if first || !deltas.is_empty() {
                return Some(deltas);
            }
        }
    }

    fn local_delta(&mut self) -> Option<PeerDelta> {
        let (record, listed) = self.local.as_mut()?;
        let record = record.borrow_and_update().clone();
        let things = (self.things)(&record);
        let has_second = self.second.as_ref().is_some_and(|(thing, _)| things.contains(thing));
        let now = (has_second || things.contains(&self.thing)).then_some(record);

        match (std::mem::replace(listed, now.clone()), now) {
            (None, Some(now)) => Some(PeerDelta::Added(now)),
            (Some(before), Some(now)) if before != now => Some(PeerDelta::Updated(now)),
            (Some(before), None) => Some(PeerDelta::Removed(*before.id())),
            _ => None,
        }
    }

    fn catch_up(&mut self) -> Vec<PeerDelta> {
        let mut now = self.receiver.borrow_and_update().clone();
        if let Some((_, second)) = &mut self.second {
            for (peer, listed) in second.borrow_and_update().to_map() {
                now.insert(peer, listed);
            }
        }

        let before = self.seen.to_map();
        let after = now.to_map();
        let deltas = before
            .diff(&after)
            .map(|item| match item {
                DiffItem::Add(_, listed) => PeerDelta::Added(listed.entry.clone()),
                DiffItem::Update { new: (_, listed), .. } => {
                    PeerDelta::Updated(listed.entry.clone())
                }
                DiffItem::Remove(peer, _) => PeerDelta::Removed(*peer),
            })
            .collect();

        self.seen = now;
        deltas
    }
}
