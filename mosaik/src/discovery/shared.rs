//! The state shared by the handle, the worker, hellos and syncs: the catalog behind a briefly held
//! lock, and the channels that publish its changes.

mod indexed;
#[cfg(test)]
mod tests;
mod tickets;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use iroh::{EndpointAddr, SecretKey};
use tokio::sync::{Notify, broadcast, watch};
use tokio_util::sync::CancellationToken;

use self::indexed::IndexedCatalog;
use super::{
    beat::{Beat, Departure, Raw},
    catalog::{
        Catalog, CatalogChange, CatalogMergeOutcome, CatalogState, Effects, News, PeerDeltas,
        PeerUpdate, RetentionHints, Rules, SyncItem,
    },
    config::Config,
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
    version::{PeerEntryVersion, date, micros, span_micros},
};
use crate::{
    id::{FunctionId, GroupId, NetworkId, PeerId, StreamId},
    lifecycle::{EventSender, StateSender},
    system::clock::Clock,
    util::sync::Mutex,
};

/// An event that the worker must handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    /// A peer, or another node with this node's key, started a run at this date.
    NewStart(PeerId, u64),
    /// The clocks of a peer and of this node differ too much; the peer may not know it yet.
    Skew(ClockSkew),
}

type OnNotice = dyn Fn(Notice) + Send + Sync;

/// The outcome of merging a gossiped update.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct GossipOutcome {
    pub(super) peer: PeerId,
    pub(super) merged: CatalogMergeOutcome,
    /// The update to forward to the other neighbours.
    pub(super) news: Option<News>,
}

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

    pub(super) fn date(&self) -> DateTime<Utc> {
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
        effects.to_validate.iter().for_each(|peer| self.validate(peer, events));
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
        let (peer, dated) = (*input.peer(), input.latest_date());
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
            self.notice_skew(ClockSkew { peer, ours: date(now), theirs: date(dated) });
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

    /// Returns the addresses of the peers that this node could use.
    pub(super) fn used_peers(&self) -> Vec<EndpointAddr> {
        self.state.lock().used_peers()
    }

    pub(super) fn followed_streams(&self) -> BTreeSet<StreamId> {
        self.state.lock().followed_streams()
    }

    pub(super) fn stream_peers(&self, stream: StreamId) -> PeerDeltas {
        self.state.lock().stream_peers(stream)
    }

    pub(super) fn function_peers(&self, function: FunctionId) -> PeerDeltas {
        self.state.lock().function_peers(function)
    }

    pub(super) fn group_peers(&self, group: GroupId) -> PeerDeltas {
        self.state.lock().group_peers(group)
    }

    pub(super) fn superseded(&self) -> &CancellationToken {
        &self.superseded
    }

    /// Signs this node's record again with `start` as the start of the run.
    pub(super) fn renew(&self, start: u64) -> Result<(), Error> {
        self.edit_at(
            |version, now| PeerEntryVersion::new(start, version.next(now).update()),
            |entry| entry,
        )
    }

    /// Returns true if this node's record is dated so far ahead that peers refuse it.
    pub(super) fn is_ahead(&self) -> bool {
        let version = self.read(|state| state.local().update_version());
        version.start().max(version.update()) > self.now().saturating_add(self.max_time_drift)
    }

    /// Signs this node's record again after a backward clock jump, with dates that peers accept.
    /// Returns the start of this run.
    pub(super) fn set_back(&self) -> Result<u64, Error> {
        self.change(|state, _| state.set_back(self.now()));
        let latest = self.now().saturating_add(self.max_time_drift);
        self.edit_at(|version, now| version.redated(now, latest), |entry| entry)?;
        Ok(self.read(|state| state.local().update_version().start()))
    }

    /// As [`DiscoveryState::merge`], without an event; returns whether it brought anything new.
    pub(super) fn feed(&self, entry: SignedPeerEntry) -> bool {
        if !entry.is_of(&self.tag) {
            return self.counted::<()>(Err(Refusal::Foreign)).is_ok();
        }
        let now = self.now();
        let version = entry.update_version();
        let peer = *entry.id();
        let known = |state: &CatalogState| state.record(&peer).map(|entry| entry.update_version());
        let (before, merged) = self.change_and(EventMode::Silent, |state, effects| {
            (known(state), state.merge(PeerUpdate::Entry(entry), now, effects))
        });
        self.counted(merged).is_ok() && before != Some(version)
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

    /// As [`DiscoveryState::take`], for a gossiped update that will be forwarded. It is refused if
    /// its peer is over the rate limit or if it carries unsigned data.
    pub(super) fn merge_gossip(&self, item: SyncItem) -> Result<GossipOutcome, Refusal> {
        let peer = self.counted(self.inspect_news(&item))?;
        let merged = self.take(item)?;
        Ok(GossipOutcome { peer, merged, news: self.take_news(&peer) })
    }

    /// Returns the update about a peer not yet gossiped, and marks it as gossiped.
    pub(super) fn take_news(&self, peer: &PeerId) -> Option<News> {
        let now = self.now();
        self.state.lock().state.take_news(peer, now)
    }

    /// Runs the checks that precede verification, and returns the peer that an update is about.
    fn inspect_news(&self, item: &SyncItem) -> Result<PeerId, Refusal> {
        // Ticket bodies are unsigned: any sender could add some and have all nodes forward them.
        if matches!(item, SyncItem::Entry(raw) if raw.has_tickets()) {
            return Err(Refusal::Malformed);
        }
        let peer = item.peer().ok_or(Refusal::Malformed)?;
        let known = self.read(|state| state.id_of(&peer));
        // Prefer the catalog's copy of the id, because validating a key is slow.
        let peer = known.or_else(|| PeerId::from_bytes(&peer).ok()).ok_or(Refusal::Malformed)?;
        let now = self.now();
        let may_gossip = self.read(|state| state.may_gossip(&peer, now));
        if may_gossip { Ok(peer) } else { Err(Refusal::Flooded) }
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

    fn edit_at(
        &self,
        next: impl FnOnce(PeerEntryVersion, u64) -> PeerEntryVersion,
        edit: impl FnOnce(PeerEntry) -> PeerEntry,
    ) -> Result<(), Error> {
        let now = self.now();
        self.change(|state, _| {
            let old = state.local().entry().clone();
            let version = next(old.update_version(), now);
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
        let mut guard = self.state.lock();
        let local = guard.state.local();
        let interval = guard.state.announce_interval();
        let is_recent = |time: u64| time.saturating_add(guard.state.beat_step()) > now;
        let version = local.update_version();
        let is_alive = |beat: &Beat| {
            beat.version() == version && is_recent(beat.time()) && !guard.state.has_outgrown(beat)
        };
        // A new record serves as a heartbeat, unless peers need the stretched interval or must
        // fetch the record.
        let is_enough = local.beat().is_none()
            && is_recent(version.update())
            && !guard.state.is_large()
            && local.is_gossiped();
        if is_enough || local.beat().is_some_and(is_alive) {
            return local.clone();
        }
        let beat = Beat::sign(&self.key, &self.tag, version, now, interval);
        let local = local.clone().with_beat(Some(beat));
        guard.state.set_local(local.clone());
        local
    }

    pub(super) fn departure(&self) -> Departure {
        let version = self.read(|state| state.local().update_version());
        Departure::sign(&self.key, &self.tag, version, self.now())
    }
}
