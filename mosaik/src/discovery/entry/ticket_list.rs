//! The tickets of a record: digests in its signed part, bodies beside it.

use std::{collections::BTreeMap, sync::Arc};

use super::PeerEntry;
use crate::{
    discovery::credential::{MAX_TICKETS_BYTES, Ticket, TicketClass, TicketDigest},
    id::UniqueId,
};

impl PeerEntry {
    /// The tickets of the peer whose bodies have arrived, by their ids.
    ///
    /// The signed part of a record only names its tickets. Their bodies travel beside it and may
    /// come later; equality, digest and serde's form of a record do not cover them.
    pub fn tickets(&self) -> &BTreeMap<UniqueId, Ticket> {
        &self.0.tickets
    }

    /// Returns the tickets of a class.
    pub fn tickets_of(&self, class: TicketClass) -> impl Iterator<Item = &Ticket> {
        self.tickets().values().filter(move |ticket| ticket.class == class)
    }

    /// Returns the tickets of a class whose data pass `is_valid`.
    pub fn valid_tickets(
        &self,
        class: TicketClass,
        is_valid: impl Fn(&[u8]) -> bool,
    ) -> impl Iterator<Item = &Ticket> {
        self.tickets_of(class).filter(move |ticket| is_valid(ticket.data()))
    }

    /// Returns true if a ticket of this class passes `is_valid`.
    pub fn has_valid_ticket(&self, class: TicketClass, is_valid: impl Fn(&[u8]) -> bool) -> bool {
        self.valid_tickets(class, is_valid).next().is_some()
    }

    /// Adds a ticket, and increments the version if it is new. The total size of the tickets is
    /// checked when the record is [signed](PeerEntry::sign).
    #[must_use]
    pub fn add_ticket(self, ticket: Ticket) -> Self {
        let digest = ticket.digest();
        let mut entry = self.edit(|body| body.tickets.insert(digest));
        Arc::make_mut(&mut entry.0).tickets.insert(digest.id, ticket);
        entry
    }

    /// The record without this ticket; a new version if it was there.
    #[must_use]
    pub fn remove_ticket(self, id: UniqueId) -> Self {
        self.retain_tickets(|digest| digest.id != id)
    }

    /// The record without its tickets of a class; a new version if there were any.
    #[must_use]
    pub fn remove_tickets_of(self, class: TicketClass) -> Self {
        self.retain_tickets(|digest| digest.class != class)
    }

    fn retain_tickets(self, keep: impl Fn(&TicketDigest) -> bool) -> Self {
        let mut entry = self.edit(|body| {
            let before = body.tickets.len();
            body.tickets.retain(|digest| keep(digest));
            body.tickets.len() < before
        });
        if entry.tickets().values().any(|ticket| !keep(&ticket.digest())) {
            Arc::make_mut(&mut entry.0).tickets.retain(|_, ticket| keep(&ticket.digest()));
        }
        entry
    }

    /// Attaches bodies that the signed part names; false if it does not name one of them, which is
    /// then left out.
    pub(crate) fn attach_tickets(&mut self, tickets: impl IntoIterator<Item = Ticket>) -> bool {
        let mut all_named = true;
        for ticket in tickets {
            let digest = ticket.digest();
            if !self.0.body.tickets.contains(&digest) {
                all_named = false;
            } else if !self.tickets().contains_key(&digest.id) {
                Arc::make_mut(&mut self.0).tickets.insert(digest.id, ticket);
            }
        }
        all_named
    }

    /// The ids of the tickets whose bodies are missing.
    pub(crate) fn lacking_tickets(&self) -> impl Iterator<Item = UniqueId> {
        let digests = self.0.body.tickets.iter().map(|digest| digest.id);
        digests.filter(|id| !self.tickets().contains_key(id))
    }

    /// Returns true if a ticket body is missing.
    pub(crate) fn lacks_tickets(&self) -> bool {
        self.lacking_tickets().next().is_some()
    }

    /// Returns true if a ticket body of this class is missing.
    pub(crate) fn lacks_tickets_of(&self, class: TicketClass) -> bool {
        self.ticket_ids_of(class).any(|id| !self.tickets().contains_key(&id))
    }

    /// Returns the ids of the tickets of a class, whether or not their bodies have arrived.
    pub(crate) fn ticket_ids_of(&self, class: TicketClass) -> impl Iterator<Item = UniqueId> {
        self.0
            .body
            .tickets
            .iter()
            .filter(move |digest| digest.class == class)
            .map(|digest| digest.id)
    }

    /// Returns true if both records are equal and have the same ticket bodies. Comparing counts
    /// suffices, because bodies are only added within one version.
    pub(crate) fn shows_the_same_as(&self, other: &Self) -> bool {
        self == other && self.tickets().len() == other.tickets().len()
    }

    /// Returns the size that the named tickets count towards a peer's limit.
    pub(crate) fn tickets_weight(&self) -> usize {
        let weights = self.0.body.tickets.iter().map(TicketDigest::weight);
        weights.fold(0, usize::saturating_add)
    }

    pub(super) fn has_too_large_tickets(&self) -> bool {
        self.tickets_weight() > MAX_TICKETS_BYTES
    }

    /// Returns the size of the attached ticket bodies, in bytes.
    pub(crate) fn held_tickets_bytes(&self) -> usize {
        self.tickets().values().map(Ticket::weight).sum()
    }
}
