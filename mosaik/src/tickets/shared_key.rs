//! Tickets authenticated by a shared secret.

use chrono::DateTime;

use super::{Expiration, InvalidTicket, Ticket, TicketClass, TicketValidator};
use crate::{
    discovery::PeerEntry,
    id::{PeerId, UniqueId},
};

const CLASS: TicketClass = UniqueId::hash_str("mosaik shared key");
/// The format version. A ticket is this byte, its expiry in microseconds since 1970, and a MAC.
const FORM: u8 = 1;
/// The expiry of a ticket that has none.
const NEVER: i64 = i64::MAX;

/// A secret that several nodes share. Any holder can both issue and verify tickets.
///
/// A ticket is valid for one peer until it expires. Other peers can read it but not use it. They
/// can test guesses of the secret against it offline, so use at least 16 random bytes, not a
/// password.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// use mosaik::{Network, tickets::{Expiration, SharedKey}};
///
/// # let (here, there) = (
/// #     Network::builder("shared-key-docs").offline().build().await?,
/// #     Network::builder("shared-key-docs").offline().build().await?,
/// # );
/// let key = SharedKey::new("9f86d081884c7d659a2feaa0c55ad015");
/// let producer = here.streams().producer::<String>().require_ticket(key.clone()).build()?;
///
/// // There, with a ticket that is made here, or there by the same key:
/// there.discovery().add_ticket(key.issue(&there.local().id(), Expiration::in_24h()))?;
/// let mut consumer = there.streams().consume::<String>();
/// producer.send("come in".into()).await?;
/// # assert_eq!(consumer.recv().await.as_deref(), Some("come in"));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct SharedKey([u8; 32]);

impl SharedKey {
    /// The key that follows from a secret: a text, or the bytes of a file.
    #[must_use]
    pub fn new(secret: impl AsRef<[u8]>) -> Self {
        Self(blake3::derive_key("mosaik 2026-12 shared key", secret.as_ref()))
    }

    /// Issues a ticket for `peer` that expires at `until`.
    #[must_use]
    pub fn issue(&self, peer: &PeerId, until: Expiration) -> Ticket {
        let until = match until {
            Expiration::Never => NEVER,
            Expiration::At(date) => date.timestamp_micros(),
        };
        let mut data = vec![FORM];
        data.extend_from_slice(&until.to_le_bytes());
        data.extend_from_slice(self.seal(peer, &data).as_bytes());
        Ticket::new(CLASS, data.into())
    }

    /// Returns the expiration that a ticket of a shared key states, without verifying it; `None` if
    /// the ticket is malformed.
    #[must_use]
    pub fn expiration(ticket: &Ticket) -> Option<Expiration> {
        let (content, _) =
            ticket.data.split_last_chunk::<32>().filter(|_| ticket.class == CLASS)?;
        expiration_in(content)
    }

    fn seal(&self, peer: &PeerId, content: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(peer.as_bytes()).update(content);
        hasher.finalize()
    }
}

impl TicketValidator for SharedKey {
    fn class(&self) -> TicketClass {
        CLASS
    }

    /// Reveals no more about the secret than a ticket does.
    fn signature(&self) -> UniqueId {
        CLASS.derive(blake3::keyed_hash(&self.0, b"signature").as_bytes())
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        let (content, seal) = ticket.split_last_chunk::<32>().ok_or(InvalidTicket)?;
        // Compared in constant time.
        if self.seal(peer.id(), content) != blake3::Hash::from_bytes(*seal) {
            return Err(InvalidTicket);
        }
        expiration_in(content).ok_or(InvalidTicket)
    }
}

fn expiration_in(content: &[u8]) -> Option<Expiration> {
    match i64::from_le_bytes(content.strip_prefix(&[FORM])?.try_into().ok()?) {
        NEVER => Some(Expiration::Never),
        micros => DateTime::from_timestamp_micros(micros).map(Expiration::At),
    }
}

/// Omits the key.
impl std::fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedKey").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    fn entry(seed: u8) -> PeerEntry {
        PeerEntry::new("net", SecretKey::from_bytes(&[seed; 32]).public())
    }

    #[test]
    fn a_ticket_is_for_its_peer_until_it_expires() {
        let (key, peer) = (SharedKey::new("secret"), entry(1));
        let date = DateTime::from_timestamp(1_900_000_000, 5000).unwrap();
        for until in [Expiration::Never, Expiration::At(date), Expiration::already_expired()] {
            let ticket = key.issue(peer.id(), until);
            assert_eq!(SharedKey::new(b"secret").validate(&ticket.data, &peer), Ok(until));
            assert_eq!(key.validate(&ticket.data, &entry(2)), Err(InvalidTicket));
            assert_eq!(SharedKey::new("Secret").validate(&ticket.data, &peer), Err(InvalidTicket));
            for place in 0..ticket.data.len() {
                let mut forged = ticket.data.to_vec();
                forged[place] ^= 1;
                assert_eq!(key.validate(&forged, &peer), Err(InvalidTicket), "{place}");
                assert_eq!(key.validate(&ticket.data[..place], &peer), Err(InvalidTicket));
            }
        }
    }

    #[test]
    fn keys_are_told_apart_and_not_shown() {
        let signature = |secret: &str| SharedKey::new(secret).signature();
        assert_eq!(signature("a"), signature("a"));
        assert_ne!(signature("a"), signature("b"));
        assert_eq!(format!("{:?}", SharedKey::new("a")), "SharedKey { .. }");
    }
}
