//! Attested tickets, made by simulated machines. The unit tests of `tickets::tee` have real evidence.

mod any_platform;
mod cca;
mod download;
mod endorsements;
mod node;
mod processes;
mod snp;
mod tdx;

use std::time::Duration;

use mosaik::jiff::{SignedDuration, Timestamp};
use mosaik::{
    discovery::PeerEntry,
    testing::simulate,
    tickets::{Expiration, Ticket, TicketValidator},
};
use simulated_tee::SimulatedMachine;

const DAY: Duration = Duration::from_secs(24 * 3600);

type PeerTicket = (PeerEntry, Ticket);
type Validation = Result<Expiration, &'static str>;

/// Returns the date `days` days after the start of a simulation.
fn day(days: i64) -> Timestamp {
    "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap() + SignedDuration::from_hours(days * 24)
}

fn until_day(days: i64) -> Validation {
    Ok(Expiration::At(day(days)))
}

/// Judges a ticket within a simulation, at its date.
fn check_ticket_now(validator: &impl TicketValidator, (peer, ticket): &PeerTicket) -> Validation {
    validator.validate(ticket.data(), peer).map_err(|_| validator.reason(ticket.data(), peer))
}

fn check_ticket_after(
    span: Duration,
    validator: &impl TicketValidator,
    shown: &PeerTicket,
) -> Validation {
    simulate(0, async |_| {
        tokio::time::advance(span).await;
        check_ticket_now(validator, shown)
    })
}

fn check_ticket(validator: &impl TicketValidator, shown: &PeerTicket) -> Validation {
    check_ticket_after(Duration::ZERO, validator, shown)
}

/// Judges a one-day ticket of a machine by the validator of the default one.
fn check_machine<M: SimulatedMachine>(machine: M) -> Validation {
    check_ticket(&M::validator(), &machine.peer(DAY))
}

fn with_data((peer, ticket): &PeerTicket, data: Vec<u8>) -> PeerTicket {
    (peer.clone(), Ticket::new(ticket.class, data.into()))
}

/// Overwrites the first occurrence of some bytes in a ticket.
fn edit(shown: &PeerTicket, old: &[u8], new: &[u8]) -> PeerTicket {
    let mut data = shown.1.data().to_vec();
    let start = data.windows(old.len()).position(|window| window == old).unwrap();
    data[start..start + old.len()].copy_from_slice(new);
    with_data(shown, data)
}
