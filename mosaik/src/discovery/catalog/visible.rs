//! The peers that a node's catalog shows, and the changes and events that follow from them.

use std::{collections::VecDeque, time::Duration};

use imbl::OrdMap;
use iroh::EndpointAddr;

use super::{
    Catalog, PeerIndex,
    round_trips::RoundTrips,
    update::{CatalogChange, Effects},
};
use crate::{
    discovery::{
        entry::{PeerEntry, SignedPeerEntry},
        event::Event,
        rtt::Estimate,
    },
    id::{NetworkId, PeerId},
};

/// The most departed peers whose names are kept. Beyond it, the oldest is forgotten.
const MAX_NAMES: usize = 1024;

/// The records of admitted and of inserted peers, with their round-trip times.
#[derive(Debug, Default)]
pub(crate) struct VisiblePeers {
    signed: OrdMap<PeerId, SignedPeerEntry>,
    unsigned: OrdMap<PeerId, PeerEntry>,
    rtts: RoundTrips,
    /// The label `name` of peers that are no longer shown, oldest first.
    pub(crate) departed_names: VecDeque<(PeerId, String)>,
}

impl VisiblePeers {
    pub(super) fn catalog(&self, local: SignedPeerEntry) -> Catalog {
        Catalog::new(local, self.signed.clone(), self.unsigned.clone(), self.rtts.slow().clone())
    }

    pub(super) fn signed_count(&self) -> usize {
        self.signed.len()
    }

    /// Shows a peer's signed record, or hides the peer.
    pub(super) fn set_signed(
        &mut self,
        peer: PeerId,
        new: Option<&SignedPeerEntry>,
        effects: &mut Effects,
    ) {
        let old = self.signed.get(&peer);
        let is_same = match (old, new) {
            (Some(old), Some(new)) => old.shows_the_same_as(new),
            (old, new) => old.is_none() && new.is_none(),
        };
        if is_same {
            return;
        }

        let old = old.map(|entry| entry.entry().clone());
        if new.is_none()
            && let Some(name) = old.as_ref().and_then(|entry| entry.label("name"))
        {
            self.departed_names.push_back((peer, name.into()));
            if self.departed_names.len() > MAX_NAMES {
                self.departed_names.pop_front();
            }
        }

        let new = new.cloned();
        effects.events.push(match (&old, &new) {
            (None, Some(entry)) => Event::PeerDiscovered(entry.entry().clone()),
            (Some(_), Some(entry)) => Event::PeerUpdated(entry.entry().clone()),
            (_, None) => Event::PeerDeparted(peer),
        });

        let replaced = match new.is_some() {
            true => self.unsigned.remove(&peer),
            false => None,
        };
        let shown = new.as_ref().map(|entry| entry.entry().clone());
        effects.changes.push(self.change(peer, old.or(replaced), shown));

        if new.is_none() {
            self.rtts.remove(&peer);
        }
        match new {
            Some(entry) => self.signed.insert(peer, entry),
            None => self.signed.remove(&peer),
        };
    }

    /// Shows an unsigned record unless the peer has a signed one. Returns true if it is new.
    pub(super) fn insert_unsigned(
        &mut self,
        entry: PeerEntry,
        network: NetworkId,
        effects: &mut Effects,
    ) -> bool {
        let peer = *entry.id();
        if self.signed.contains_key(&peer) || self.unsigned.get(&peer) == Some(&entry) {
            return false;
        }

        let entry = entry.with_network_id(network);
        let old = self.unsigned.insert(peer, entry.clone());
        effects.changes.push(self.change(peer, old, Some(entry)));
        true
    }

    pub(crate) fn unsigned(&self, peer: &PeerId) -> Option<&PeerEntry> {
        self.unsigned.get(peer)
    }

    fn change(
        &self,
        peer: PeerId,
        old: Option<PeerEntry>,
        new: Option<PeerEntry>,
    ) -> CatalogChange {
        CatalogChange { peer, old, new, hidden: self.rtts.slow().contains(&peer), measured: false }
    }

    /// The round-trip time to a peer, as it was measured last.
    pub(crate) fn rtt(&self, peer: &PeerId) -> Option<Duration> {
        self.rtts.get(peer).map(Estimate::smoothed)
    }

    /// Returns the round-trip time last reported to watchers.
    pub(crate) fn reported_rtt(&self, peer: &PeerId) -> Option<Duration> {
        self.rtts.get(peer).map(Estimate::reported)
    }

    /// Adds a round-trip time sample. Emits a change if the estimate moved noticeably or crossed
    /// `max_rtt`.
    pub(super) fn sample_rtt(
        &mut self,
        peer: &PeerId,
        sample: Duration,
        max_rtt: Option<Duration>,
        effects: &mut Effects,
    ) {
        let signed = self.signed.get(peer).map(SignedPeerEntry::entry);
        let Some(entry) = signed.or_else(|| self.unsigned.get(peer)).cloned() else { return };
        if self.rtts.sample(peer, sample, max_rtt) {
            let change = self.change(*peer, Some(entry.clone()), Some(entry));
            effects.changes.push(CatalogChange { measured: true, ..change });
        }
    }

    /// Returns the peers that advertise an id watched in `indexes`, including those beyond
    /// `max_rtt`.
    pub(crate) fn used_peers(&self, indexes: &[&PeerIndex]) -> Vec<EndpointAddr> {
        let signed = self.signed.values().map(SignedPeerEntry::entry);
        let is_used = |entry: &&PeerEntry| indexes.iter().any(|index| index.is_used(entry));
        let used = signed.chain(self.unsigned.values()).filter(is_used);
        used.map(|entry| entry.address().clone()).collect()
    }

    /// Removes a record that only this node knows.
    pub(crate) fn remove_unsigned(&mut self, peer: &PeerId, effects: &mut Effects) -> bool {
        let old = self.unsigned.remove(peer);
        let removed = old.is_some();
        if removed {
            self.rtts.remove(peer);
            effects.changes.push(self.change(*peer, old, None));
        }
        removed
    }

    /// Removes all records that only this node knows.
    pub(crate) fn clear_unsigned(&mut self, effects: &mut Effects) -> bool {
        let unsigned = std::mem::take(&mut self.unsigned);
        let removed = !unsigned.is_empty();
        unsigned.keys().for_each(|peer| self.rtts.remove(peer));
        let changes = unsigned.into_iter().map(|(peer, old)| self.change(peer, Some(old), None));
        effects.changes.extend(changes);
        removed
    }
}
