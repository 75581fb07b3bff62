//! The data behind discovery's lock: the catalog, its indexes and the fetches that it needs.

use std::collections::BTreeSet;

use iroh::{EndpointAddr, SecretKey};
use tokio::sync::Notify;

use crate::{
    discovery::{
        beat::Beat,
        catalog::{CatalogChange, CatalogState, PeerDeltas, PeerIndex},
        derived::NetworkTag,
        entry::{PeerEntry, SignedPeerEntry},
    },
    id::{FunctionId, GroupId, PeerId, StreamId},
};

/// The records and tickets to fetch directly from their peers.
#[derive(Debug, Default)]
pub(in crate::discovery) struct PeerFetchRequests {
    /// Peers that say that there is a newer version of their records.
    pub(in crate::discovery) entries: BTreeSet<PeerId>,
    /// Peers whose tickets are needed but missing.
    pub(in crate::discovery) tickets: BTreeSet<PeerId>,
}

/// The catalog, with its peers indexed by the streams, functions, groups and tags that they advertise.
pub(in crate::discovery) struct IndexedCatalog {
    pub(super) state: CatalogState,
    pub(super) wanted: PeerFetchRequests,
    streams: PeerIndex,
    functions: PeerIndex,
    groups: PeerIndex,
    tags: PeerIndex,
}

impl IndexedCatalog {
    pub(super) fn new(state: CatalogState) -> Self {
        Self {
            state,
            wanted: PeerFetchRequests::default(),
            streams: PeerIndex::of_streams(),
            functions: PeerIndex::of_functions(),
            groups: PeerIndex::of_groups(),
            tags: PeerIndex::of_tags(),
        }
    }

    /// Applies changes of the catalog to the indexes.
    pub(super) fn index(&mut self, changes: &[CatalogChange]) {
        for change in changes {
            self.streams.apply(change);
            self.functions.apply(change);
            self.groups.apply(change);
            self.tags.apply(change);
        }
    }

    pub(in crate::discovery) fn stream_peers(&mut self, stream: StreamId) -> PeerDeltas {
        self.streams.subscribe(stream, &self.state.catalog())
    }

    pub(in crate::discovery) fn function_peers(&mut self, function: FunctionId) -> PeerDeltas {
        self.functions.subscribe(function, &self.state.catalog())
    }

    pub(in crate::discovery) fn group_peers(&mut self, group: GroupId) -> PeerDeltas {
        self.groups.subscribe(group, &self.state.catalog())
    }

    pub(in crate::discovery) fn tagged_peers(&mut self, tag: crate::id::Tag) -> PeerDeltas {
        self.tags.subscribe(tag, &self.state.catalog())
    }

    pub(in crate::discovery) fn followed_streams(&self) -> BTreeSet<StreamId> {
        self.streams.followed()
    }

    /// Returns the addresses of the peers that this node could use.
    pub(in crate::discovery) fn used_peers(&self) -> Vec<EndpointAddr> {
        // Group members need no probes: their connections measure the round-trip time.
        self.state.visible.used_peers(&[&self.streams, &self.functions])
    }

    /// Schedules fetches of the tickets that connected peers name in new records. A hello delivers
    /// all of a peer's tickets, so readers expect later ones as well.
    pub(super) fn want_tickets_of_met(&mut self, changes: &[CatalogChange], wanted: &Notify) {
        let lacking = changes.iter().filter(|change| {
            let lacks_tickets = change.new.as_ref().is_some_and(PeerEntry::lacks_tickets);
            lacks_tickets && self.state.is_met(&change.peer)
        });
        let before = self.wanted.tickets.len();
        self.wanted.tickets.extend(lacking.map(|change| change.peer));
        if self.wanted.tickets.len() > before {
            wanted.notify_one();
        }
    }

    /// Returns this node's record, with a newly signed heartbeat if it needs one.
    pub(super) fn beating_local(
        &mut self,
        key: &SecretKey,
        tag: &NetworkTag,
        now: u64,
    ) -> SignedPeerEntry {
        let local = self.state.local();
        let interval = self.state.announce_interval();
        let is_recent = |time: u64| time.saturating_add(self.state.beat_step()) > now;
        let version = local.update_version();
        let is_alive = |beat: &Beat| {
            beat.version() == version && is_recent(beat.time()) && !self.state.has_outgrown(beat)
        };

        // A new record serves as a heartbeat, unless peers need the stretched interval or must
        // fetch the record.
        let is_enough = local.beat().is_none()
            && is_recent(version.update())
            && !self.state.is_large()
            && local.is_gossiped();
        if is_enough || local.beat().is_some_and(is_alive) {
            return local.clone();
        }

        let beat = Beat::sign(key, tag, version, now, interval);
        let local = local.clone().with_beat(Some(beat));
        self.state.set_local(local.clone());
        local
    }
}
