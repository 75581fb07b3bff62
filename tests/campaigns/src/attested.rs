//! Attested tickets as inputs for `mutate`. They need the simulated machines, which `mosaik` cannot depend on.

use std::{sync::LazyLock, time::Duration};

use mosaik::{
    discovery::PeerEntry,
    private::Decoder,
    tickets::{Ticket, TicketValidator},
};
use simulated_tee::{SimulatedMachine, cca::Realm, snp::Guest, tdx::Domain};

/// Returns the validators as decoders. Each panics if it accepts a ticket that was changed.
#[must_use]
pub fn decoders() -> Vec<Decoder> {
    static TDX: LazyLock<ValidTicket<Domain>> = LazyLock::new(ValidTicket::new);
    static SNP: LazyLock<ValidTicket<Guest>> = LazyLock::new(ValidTicket::new);
    static CCA: LazyLock<ValidTicket<Realm>> = LazyLock::new(ValidTicket::new);
    vec![
        Decoder::new("attested/tdx", |bytes| TDX.accepts(bytes)).sample(TDX.ticket.data()),
        Decoder::new("attested/snp", |bytes| SNP.accepts(bytes)).sample(SNP.ticket.data()),
        Decoder::new("attested/cca", |bytes| CCA.accepts(bytes)).sample(CCA.ticket.data()),
    ]
}

struct ValidTicket<M: SimulatedMachine> {
    peer: PeerEntry,
    ticket: Ticket,
    validator: M::Validator,
}

impl<M: SimulatedMachine> ValidTicket<M> {
    fn new() -> Self {
        let (peer, ticket) = M::default().peer(Duration::MAX);
        Self { peer, ticket, validator: M::validator() }
    }

    fn accepts(&self, bytes: &[u8]) -> bool {
        let is_accepted = self.validator.validate(bytes, &self.peer).is_ok();
        assert_eq!(is_accepted, bytes == self.ticket.data(), "only the original ticket passes");
        is_accepted
    }
}
