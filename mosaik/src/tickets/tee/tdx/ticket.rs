//! A ticket of a trust domain, taken apart.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Measurements, Quote, TICKET_CLASS, verify::TdxEvidence};
use crate::{
    discovery::{
        PeerEntry,
        credential::{Expiration, Ticket},
    },
    id::{NetworkId, PeerId},
    system::clock,
    tickets::tee::{
        Platform,
        refusal::TeeRefusal,
        statement::{Statement, TicketBody, decode_strictly},
    },
};

/// A ticket or a quote that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum TdxTicketError {
    /// It has not the form of such a ticket, or of a quote.
    #[error("the ticket or quote is malformed")]
    InvalidFormat,
    /// The processor has signed data that does not match the ticket.
    #[error("the quote was made for another ticket")]
    InvalidReportData,
    /// It is a ticket of another class.
    #[error("the ticket is not one of Intel TDX")]
    InvalidTicketType,
}

/// A ticket of a trust domain: its quote, and what that vouches for.
///
/// Its contents are not verified: only a [`Tdx`](super::Tdx) checks that Intel vouches for the quote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Ticket", into = "Ticket")]
pub struct TdxTicket {
    ticket: Ticket,
    statement: Statement,
    expiration: Expiration,
    quote: Quote,
}

impl TdxTicket {
    /// The quote's bytes.
    #[must_use]
    pub fn quote_bytes(&self) -> &[u8] {
        self.quote.as_bytes()
    }

    /// The quote.
    #[must_use]
    pub fn quote(&self) -> &Quote {
        &self.quote
    }

    /// Returns the peer's measurements.
    #[must_use]
    pub fn measurements(&self) -> Measurements {
        self.quote.measurements()
    }

    /// The peer that the ticket is for.
    #[must_use]
    pub fn peer_id(&self) -> &PeerId {
        &self.statement.peer
    }

    /// Returns true if the ticket was issued for this network.
    #[must_use]
    pub fn is_for_network(&self, network: &NetworkId) -> bool {
        *PeerEntry::new(*network, self.statement.peer).network_tag() == self.statement.network
    }

    /// Returns the date at which the peer started, by its own clock.
    #[must_use]
    pub fn started_at(&self) -> Timestamp {
        clock::from_micros(self.statement.claims.started_at)
    }

    /// Returns the date of the quote, by the peer's clock.
    #[must_use]
    pub fn quoted_at(&self) -> Timestamp {
        clock::from_micros(self.statement.issued_at)
    }

    /// Returns the time since the peer started; zero if its clock is ahead of this one.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        clock::between(self.started_at(), clock::now())
    }

    /// Returns the expiration that the peer chose.
    #[must_use]
    pub fn expiration(&self) -> Expiration {
        self.expiration
    }
}

impl TryFrom<Ticket> for TdxTicket {
    type Error = TdxTicketError;

    fn try_from(ticket: Ticket) -> Result<Self, TdxTicketError> {
        if ticket.class != TICKET_CLASS {
            return Err(TdxTicketError::InvalidTicketType);
        }

        let (expiration, statement, quote) =
            decode(&ticket.data).map_err(|_| TdxTicketError::InvalidFormat)?;
        if quote.report_data() != statement.report_data(Platform::Tdx) {
            return Err(TdxTicketError::InvalidReportData);
        }
        Ok(Self { ticket, statement, expiration, quote })
    }
}

/// Takes a ticket apart, and checks that its dates are in range.
fn decode(ticket: &[u8]) -> Result<(Expiration, Statement, Quote), TeeRefusal> {
    let TicketBody { statement, evidence } = TicketBody::decode(ticket, Platform::Tdx)?;
    let packed: TdxEvidence = decode_strictly(&evidence)?;
    let quote = packed.quote.unpack().ok_or(TeeRefusal::Malformed)?;

    Ok((statement.expires_at(), statement, quote))
}

impl TryFrom<&[u8]> for TdxTicket {
    type Error = TdxTicketError;

    fn try_from(data: &[u8]) -> Result<Self, TdxTicketError> {
        Ticket::new(TICKET_CLASS, data.to_vec().into()).try_into()
    }
}

impl From<TdxTicket> for Ticket {
    fn from(ticket: TdxTicket) -> Self {
        ticket.ticket
    }
}
