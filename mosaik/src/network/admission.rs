//! Admission of peers: connects the transport's hello to discovery and to the node's validators.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;

use crate::{
    discovery::{
        self, Discovery, HelloSections, PeerEntry, TicketRefusals,
        credential::{Denial, Verdict},
    },
    id::PeerId,
    system::tasks::Tasks,
    tickets::{self, TicketValidator},
    transport::{Admission, CloseReason, Transport},
    util::sync::Mutex,
};

/// Admits a peer that proves that it belongs to this network and passes discovery's gate, and adds
/// its record to the catalog.
#[derive(Debug)]
pub(super) struct NetworkAdmission {
    sections: HelloSections,
    /// The peer last logged as refusing this node for lack of a ticket.
    closed: Mutex<Option<PeerId>>,
}

impl NetworkAdmission {
    pub(super) fn new(sections: HelloSections) -> Self {
        Self { sections, closed: Mutex::default() }
    }

    /// Returns the peer that requires a ticket of this node, and has not admitted it since.
    pub(super) fn refused_by(&self) -> Option<PeerId> {
        *self.closed.lock()
    }
}

impl Admission for NetworkAdmission {
    fn offer(&self, peer: PeerId) -> Bytes {
        self.sections.offer(&peer)
    }

    fn bodies(&self, _: PeerId, offer: &[u8]) -> Result<Bytes, CloseReason> {
        self.sections.bodies(offer)
    }

    fn newer_run(&self, peer: PeerId) -> Bytes {
        self.sections.newer_run(&peer)
    }

    fn on_newer_run(&self, proof: &[u8]) {
        self.sections.on_newer_run(proof);
    }

    fn admit(&self, peer: PeerId, offer: &[u8], bodies: &[u8]) -> Result<(), CloseReason> {
        self.sections.admit(&peer, offer, bodies)
    }

    /// Logs a refusal for lack of a ticket once. Another is logged only after that peer has
    /// admitted this node.
    fn on_verdict(&self, by: PeerId, outcome: Result<(), CloseReason>) {
        let mut closed = self.closed.lock();
        match outcome {
            Ok(()) if *closed == Some(by) => *closed = None,
            Err(CloseReason::NoTicket) if closed.is_none() => {
                *closed = Some(by);
                tracing::warn!(
                    "not let in by {}: it requires a ticket, and this node shows none that is valid; give \
                     it one by `with_tickets` or `add_ticket`",
                    by.fmt_short()
                );
            }
            _ => {}
        }
    }
}

/// The ticket validators that a node applies to every peer.
pub(super) struct TicketGate(Vec<Arc<dyn TicketValidator>>);

impl TicketGate {
    /// Returns `None` if there are no validators.
    pub(super) fn of(
        validators: &[Arc<dyn TicketValidator>],
    ) -> Option<Box<dyn discovery::CatalogGate>> {
        let is_needed = !validators.is_empty();
        is_needed.then(|| Box::new(Self(validators.to_vec())) as Box<dyn discovery::CatalogGate>)
    }
}

impl discovery::CatalogGate for TicketGate {
    fn validate(&self, peer: &PeerEntry, now: Timestamp, refusals: &TicketRefusals) -> Verdict {
        tickets::check_peer(&self.0, peer, now, refusals)
    }

    fn lacks_tickets(&self, peer: &PeerEntry) -> bool {
        tickets::are_lacking(&self.0, peer)
    }
}

/// Spawns a task that closes the link to a peer as soon as the gate stops admitting it.
pub(super) fn watch_gate(tasks: &Tasks, discovery: &Discovery, transport: &Transport) {
    let discovery = discovery.clone();
    let transport = transport.clone();
    tasks.spawn("network.gate", async move {
        let mut catalog = discovery.catalog_watch();
        let mut links = transport.events();
        loop {
            for link in transport.links() {
                if let Err(denial) = discovery.admits(&link.peer()) {
                    link.close(match denial {
                        Denial::Pending => CloseReason::TicketsPending,
                        Denial::Invalid => CloseReason::NoTicket,
                    });
                }
            }

            tokio::select! {
                changed = catalog.changed() => if changed.is_err() {
                    return;
                },
                // Missed events are harmless: each pass checks all links.
                _ = links.recv() => {}
            }
        }
    });
}
