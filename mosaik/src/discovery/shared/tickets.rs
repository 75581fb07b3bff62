//! Validates the tickets of peers and tracks the ones to fetch.

use std::collections::BTreeSet;

use super::{DiscoveryState, EventMode, indexed::PeerFetchRequests};
use crate::{
    discovery::{
        catalog::RetentionHints,
        entry::SignedPeerEntry,
        gate::CatalogGate,
        refusal::Refusal,
        ticket::{Denial, Ticket},
        version::PeerEntryVersion,
    },
    id::{PeerId, UniqueId},
};

impl DiscoveryState {
    /// Admits only peers that pass this gate, if there is one.
    pub(in crate::discovery) fn with_gate(mut self, gate: Option<Box<dyn CatalogGate>>) -> Self {
        let guarded = self.state.get_mut();
        guarded.state.set_gated(gate.is_some());
        Self { gate, ..self }
    }

    /// Validates a peer's tickets. The lock is not held, because validators are user code.
    pub(super) fn validate(&self, peer: &PeerId, events: EventMode) {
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
    pub(in crate::discovery) fn admits(&self, peer: &PeerId) -> Result<(), Denial> {
        let now = self.date();
        self.read(|state| state.admits(peer, now))
    }

    /// Schedules a fetch of a peer's missing tickets.
    pub(in crate::discovery) fn want_tickets(&self, peer: PeerId) {
        self.state.lock().wanted.tickets.insert(peer);
        self.wanted.notify_one();
    }

    /// Schedules a fetch of a peer's record if `version`, which changed its tickets, is new.
    pub(in crate::discovery) fn want_newer(&self, peer: PeerId, version: PeerEntryVersion) {
        let known = self.read(|state| state.record(&peer).map(|entry| entry.update_version()));
        if known < Some(version) {
            self.state.lock().wanted.entries.insert(peer);
            self.wanted.notify_one();
        }
    }

    /// Takes the fetches requested since the last call.
    pub(in crate::discovery) fn take_wanted(&self) -> PeerFetchRequests {
        std::mem::take(&mut self.state.lock().wanted)
    }

    /// The ids of a peer's tickets that are missing.
    pub(in crate::discovery) fn lacking_tickets(&self, peer: &PeerId) -> BTreeSet<UniqueId> {
        let entry = self.read(|state| state.record(peer));
        entry.iter().flat_map(|entry| entry.lacking_tickets()).collect()
    }

    /// Merges tickets that a peer has sent beside its record; those that the record does not name
    /// are counted as forged.
    pub(in crate::discovery) fn attach_tickets(&self, peer: &PeerId, tickets: Vec<Ticket>) {
        let attach = |is_admitted, tickets| {
            // Only the peer itself is asked for the bodies of its tickets.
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
    pub(super) fn would_admit(&self, entry: &SignedPeerEntry) -> bool {
        let Some(gate) = &self.gate else { return false };
        let mut entry = entry.clone();
        if let Some(known) = self.read(|state| state.record(entry.id())) {
            entry.attach_tickets(known.tickets().values().cloned());
        }
        let now = self.date();
        gate.validate(&entry, now, &self.ticket_refusals).renew(None, now).is_ok()
    }
}
