//! Tickets that name their holder, and their validator.

use mosaik::jiff::SignedDuration;
use mosaik::{
    Network, PeerId, UniqueId,
    discovery::PeerEntry,
    primitives::encoding,
    tickets::{Expiration, InvalidTicket, Ticket, TicketClass, TicketValidator},
    unique_id,
};

/// A class of tickets.
pub const DOOR: TicketClass = unique_id!("tests.door");
/// Another class.
pub const SAFE: TicketClass = unique_id!("tests.safe");

/// Passes tickets of a class that were made for the peer that shows them.
#[derive(Debug)]
pub struct For(pub TicketClass);

/// The payload of a test ticket. The string is padding.
type Content = (PeerId, Expiration, String);

impl TicketValidator for For {
    fn class(&self) -> TicketClass {
        self.0
    }

    fn signature(&self) -> UniqueId {
        self.0.derive("for")
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        let (id, until, _) = encoding::decode::<Content>(ticket).map_err(|_| InvalidTicket)?;
        if id == *peer.id() { Ok(until) } else { Err(InvalidTicket) }
    }
}

/// A ticket for a peer, with this much padding.
pub fn ticket_for(peer: PeerId, class: TicketClass, until: Expiration, bytes: usize) -> Ticket {
    let content: Content = (peer, until, "x".repeat(bytes));
    Ticket::new(class, encoding::encode(&content).expect("plain data can be encoded"))
}

/// A ticket for a node.
pub fn ticket(node: &Network, class: TicketClass, until: Expiration) -> Ticket {
    ticket_for(node.local().id(), class, until, 0)
}

/// Larger than what is passed on by others.
pub fn large_ticket(node: &Network, class: TicketClass, until: Expiration) -> Ticket {
    ticket_for(node.local().id(), class, until, 20_000)
}

/// An expiration this far from now.
pub fn in_secs(seconds: i64) -> Expiration {
    Expiration::after(SignedDuration::from_secs(seconds))
}
