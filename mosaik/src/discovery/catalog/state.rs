//! The catalog's state machine. It takes updates and a date, keeps the newest data and emits
//! effects. It uses no clock, I/O or randomness.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    time::Duration,
};

use imbl::OrdMap;
use iroh::EndpointAddr;

use super::{
    Catalog, PeerIndex,
    capacity::{CatalogCapacity, CatalogLimits, RetentionPriority},
    known::{CatalogPeer, News, PeerMergeOutcome},
    round_trips::RoundTrips,
    rules::Rules,
    update::{CatalogChange, CatalogMergeOutcome, Effects, PeerUpdate, RetentionHints},
};
use crate::{
    discovery::{
        beat::Beat,
        entry::{PeerEntry, RawPeerId, SignedPeerEntry},
        event::Event,
        refusal::Refusal,
        rtt::Estimate,
        version::{PeerEntryVersion, span_micros},
    },
    id::PeerId,
};

/// The most peers that a catalog holds. Beyond it, peers are dropped or refused in the same order
/// as for the size limit, `rules::MAX_BYTES`.
const MAX_PEERS: usize = 50_000;
/// Heartbeats closer together than the announce interval divided by this are redundant.
const BEAT_STEPS: u64 = 4;

/// A node's full knowledge of its peers. [`CatalogState::catalog`] returns the visible part.
#[derive(Debug)]
pub(crate) struct CatalogState {
    rules: Rules,
    local: SignedPeerEntry,
    known: BTreeMap<PeerId, CatalogPeer>,
    signed: OrdMap<PeerId, SignedPeerEntry>,
    unsigned: OrdMap<PeerId, PeerEntry>,
    rtts: RoundTrips,
    capacity: CatalogCapacity,
    /// One item for each known peer, at its next expiry or earlier.
    expiries: BinaryHeap<Reverse<(u64, PeerId)>>,
    /// If true, peers are visible only after [`CatalogState::apply_verdict`] has admitted them.
    pub(super) gated: bool,
    /// The date of each peer's next validation.
    pub(super) passes: BTreeSet<(u64, PeerId)>,
}

impl CatalogState {
    pub(crate) fn new(rules: Rules, local: SignedPeerEntry) -> Self {
        Self {
            rules,
            local,
            known: BTreeMap::new(),
            signed: OrdMap::new(),
            unsigned: OrdMap::new(),
            rtts: RoundTrips::default(),
            capacity: CatalogCapacity::default(),
            expiries: BinaryHeap::new(),
            gated: false,
            passes: BTreeSet::new(),
        }
    }

    pub(crate) fn local(&self) -> &SignedPeerEntry {
        &self.local
    }

    pub(crate) fn set_local(&mut self, local: SignedPeerEntry) {
        self.local = local;
    }

    pub(crate) fn catalog(&self) -> Catalog {
        let (signed, unsigned) = (self.signed.clone(), self.unsigned.clone());
        Catalog::new(self.local.clone(), signed, unsigned, self.rtts.slow().clone())
    }

    /// The version of a peer's record.
    pub(crate) fn version(&self, peer: &PeerId) -> Option<PeerEntryVersion> {
        self.known.get(peer)?.entry().map(|entry| entry.update_version())
    }

    /// Returns the signed record of a peer or this node with its last heartbeat, ready to send.
    pub(crate) fn record(&self, peer: &PeerId) -> Option<SignedPeerEntry> {
        if peer == self.local.id() {
            return Some(self.local.clone());
        }
        let known = self.known.get(peer)?;
        Some(known.entry()?.clone().with_beat(known.beat().cloned()))
    }

    /// Returns the id for a received key, if it belongs to a known peer or to this node.
    pub(crate) fn id_of(&self, peer: &RawPeerId) -> Option<PeerId> {
        let me = self.local.id();
        if peer == me.as_bytes() {
            return Some(*me);
        }
        self.known.get_key_value(peer).map(|(peer, _)| *peer)
    }

    /// Returns true if this is the last heartbeat that is known of its peer.
    pub(crate) fn is_known(&self, beat: &Beat) -> bool {
        self.known.get(beat.peer()).and_then(CatalogPeer::beat) == Some(beat)
    }

    /// Returns true if the network's size makes heartbeats less frequent than configured.
    pub(crate) fn is_large(&self) -> bool {
        self.rules.is_stretched(self.size())
    }

    /// Returns true if the last that is known of the peer is its departure.
    pub(crate) fn has_departed(&self, peer: &PeerId) -> bool {
        let known = self.known.get(peer);
        known.is_some_and(|known| known.departure().is_some() && known.entry().is_none())
    }

    pub(crate) fn unsigned(&self, peer: &PeerId) -> Option<&PeerEntry> {
        self.unsigned.get(peer)
    }

    /// Returns the date at which a peer's heartbeat becomes overdue, in microseconds since 1970.
    pub(crate) fn missed_at(&self, peer: &PeerId) -> Option<u64> {
        let known = self.known.get(peer)?;
        let interval = known.beat().map_or(0, Beat::interval);
        let suspicion = self.rules.suspicion(interval, self.size());
        known.entry().map(|_| known.alive_at().saturating_add(suspicion))
    }

    /// Returns the date at which a silent peer is purged, in microseconds since 1970.
    pub(crate) fn purged_at(&self, peer: &PeerId) -> Option<u64> {
        let known = self.known.get(peer).filter(|known| known.entry().is_some())?;
        Some(known.silent_at(&self.rules, self.size()))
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
    pub(crate) fn sample_rtt(&mut self, peer: &PeerId, sample: Duration, effects: &mut Effects) {
        let signed = self.signed.get(peer).map(SignedPeerEntry::entry);
        let Some(entry) = signed.or_else(|| self.unsigned.get(peer)).cloned() else { return };
        if self.rtts.sample(peer, sample, self.rules.max_rtt) {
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

    /// Returns true if the peer's heartbeat names a record version that this node lacks.
    pub(crate) fn is_missing(&self, peer: &PeerId) -> bool {
        self.known.get(peer).is_some_and(CatalogPeer::is_missing)
    }

    /// Returns this node's announce interval, which is longer in a large network.
    pub(crate) fn announce_interval(&self) -> Duration {
        self.rules.interval(self.size())
    }

    /// Returns the number of nodes, including this one.
    fn size(&self) -> usize {
        self.signed.len() + 1
    }

    pub(super) fn known(&self) -> &BTreeMap<PeerId, CatalogPeer> {
        &self.known
    }

    pub(super) fn known_mut(&mut self, peer: &PeerId) -> Option<&mut CatalogPeer> {
        self.known.get_mut(peer)
    }

    /// Merges an update with default priority; see [`CatalogState::merge_with`].
    pub(crate) fn merge(
        &mut self,
        input: PeerUpdate,
        now: u64,
        effects: &mut Effects,
    ) -> Result<CatalogMergeOutcome, Refusal> {
        self.merge_with(RetentionHints::default(), input, now, effects)
    }

    /// Merges an update. Its validity depends only on the update and the date. The newest of each
    /// kind is kept, whatever the order of arrival, while capacity allows: see
    /// [`CatalogCapacity::victims`].
    pub(crate) fn merge_with(
        &mut self,
        claim: RetentionHints,
        input: PeerUpdate,
        now: u64,
        effects: &mut Effects,
    ) -> Result<CatalogMergeOutcome, Refusal> {
        let peer = *input.peer();
        if peer == *self.local.id() {
            let latest = self.rules.latest(now);
            if self.is_superseded_by(&input) && input.latest_date() <= latest {
                effects.newer_self = Some(input.version().start());
            }
            return Err(Refusal::OwnId);
        }
        input.check_dates(now, &self.rules, self.size())?;
        let mut known = self.known.get(&peer).cloned().unwrap_or_default();
        known.is_met |= claim.is_met;
        let joined = match input {
            PeerUpdate::Entry(entry) => {
                known.forget_after(self.rules.latest(now));
                if let Some(beat) = entry.beat() {
                    known.join_beat(beat.clone());
                }
                known.join_entry(entry.with_network_id(self.rules.network_id))
            }
            PeerUpdate::Beat(beat) => known.join_beat(beat),
            PeerUpdate::Departure(departure) => known.join_departure(departure),
        };
        let missing = known.is_missing();
        self.evict_for(&peer, &known, claim.is_admitted, effects)?;
        self.known.insert(peer, known);
        self.queue_expiry(peer);
        self.update_capacity(peer);
        self.update_visible(peer, effects);
        match joined {
            PeerMergeOutcome::Older => Err(Refusal::Stale),
            _ if missing => Ok(CatalogMergeOutcome::Missing(peer)),
            PeerMergeOutcome::New => Ok(CatalogMergeOutcome::New),
            PeerMergeOutcome::Known => Ok(CatalogMergeOutcome::Known),
        }
    }

    /// Marks a peer as connected or disconnected.
    pub(crate) fn set_met(&mut self, peer: &PeerId, is_met: bool) {
        if let Some(known) = self.known.get_mut(peer)
            && known.is_met != is_met
        {
            known.is_met = is_met;
            self.update_capacity(*peer);
        }
    }

    /// Returns true if a peer is connected, or was a moment ago.
    pub(crate) fn is_met(&self, peer: &PeerId) -> bool {
        self.known.get(peer).is_some_and(|known| known.is_met)
    }

    /// Marks exactly these peers as connected.
    pub(crate) fn set_all_met(&mut self, met: &BTreeSet<PeerId>) {
        let differ = self.known.iter().filter(|(peer, known)| known.is_met != met.contains(*peer));
        for peer in differ.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            self.set_met(&peer, met.contains(&peer));
        }
    }

    fn priority(&self, known: &CatalogPeer, is_admitted: bool) -> RetentionPriority {
        match known.entry() {
            None => RetentionPriority::Trace,
            Some(_) if !is_admitted && !self.is_admitted_peer(known) => RetentionPriority::Outside,
            Some(_) if known.is_met => RetentionPriority::Met,
            Some(_) => RetentionPriority::Indirect,
        }
    }

    /// Drops other peers until `known` fits. Fails with `Refusal::Full` if too few can be dropped.
    pub(super) fn evict_for(
        &mut self,
        peer: &PeerId,
        known: &CatalogPeer,
        is_admitted: bool,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let limits = CatalogLimits { bytes: self.rules.max_bytes, peers: MAX_PEERS };
        let priority = self.priority(known, is_admitted);
        let victims = self.capacity.victims(peer, priority, known.entry_bytes(), limits);
        for victim in victims.ok_or(Refusal::Full)? {
            if let Some(known) = self.known.remove(&victim) {
                tracing::debug!(peer = %victim.fmt_short(), "catalog is full; dropping the peer");
                self.forget_pass(victim, &known);
            }
            self.update_capacity(victim);
            self.update_visible(victim, effects);
        }
        Ok(())
    }

    /// Updates the capacity accounting for a peer.
    pub(super) fn update_capacity(&mut self, peer: PeerId) {
        let known = self.known.get(&peer);
        let key = known.map(|known| (self.priority(known, false), known.entry_bytes()));
        self.capacity.set(peer, key);
    }

    /// Overrides the catalog's size limit.
    #[cfg(test)]
    pub(crate) fn set_max_bytes(&mut self, max_bytes: usize) {
        self.rules.max_bytes = max_bytes;
    }

    /// Returns true if an update with this node's id is newer than this node's own record.
    fn is_superseded_by(&self, own: &PeerUpdate) -> bool {
        let is_other = matches!(own, PeerUpdate::Entry(entry) if entry.supersedes(&self.local));
        is_other || own.version() > self.local.update_version()
    }

    /// Returns the update about a peer not yet gossiped, and marks it as gossiped. Each update is
    /// thus forwarded once, however many different messages contain it.
    pub(crate) fn take_news(&mut self, peer: &PeerId, now: u64) -> Option<News> {
        let step = self.beat_step();
        self.known.get_mut(peer)?.take_news(now, &self.rules, step)
    }

    /// Returns the smallest gap between two heartbeats for which the later one is sent, in
    /// microseconds.
    pub(crate) fn beat_step(&self) -> u64 {
        span_micros(self.announce_interval()) / BEAT_STEPS
    }

    /// Returns true if the network has grown so much that `beat` names too short an interval.
    pub(crate) fn has_outgrown(&self, beat: &Beat) -> bool {
        super::rules::has_outgrown(
            span_micros(self.announce_interval()),
            beat.interval(),
            &self.rules,
        )
    }

    /// Returns true if the rate limit allows gossip about a peer.
    pub(crate) fn may_gossip(&self, peer: &PeerId, now: u64) -> bool {
        self.known.get(peer).is_none_or(|known| known.may_gossip(now, &self.rules))
    }

    /// Adds a record that only this node knows; returns whether that changed anything.
    pub(crate) fn insert_unsigned(&mut self, entry: PeerEntry, effects: &mut Effects) -> bool {
        let peer = *entry.id();
        if peer == *self.local.id()
            || !entry.is_of(&self.rules.tag)
            || self.signed.contains_key(&peer)
            || self.unsigned.get(&peer) == Some(&entry)
        {
            return false;
        }
        let entry = entry.with_network_id(self.rules.network_id);
        let old = self.unsigned.insert(peer, entry.clone());
        effects.changes.push(self.change(peer, old, Some(entry)));
        true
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

    /// Drops peers that were silent for too long, and departures that have been remembered long
    /// enough.
    pub(crate) fn purge(&mut self, now: u64, effects: &mut Effects) {
        self.expire_passes(now, effects);
        let size = self.size();
        while let Some(Reverse((time, peer))) = self.expiries.peek().copied()
            && time < now
        {
            self.expiries.pop();
            let Some(known) = self.known.get_mut(&peer) else { continue };
            if known.queued != Some(time) {
                continue;
            }
            known.queued = None;
            if known.expire(now, &self.rules, size).is_none() {
                self.known.remove(&peer);
            } else {
                self.queue_expiry(peer);
            }
            self.update_capacity(peer);
            self.update_visible(peer, effects);
        }
    }

    /// Handles a backward clock jump. Data now dated in the future stays until its peer sends an
    /// update or the purge timeout passes.
    pub(crate) fn set_back(&mut self, now: u64) {
        let latest = self.rules.latest(now);
        let recheck_at = now.saturating_add(self.rules.patience(0, self.size()));
        let ahead = self.known.iter_mut().filter(|(_, known)| known.alive_at() > latest);
        for (peer, known) in ahead {
            known.queued = Some(recheck_at);
            self.expiries.push(Reverse((recheck_at, *peer)));
        }
    }

    /// Returns the date after which [`CatalogState::purge`] may have work.
    pub(crate) fn next_expiry(&self) -> Option<u64> {
        let silence = self.expiries.peek().map(|Reverse((time, _))| *time);
        let pass = self.passes.first().map(|(time, _)| *time);
        [silence, pass].into_iter().flatten().min()
    }

    /// Makes sure that the queue has an item for the peer that is not too late.
    fn queue_expiry(&mut self, peer: PeerId) {
        let size = self.size();
        let Some(known) = self.known.get_mut(&peer) else { return };
        let Some(deadline) = known.deadline(&self.rules, size) else {
            // Nothing of the update was kept.
            self.known.remove(&peer);
            return;
        };
        if known.queued.is_none_or(|queued| deadline < queued) {
            known.queued = Some(deadline);
            self.expiries.push(Reverse((deadline, peer)));
        }
    }

    /// Updates the visible catalog from a peer's state, and emits the resulting events.
    pub(super) fn update_visible(&mut self, peer: PeerId, effects: &mut Effects) {
        if self.needs_validation(&peer) {
            // The visible record stays unchanged until the verdict.
            effects.to_validate.push(peer);
            return;
        }
        let known = self.known.get(&peer).filter(|known| self.is_admitted_peer(known));
        let new = known.and_then(CatalogPeer::entry);
        let old = self.signed.get(&peer);
        let is_same = match (old, new) {
            (Some(old), Some(new)) => old.shows_the_same_as(new),
            (old, new) => old.is_none() && new.is_none(),
        };
        if is_same {
            return;
        }
        let old = old.map(|entry| entry.entry().clone());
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
}
