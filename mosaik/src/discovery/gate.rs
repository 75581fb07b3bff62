//! Admission of peers to this node's catalog.

use jiff::Timestamp;

use super::{entry::PeerEntry, ticket_refusals::TicketRefusals};
use crate::discovery::credential::Verdict;

/// Validates the tickets of every peer. It is called with no lock held.
pub(crate) trait CatalogGate: Send + Sync + 'static {
    /// Returns the verdict on the peer's tickets at this date.
    fn validate(&self, peer: &PeerEntry, now: Timestamp, refusals: &TicketRefusals) -> Verdict;

    /// Returns true if ticket bodies needed for the verdict are missing.
    fn lacks_tickets(&self, peer: &PeerEntry) -> bool;
}
