//! The statement in a ticket, and the report data that bind evidence to it.

use bytes::Bytes;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Platform, refusal::TeeRefusal};
use crate::{
    discovery::{
        PeerEntry,
        credential::{Expiration, MAX_TICKETS_BYTES, Ticket},
    },
    id::{PeerId, Tag},
    schema,
    system::clock,
};

/// The first byte of each ticket: how the rest is written.
const FORM: u8 = 1;
/// The expiry of a ticket that has none.
const NEVER: i64 = i64::MAX;
/// Separates the hash from all others, and names the version of what is hashed.
const CONTEXT: &str = "mosaik 2026-12 tee report data v1";

/// The peer, the network and the time for which a ticket is valid. Dates are in microseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Statement {
    /// The network's tag: its id never leaves a node.
    pub(super) network: Tag,
    pub(super) peer: PeerId,
    pub(super) issued_at: i64,
    expires_at: i64,
    pub(super) claims: NodeClaims,
}

/// The node's own claims.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeClaims {
    pub(super) started_at: i64,
}

impl Statement {
    /// A statement about the peer of this entry.
    pub(super) fn of(peer: &PeerEntry, issued_at: Timestamp, expires_at: Expiration) -> Self {
        let claims = NodeClaims { started_at: peer.started_at().as_microsecond() };
        let expires_at = match expires_at {
            Expiration::Never => NEVER,
            Expiration::At(date) => date.as_microsecond(),
        };
        Self {
            network: *peer.network_tag(),
            peer: *peer.id(),
            issued_at: issued_at.as_microsecond(),
            expires_at,
            claims,
        }
    }

    /// The 64 bytes that the processor signs for this statement. All parts have a fixed length, so that
    /// two statements never have the same.
    pub(super) fn report_data(&self, platform: Platform) -> [u8; 64] {
        let claims = blake3::hash(&schema::encode(&self.claims).unwrap_or_default());
        let mut hasher = blake3::Hasher::new_derive_key(CONTEXT);
        hasher.update(platform.ticket_class().as_bytes());
        hasher.update(self.network.as_bytes()).update(self.peer.as_bytes());
        hasher.update(&self.issued_at.to_le_bytes()).update(&self.expires_at.to_le_bytes());
        hasher.update(claims.as_bytes());

        let mut data = [0; 64];
        hasher.finalize_xof().fill(&mut data);
        data
    }

    pub(super) fn expires_at(&self) -> Expiration {
        match self.expires_at {
            NEVER => Expiration::Never,
            micros => Expiration::At(clock::from_micros(micros)),
        }
    }
}

/// The content of a ticket: the statement, and the evidence as its platform packs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TicketBody {
    pub(super) statement: Statement,
    pub(super) evidence: Bytes,
}

impl TicketBody {
    pub(super) fn into_ticket(self, platform: Platform) -> Ticket {
        let body = schema::encode(&self).unwrap_or_default();
        Ticket::new(platform.ticket_class(), [&[FORM, platform as u8], &body[..]].concat().into())
    }

    pub(super) fn decode(ticket: &[u8], platform: Platform) -> Result<Self, TeeRefusal> {
        if ticket.len() > MAX_TICKETS_BYTES {
            return Err(TeeRefusal::Oversized);
        }
        match ticket {
            [FORM, tag, body @ ..] if *tag == platform as u8 => decode_strictly(body),
            [FORM, _, ..] => Err(TeeRefusal::OtherPlatform),
            _ => Err(TeeRefusal::Malformed),
        }
    }
}

/// Decodes a value from the only bytes that it is encoded as.
pub(super) fn decode_strictly<T>(bytes: &[u8]) -> Result<T, TeeRefusal>
where
    T: Serialize + serde::de::DeserializeOwned,
{
    let value = schema::decode(bytes).map_err(|_| TeeRefusal::Malformed)?;
    let again = schema::encode(&value).map_err(|_| TeeRefusal::Malformed)?;
    if again == bytes { Ok(value) } else { Err(TeeRefusal::Malformed) }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;
    use jiff::SignedDuration;

    use super::*;

    fn statement() -> Statement {
        let peer = SecretKey::from_bytes(&[1; 32]).public();
        let issued = Timestamp::from_second(1_800_000_000).unwrap();
        let expires = Expiration::At(issued + SignedDuration::from_hours(1));
        Statement::of(&PeerEntry::new("net", peer), issued, expires)
    }

    #[test]
    fn report_data_cover_every_part() {
        let right = statement();
        let change = |change: fn(&mut Statement)| {
            let mut other = right.clone();
            change(&mut other);
            other.report_data(Platform::Tdx)
        };
        let others = [
            change(|other| other.network = "other".into()),
            change(|other| other.peer = SecretKey::from_bytes(&[2; 32]).public()),
            change(|other| other.issued_at += 1),
            change(|other| other.expires_at += 1),
            change(|other| other.claims.started_at += 1),
            right.report_data(Platform::Snp),
        ];
        for other in others {
            assert_ne!(other, right.report_data(Platform::Tdx));
        }
    }

    #[test]
    fn report_data_are_those_of_the_guide_and_depend_on_the_version() {
        let statement = statement();
        let claims = blake3::hash(&schema::encode(&statement.claims).unwrap());
        let class = Platform::Tdx.ticket_class();
        let dates = [statement.issued_at, statement.expires_at].map(i64::to_le_bytes);
        let input = [
            class.as_bytes(),
            statement.network.as_bytes(),
            statement.peer.as_bytes(),
            dates.as_flattened(),
            claims.as_bytes(),
        ]
        .concat();

        let matches = |version: u8| {
            let context = format!("mosaik 2026-12 tee report data v{version}");
            statement.report_data(Platform::Tdx).starts_with(&blake3::derive_key(&context, &input))
        };
        assert!(matches(1) && !matches(2));
    }

    #[test]
    fn ticket_encoding_is_canonical() {
        let body = TicketBody { statement: statement(), evidence: vec![7; 300].into() };
        let ticket = body.clone().into_ticket(Platform::Tdx);
        assert_eq!(TicketBody::decode(&ticket.data, Platform::Tdx), Ok(body));

        let longer = [&ticket.data[..], &[0]].concat();
        let other_form = [&[2], &ticket.data[1..]].concat();
        for wrong in [&longer[..], &other_form, &ticket.data[..40], &[]] {
            assert_eq!(TicketBody::decode(wrong, Platform::Tdx), Err(TeeRefusal::Malformed));
        }
        assert_eq!(TicketBody::decode(&[1; 70_000], Platform::Tdx), Err(TeeRefusal::Oversized));

        // The length 300 in three bytes instead of two.
        let index = ticket.data.windows(2).position(|pair| pair == [0xac, 2]).unwrap();
        let long_length =
            [&ticket.data[..index], &[0xac, 0x82, 0], &ticket.data[index + 2..]].concat();
        assert_eq!(TicketBody::decode(&long_length, Platform::Tdx), Err(TeeRefusal::Malformed));
    }
}
