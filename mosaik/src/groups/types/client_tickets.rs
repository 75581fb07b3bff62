//! The tickets that a group requires of its clients.

use std::sync::Arc;

use crate::tickets::{TicketValidator, TrustZone};

/// Each member applies its own, so members may differ in them during a rollout.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientTickets {
    /// The validators of clients without the key; empty if there are no such clients.
    pub(crate) admission: Vec<Arc<dyn TicketValidator>>,
    /// The validators of clients that take, move or remove a subscriber's cursor.
    pub(crate) cursors: Vec<Arc<dyn TicketValidator>>,
}

impl ClientTickets {
    /// Adds a zone's validators, unless they alone would then admit clients without the key.
    pub(crate) fn enter(&mut self, zone: &TrustZone) {
        if !self.admission.is_empty() {
            self.admission.extend(zone.validators());
        }
    }

    /// Returns each list with the name of its option.
    pub(crate) fn lists(&self) -> [(&'static str, &[Arc<dyn TicketValidator>]); 2] {
        [("clients", &self.admission), ("require_cursor_ticket", &self.cursors)]
    }
}
