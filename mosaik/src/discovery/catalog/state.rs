//! The catalog's state machine. It takes updates and a date, keeps the newest data and emits
//! effects. It uses no clock, I/O or randomness.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    time::Duration,
};

use jiff::Timestamp;

use super::{
    Catalog,
    capacity::{CatalogCapacity, CatalogLimits},
    gate::PeerAdmissions,
    known::{CatalogPeer, News, PeerMergeOutcome},
    rules::Rules,
    update::{CatalogMergeOutcome, Effects, PeerUpdate, RetentionHints},
    visible::VisiblePeers,
};
use crate::{
    discovery::{
        beat::Beat,
        credential::{Denial, Ticket, Verdict},
        entry::{PeerEntry, RawPeerId, SignedPeerEntry},
        refusal::Refusal,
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
    pub(crate) visible: VisiblePeers,
    capacity: CatalogCapacity,
    /// One item for each known peer, at its next expiry or earlier.
    expiries: BinaryHeap<Reverse<(u64, PeerId)>>,
    admissions: PeerAdmissions,
    /// True if a connection shows that a peer was not silent for `purge_after`, since it would end sooner.
    pub(crate) keeps_connected: bool,
}

impl CatalogState {
    pub(crate) fn new(rules: Rules, local: SignedPeerEntry) -> Self {
        Self {
            rules,
            local,
            known: BTreeMap::new(),
            visible: VisiblePeers::default(),
            capacity: CatalogCapacity::default(),
            expiries: BinaryHeap::new(),
            admissions: PeerAdmissions::default(),
            keeps_connected: false,
        }
    }

    pub(crate) fn local(&self) -> &SignedPeerEntry {
        &self.local
    }

    pub(crate) fn set_local(&mut self, local: SignedPeerEntry) {
        self.local = local;
    }

    pub(crate) fn catalog(&self) -> Catalog {
        self.visible.catalog(self.local.clone())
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

    /// Returns the date by which a running peer has sent its next heartbeat, with the default jitter.
    /// The peer's clock has no part in it.
    pub(crate) fn heartbeat_due_at(&self, peer: &PeerId) -> Option<u64> {
        Some(self.known.get(peer)?.heartbeat_due_at(&self.rules, self.size()))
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
        self.visible.signed_count() + 1
    }

    pub(super) fn known(&self) -> &BTreeMap<PeerId, CatalogPeer> {
        &self.known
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
        let alive_at = known.alive_at();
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
        if known.alive_at() != alive_at {
            known.heard_at = now;
        }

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

    /// Drops other peers until `known` fits. Fails with `Refusal::Full` if too few can be dropped.
    fn evict_for(
        &mut self,
        peer: &PeerId,
        known: &CatalogPeer,
        is_admitted: bool,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let limits = CatalogLimits { bytes: self.rules.max_bytes, peers: MAX_PEERS };
        let priority = self.admissions.priority(known, is_admitted);
        let victims = self.capacity.victims(peer, priority, known.entry_bytes(), limits);

        for victim in victims.ok_or(Refusal::Full)? {
            if let Some(known) = self.known.remove(&victim) {
                tracing::debug!(peer = %victim.fmt_short(), "catalog is full; dropping the peer");
                self.admissions.cancel_review(victim, &known);
            }
            self.update_capacity(victim);
            self.update_visible(victim, effects);
        }
        Ok(())
    }

    /// Updates the capacity accounting for a peer.
    fn update_capacity(&mut self, peer: PeerId) {
        let known = self.known.get(&peer);
        let key = known.map(|known| (self.admissions.priority(known, false), known.entry_bytes()));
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
        entry.id() != self.local.id()
            && entry.is_of(&self.rules.tag)
            && self.visible.insert_unsigned(entry, self.rules.network_id, effects)
    }

    /// Drops peers that were silent for too long, and departures that have been remembered long
    /// enough.
    pub(crate) fn purge(&mut self, now: u64, effects: &mut Effects) {
        while let Some(peer) = self.admissions.pop_due(now) {
            if let Some(known) = self.known.get_mut(&peer) {
                known.pass.validated = None;
                self.update_visible(peer, effects);
            }
        }

        let size = self.size();
        while let Some(Reverse((time, peer))) = self.expiries.peek().copied()
            && time < now
        {
            self.expiries.pop();
            let Some(known) = self.known.get_mut(&peer) else { continue };
            if known.queued != Some(time) {
                continue;
            }

            // It runs, so if its heartbeats are missing, they are refused since a clock is wrong.
            if self.keeps_connected && known.is_met && known.entry().is_some() {
                let recheck_at = now.saturating_add(span_micros(self.rules.interval(size)));
                known.queued = Some(recheck_at);
                self.expiries.push(Reverse((recheck_at, peer)));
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
        [silence, self.admissions.next_review()].into_iter().flatten().min()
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
    fn update_visible(&mut self, peer: PeerId, effects: &mut Effects) {
        if self.known.get(&peer).is_some_and(|known| self.admissions.needs_validation(known)) {
            // The visible record stays unchanged until the verdict.
            effects.to_validate.push(peer);
            return;
        }

        let known = self.known.get(&peer).filter(|known| self.admissions.is_admitted(known));
        let new = known.and_then(CatalogPeer::entry);
        self.visible.set_signed(peer, new, effects);
    }

    /// Adds a round-trip time sample.
    pub(crate) fn sample_rtt(&mut self, peer: &PeerId, sample: Duration, effects: &mut Effects) {
        self.visible.sample_rtt(peer, sample, self.rules.max_rtt, effects);
    }

    /// Sets whether peers need admission. Must be called before any peer is added.
    pub(crate) fn set_gated(&mut self, gated: bool) {
        self.admissions.gated = gated;
    }

    /// Attaches bodies of tickets to the record of a peer. Refused as forged if the record does not
    /// name one of them; the others are attached all the same.
    pub(crate) fn attach_tickets(
        &mut self,
        claim: RetentionHints,
        peer: &PeerId,
        tickets: Vec<Ticket>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let Some(mut known) = self.known.get(peer).cloned() else {
            return Err(Refusal::Stale);
        };

        known.is_met |= claim.is_met;
        let all_named = known.attach_tickets(tickets);
        self.evict_for(peer, &known, claim.is_admitted, effects)?;

        if let Some(before) = self.known.get_mut(peer) {
            *before = known;
        }
        self.update_capacity(*peer);
        self.update_visible(*peer, effects);
        if all_named { Ok(()) } else { Err(Refusal::Forged) }
    }

    /// Applies the validators' verdict on a record. The verdict is ignored if the record has
    /// changed meanwhile, since the newer one is validated separately.
    pub(crate) fn apply_verdict(
        &mut self,
        entry: &SignedPeerEntry,
        verdict: Verdict,
        now: Timestamp,
        effects: &mut Effects,
    ) {
        if let Some(known) = self.known.get_mut(entry.id())
            && self.admissions.apply(known, entry, verdict, now)
        {
            self.update_capacity(*entry.id());
            self.update_visible(*entry.id(), effects);
        }
    }

    /// Checks that a peer is admitted at this date.
    pub(crate) fn admits(&self, peer: &PeerId, now: Timestamp) -> Result<(), Denial> {
        self.admissions.check(self.known.get(peer), now)
    }
}
