//! The state shared by the handle, the worker, hellos and syncs: the catalog behind a briefly held
//! lock, and the channels that publish its changes.

mod indexed;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use iroh::{EndpointAddr, SecretKey};
use jiff::Timestamp;
use tokio::sync::{Notify, broadcast, watch};
use tokio_util::sync::CancellationToken;

use self::indexed::{IndexedCatalog, PeerFetchRequests};
use super::{
    beat::{Beat, Departure, Raw},
    catalog::{
        Catalog, CatalogChange, CatalogMergeOutcome, CatalogState, Effects, News, PeerUpdate,
        RetentionHints, Rules, SyncItem,
    },
    config::Config,
    credential::{Denial, Ticket},
    derived::NetworkTag,
    description::Descriptions,
    entry::{PeerEntry, RawEntry, SignedPeerEntry},
    error::Error,
    event::Event,
    gate::CatalogGate,
    meter::DiscoveryCounters,
    refusal::{Refusal, Refusals},
    skew::{ClockSkew, SkewReporter},
    ticket_refusals::TicketRefusals,
    version::{PeerEntryVersion, span_micros},
};
use crate::{
    id::{NetworkId, PeerId, UniqueId},
    lifecycle::{EventSender, StateSender},
    system::clock::{Clock, from_micros, micros},
    util::sync::Mutex,
};

/// The warning of an edit that the node's own record refuses.
pub(super) const NOT_CHANGED: &str = "the entry of this node was not changed; if it is too large, remove tags, \
    streams, functions or groups";

/// An event that the worker must handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    /// A peer, or another node with this node's key, started a run at this date.
    NewStart(PeerId, u64),
    /// The clocks of a peer and of this node differ too much; the peer may not know it yet.
    Skew(ClockSkew),
}

type OnNotice = dyn Fn(Notice) + Send + Sync;

/// Selects whether a change emits events.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventMode {
    Emit,
    Silent,
}

/// The catalog, key and channels that all of a node's discovery tasks share.
#[derive(derive_more::Debug)]
#[debug("DiscoveryState {{ me: {:?}, .. }}", self.me())]
pub(super) struct DiscoveryState {
    key: SecretKey,
    tag: NetworkTag,
    #[cfg(any(feature = "dht", feature = "mdns", test))]
    network_id: NetworkId,
    clock: Clock,
    max_time_drift: u64,
    state: Mutex<IndexedCatalog>,
    catalog: StateSender<Catalog>,
    events: EventSender<Event>,
    refusals: Arc<Refusals>,
    pub(super) counts: DiscoveryCounters,
    pub(super) ticket_refusals: TicketRefusals,
    /// This node's record, without its heartbeat.
    pub(super) record: watch::Sender<PeerEntry>,
    /// Notified when this node's record changes.
    pub(super) edited: Notify,
    /// Notified when a fetch of a record or tickets is requested.
    pub(super) wanted: Notify,
    gate: Option<Box<dyn CatalogGate>>,
    on_notice: Box<OnNotice>,
    pub(super) skews: SkewReporter,
    /// Cancelled when a later node with the same key stops this one.
    superseded: CancellationToken,
    pub(super) descriptions: Descriptions,
}

impl DiscoveryState {
    /// The node's state at its start; `on_notice` must not block.
    pub(super) fn new(
        network_id: NetworkId,
        key: SecretKey,
        clock: Clock,
        config: &Config,
        start: u64,
        address: EndpointAddr,
        on_notice: impl Fn(Notice) + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let rules = Rules::new(network_id, config.purge_after, config.max_time_drift)
            .with_announce_interval(config.announce_interval)
            .with_max_rtt(config.max_rtt);
        let version = PeerEntryVersion::new(start, micros(clock.now()).max(start));
        let entry = PeerEntry::starting(network_id, address, version)
            .add_tags(config.tags.clone())
            .add_labels(config.labels.clone());
        let tickets = config.tickets.iter().cloned();
        let entry = tickets.fold(entry, PeerEntry::add_ticket).at_version(version);

        let tag = rules.tag;
        let state = CatalogState::new(rules, entry.sign(&key)?);
        Ok(Self {
            key,
            tag,
            #[cfg(any(feature = "dht", feature = "mdns", test))]
            network_id,
            clock,
            max_time_drift: span_micros(config.max_time_drift),
            catalog: StateSender::new(state.catalog()),
            record: watch::Sender::new(state.local().entry().clone()),
            state: Mutex::new(IndexedCatalog::new(state)),
            events: EventSender::new(config.events_backlog),
            refusals: Arc::default(),
            counts: DiscoveryCounters::default(),
            ticket_refusals: TicketRefusals::default(),
            edited: Notify::new(),
            wanted: Notify::new(),
            gate: None,
            on_notice: Box::new(on_notice),
            skews: SkewReporter::new(),
            superseded: CancellationToken::new(),
            descriptions: Descriptions::default(),
        })
    }

    pub(super) fn me(&self) -> PeerId {
        self.key.public()
    }

    /// This node's own key.
    #[cfg(feature = "dht")]
    pub(super) fn secret_key(&self) -> &SecretKey {
        &self.key
    }

    #[cfg(any(feature = "dht", feature = "mdns", test))]
    pub(super) fn network_id(&self) -> &NetworkId {
        &self.network_id
    }

    pub(super) fn now(&self) -> u64 {
        micros(self.date())
    }

    pub(super) fn date(&self) -> Timestamp {
        self.clock.now()
    }

    pub(super) fn refusals(&self) -> &Arc<Refusals> {
        &self.refusals
    }

    pub(super) fn catalog(&self) -> Catalog {
        self.catalog.get()
    }

    pub(super) fn catalog_watch(&self) -> watch::Receiver<Catalog> {
        self.catalog.subscribe()
    }

    pub(super) fn events(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }

    pub(super) fn close(&self) {
        self.catalog.close();
        self.events.close();
        self.skews.close();
    }

    /// Reads the catalog state under the lock.
    pub(super) fn read<T>(&self, read: impl FnOnce(&CatalogState) -> T) -> T {
        read(&self.state.lock().state)
    }

    /// Locks the catalog for a query of its indexes.
    pub(super) fn indexes(&self) -> MutexGuard<'_, IndexedCatalog> {
        self.state.lock()
    }

    /// Changes the catalog state and publishes the effects in order.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut CatalogState, &mut Effects) -> T) -> T {
        self.change_and(EventMode::Emit, change)
    }

    fn change_and<T>(
        &self,
        events: EventMode,
        change: impl FnOnce(&mut CatalogState, &mut Effects) -> T,
    ) -> T {
        let mut effects = Effects::default();
        let result = {
            let mut guard = self.state.lock();
            let result = change(&mut guard.state, &mut effects);
            guard.index(&effects.changes);
            if !effects.changes.is_empty() {
                self.catalog.set(guard.state.catalog());
                guard.want_tickets_of_met(&effects.changes, &self.wanted);
            }

            if events == EventMode::Emit {
                for event in &effects.events {
                    self.counts.count_event(event);
                    self.events.send(event.clone());
                }
            }
            result
        };

        for CatalogChange { peer, old, new, .. } in &effects.changes {
            let start = |entry: &Option<PeerEntry>| {
                entry.as_ref().map_or(0, |entry| entry.update_version().start())
            };
            if start(new) > start(old) {
                (self.on_notice)(Notice::NewStart(*peer, start(new)));
            }
        }
        if let Some(start) = effects.newer_self {
            (self.on_notice)(Notice::NewStart(self.me(), start));
        }

        for peer in &effects.to_validate {
            self.validate(peer, events);
        }
        result
    }

    /// Merges a verified update, and counts a refusal.
    pub(super) fn merge(&self, input: PeerUpdate) -> Result<CatalogMergeOutcome, Refusal> {
        self.merge_with(RetentionHints::default(), input)
    }

    /// As [`DiscoveryState::merge`], for a record that the peer sent itself.
    pub(super) fn merge_own_record(
        &self,
        entry: SignedPeerEntry,
    ) -> Result<CatalogMergeOutcome, Refusal> {
        self.merge_with(
            RetentionHints { is_met: true, is_admitted: false },
            PeerUpdate::Entry(entry),
        )
    }

    fn merge_with(
        &self,
        claim: RetentionHints,
        input: PeerUpdate,
    ) -> Result<CatalogMergeOutcome, Refusal> {
        let now = self.now();
        let peer = *input.peer();
        let dated = input.latest_date();
        let merge = |claim, input| {
            self.change(|state, effects| state.merge_with(claim, input, now, effects))
        };

        let entry = match &input {
            PeerUpdate::Entry(entry) => self.gate.is_some().then(|| entry.clone()),
            PeerUpdate::Beat(_) | PeerUpdate::Departure(_) => None,
        };
        let mut merged = merge(claim, input);
        if merged == Err(Refusal::Full)
            && let Some(entry) = entry
            && self.would_admit(&entry)
        {
            merged = merge(RetentionHints { is_admitted: true, ..claim }, PeerUpdate::Entry(entry));
        }

        if merged == Err(Refusal::Future) {
            self.notice_skew(ClockSkew {
                peer,
                ours: from_micros(now),
                theirs: from_micros(dated),
            });
        }
        self.counted(merged)
    }

    /// Returns the largest tolerated clock difference, in microseconds.
    pub(super) fn max_time_drift(&self) -> u64 {
        self.max_time_drift
    }

    /// Reports skew and returns true if two clock readings differ by more than `max_time_drift`.
    pub(super) fn compare_clocks(&self, skew: ClockSkew) -> bool {
        let difference = micros(skew.ours).abs_diff(micros(skew.theirs));
        let is_skewed = difference > self.max_time_drift;
        if is_skewed {
            self.notice_skew(skew);
        }
        is_skewed
    }

    fn notice_skew(&self, skew: ClockSkew) {
        if self.skews.report(skew) {
            (self.on_notice)(Notice::Skew(skew));
        }
    }

    /// Adds a round-trip time sample, and notifies watchers of a change.
    pub(super) fn sample_rtt(&self, peer: &PeerId, sample: Duration) {
        self.change(|state, effects| state.sample_rtt(peer, sample, effects));
    }

    pub(super) fn superseded(&self) -> &CancellationToken {
        &self.superseded
    }

    /// As [`DiscoveryState::merge`], without an event; returns whether it brought anything new.
    pub(super) fn feed(&self, entry: SignedPeerEntry) -> bool {
        if !entry.is_of(&self.tag) {
            return self.counted::<()>(Err(Refusal::Foreign)).is_ok();
        }

        let version = entry.update_version();
        let peer = *entry.id();
        let own = self.read(|state| state.local().update_version());
        if peer == self.me() && version.start() == own.start() {
            return version > own && self.adopt_own(&entry);
        }

        let now = self.now();
        let (before, merged) = self.change_and(EventMode::Silent, |state, effects| {
            let before = state.record(&peer).map(|known| known.update_version());
            (before, state.merge(PeerUpdate::Entry(entry), now, effects))
        });
        self.counted(merged).is_ok() && before != Some(version)
    }

    /// Makes a record that the program has derived from the node's own the next version of that. A merge
    /// would take it for the record of another node with the same key, and stop this one.
    fn adopt_own(&self, edited: &PeerEntry) -> bool {
        let mut is_newer = false;
        let signed = self.edit(|own| {
            // Checked again under the lock: it would undo an edit that has come between.
            is_newer = edited.update_version() > own.update_version();
            if is_newer { own.with_content_of(edited) } else { own }
        });

        if let Err(error) = &signed {
            tracing::warn!(%error, "{NOT_CHANGED}");
        }
        is_newer && signed.is_ok()
    }

    /// Verifies and merges an update from a sync or from gossip.
    pub(super) fn take(&self, item: SyncItem) -> Result<CatalogMergeOutcome, Refusal> {
        let input = match item {
            SyncItem::Entry(raw) => self.verify(raw).map(PeerUpdate::Entry),
            SyncItem::Beat(raw) => self.verify_beat(raw).map(PeerUpdate::Beat),
            SyncItem::Departure(raw) => raw.verify(&self.tag).map(PeerUpdate::Departure),
        };
        self.merge(self.counted(input)?)
    }

    /// Returns the update about a peer not yet gossiped, and marks it as gossiped.
    pub(super) fn take_news(&self, peer: &PeerId) -> Option<News> {
        let now = self.now();
        self.state.lock().state.take_news(peer, now)
    }

    /// Verifies a heartbeat; one that is known already costs no signature check.
    fn verify_beat(&self, raw: Raw<Beat>) -> Result<Beat, Refusal> {
        if self.read(|state| state.is_known(raw.record())) {
            return Ok(raw.into_known());
        }
        raw.verify(&self.tag)
    }

    /// Verifies a record; one that is known already costs no signature check. Bodies of tickets
    /// that it does not name are left out, and counted.
    pub(super) fn verify(&self, mut raw: RawEntry) -> Result<SignedPeerEntry, Refusal> {
        let tickets = raw.take_tickets();
        let record = |peer| self.read(|state| state.record(&state.id_of(&peer)?));
        let mut entry = match raw.peer().and_then(record) {
            Some(known) if raw.is_known_as(&known) => known,
            known => raw.verify(&self.tag, |_| known)?,
        };

        if !entry.attach_tickets(tickets) {
            self.refusals.count(Refusal::Forged);
        }
        Ok(entry)
    }

    pub(super) fn counted<T>(&self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        if let Err(refusal) = &result {
            self.refusals.count(*refusal);
        }
        result
    }

    /// Changes and signs the node's own record; visible in the catalog at return, then announced.
    pub(super) fn edit(&self, edit: impl FnOnce(PeerEntry) -> PeerEntry) -> Result<(), Error> {
        self.edit_at(PeerEntryVersion::next, edit)
    }

    /// As [`DiscoveryState::edit`]; `next` gives the new version from the old one and the date.
    pub(super) fn edit_at(
        &self,
        next: impl FnOnce(PeerEntryVersion, u64) -> PeerEntryVersion,
        edit: impl FnOnce(PeerEntry) -> PeerEntry,
    ) -> Result<(), Error> {
        let now = self.now();
        self.change(|state, _| {
            let old = state.local().entry().clone();
            let start = old.update_version().start();
            let version = next(old.update_version(), now);
            let old = if version.start() == start { old } else { old.with_former_start(start) };
            let local = edit(old).at_version(version).sign(&self.key)?;
            self.record.send_replace(local.entry().clone());
            state.set_local(local);
            self.catalog.set(state.catalog());
            Ok::<_, Error>(())
        })?;

        self.edited.notify_one();
        Ok(())
    }

    /// The node's own record with a recent heartbeat.
    pub(super) fn local(&self) -> SignedPeerEntry {
        let now = self.now();
        self.state.lock().beating_local(&self.key, &self.tag, now)
    }

    pub(super) fn departure(&self) -> Departure {
        let version = self.read(|state| state.local().update_version());
        Departure::sign(&self.key, &self.tag, version, self.now())
    }

    /// Admits only peers that pass this gate, if there is one.
    pub(super) fn with_gate(mut self, gate: Option<Box<dyn CatalogGate>>) -> Self {
        let guarded = self.state.get_mut();
        guarded.state.set_gated(gate.is_some());
        Self { gate, ..self }
    }

    /// Validates a peer's tickets. The lock is not held, because validators are user code.
    fn validate(&self, peer: &PeerId, events: EventMode) {
        let Some(gate) = &self.gate else { return };
        let Some(entry) = self.read(|state| state.record(peer)) else { return };

        let now = self.date();
        let verdict = gate.validate(&entry, now, &self.ticket_refusals);
        self.change_and(events, |state, effects| {
            state.apply_verdict(&entry, verdict, now, effects)
        });

        if gate.lacks_tickets(&entry) {
            self.want_tickets(*peer);
        }
    }

    /// Checks that the gate admits a peer now.
    pub(super) fn admits(&self, peer: &PeerId) -> Result<(), Denial> {
        let now = self.date();
        self.read(|state| state.admits(peer, now))
    }

    /// Schedules a fetch of a peer's missing tickets.
    pub(super) fn want_tickets(&self, peer: PeerId) {
        self.state.lock().wanted.tickets.insert(peer);
        self.wanted.notify_one();
    }

    /// Schedules a fetch of a peer's record if `version`, which changed its tickets, is new.
    pub(super) fn want_newer(&self, peer: PeerId, version: PeerEntryVersion) {
        let known = self.read(|state| state.record(&peer).map(|entry| entry.update_version()));
        if known < Some(version) {
            self.state.lock().wanted.entries.insert(peer);
            self.wanted.notify_one();
        }
    }

    /// Takes the fetches requested since the last call.
    pub(super) fn take_wanted(&self) -> PeerFetchRequests {
        std::mem::take(&mut self.state.lock().wanted)
    }

    /// The ids of a peer's tickets that are missing.
    pub(super) fn lacking_tickets(&self, peer: &PeerId) -> BTreeSet<UniqueId> {
        let entry = self.read(|state| state.record(peer));
        entry.iter().flat_map(|entry| entry.lacking_tickets()).collect()
    }

    /// Merges tickets that a peer has sent beside its record; those that the record does not name
    /// are counted as forged.
    pub(super) fn attach_tickets(&self, peer: &PeerId, tickets: Vec<Ticket>) {
        let attach = |is_admitted, tickets| {
            // They come from the peer itself, or from a fellow member that has met it.
            let claim = RetentionHints { is_met: true, is_admitted };
            self.change(|state, effects| state.attach_tickets(claim, peer, tickets, effects))
        };

        let mut attached = attach(false, tickets.clone());
        if attached == Err(Refusal::Full)
            && let Some(mut entry) = self.read(|state| state.record(peer))
        {
            entry.attach_tickets(tickets.clone());
            if self.would_admit(&entry) {
                attached = attach(true, tickets);
            }
        }

        let _ = self.counted(attached);
    }

    /// Returns true if the gate would admit a record that did not fit in the catalog. Admitted
    /// peers have priority over all that are not.
    fn would_admit(&self, entry: &SignedPeerEntry) -> bool {
        let Some(gate) = &self.gate else { return false };
        let mut entry = entry.clone();
        if let Some(known) = self.read(|state| state.record(entry.id())) {
            entry.attach_tickets(known.tickets().values().cloned());
        }
        let now = self.date();
        gate.validate(&entry, now, &self.ticket_refusals).renew(None, now).is_ok()
    }
}
