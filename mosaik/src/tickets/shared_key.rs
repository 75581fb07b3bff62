//! Tickets authenticated by a shared secret.

use std::{io, path::Path};

use super::{Expiration, InvalidTicket, Ticket, TicketClass, TicketValidator};
use crate::{
    discovery::PeerEntry,
    id::{PeerId, UniqueId},
    system::{clock, text},
};

const CLASS: TicketClass = UniqueId::hash_str("mosaik shared key");
/// The format version. A ticket is this byte, its expiry in microseconds since 1970, and a MAC.
const FORM: u8 = 1;
/// The expiry of a ticket that has none.
const NEVER: i64 = i64::MAX;
const EMPTY: &str = "the secret of the shared key is empty: use at least 16 random bytes";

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
#[derive(Clone, derive_more::Debug)]
#[debug("SharedKey {{ .. }}")]
pub struct SharedKey {
    key: [u8; 32],
    is_empty: bool,
}

impl SharedKey {
    /// The key that follows from exactly these bytes.
    ///
    /// Anybody can guess an empty or blank secret, such as an unset variable yields. Its key admits
    /// no peer, and building anything with it logs an error.
    #[must_use]
    pub fn new(secret: impl AsRef<[u8]>) -> Self {
        let secret = secret.as_ref();
        Self {
            key: blake3::derive_key("mosaik 2026-12 shared key", secret),
            is_empty: text::read(secret, 1).is_ok_and(|secret| text::clean(&secret).is_empty()),
        }
    }

    /// Reads the secret from a file, as the `mosaik` command does. The
    /// [guide](crate::guide::deploying#files-and-variables) says what is dropped from the text.
    ///
    /// # Errors
    /// If the file cannot be read, is empty, or is not text. The error names it.
    pub fn from_file(path: impl AsRef<Path>) -> io::Result<Self> {
        text::secret_file(path.as_ref()).map(Self::new)
    }

    /// Issues a ticket for `peer` that expires at `until`.
    #[must_use]
    pub fn issue(&self, peer: &PeerId, until: Expiration) -> Ticket {
        let until = match until {
            Expiration::Never => NEVER,
            Expiration::At(date) => date.as_microsecond(),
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
        if ticket.class != CLASS {
            return None;
        }
        let (content, _) = ticket.data.split_last_chunk::<32>()?;
        expiration_in(content)
    }

    fn seal(&self, peer: &PeerId, content: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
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
        CLASS.derive(blake3::keyed_hash(&self.key, b"signature").as_bytes())
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        let (content, seal) = ticket.split_last_chunk::<32>().ok_or(InvalidTicket)?;
        // Compared in constant time.
        if self.is_empty || self.seal(peer.id(), content) != blake3::Hash::from_bytes(*seal) {
            return Err(InvalidTicket);
        }
        expiration_in(content).ok_or(InvalidTicket)
    }

    fn reason(&self, _: &[u8], _: &PeerEntry) -> &'static str {
        if self.is_empty { "empty_secret" } else { "invalid" }
    }

    fn fault(&self) -> Option<&'static str> {
        self.is_empty.then_some(EMPTY)
    }
}

fn expiration_in(content: &[u8]) -> Option<Expiration> {
    match i64::from_le_bytes(content.strip_prefix(&[FORM])?.try_into().ok()?) {
        NEVER => Some(Expiration::Never),
        micros => Some(Expiration::At(clock::from_micros(micros))),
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
    fn ticket_is_valid_for_its_peer_until_it_expires() {
        let key = SharedKey::new("secret");
        let peer = entry(1);
        let date = jiff::Timestamp::constant(1_900_000_000, 5000);
        for until in [Expiration::Never, Expiration::At(date), Expiration::already_expired()] {
            let ticket = key.issue(peer.id(), until);
            assert_eq!(SharedKey::new(b"secret").validate(&ticket.data, &peer), Ok(until));
            assert_eq!(key.validate(&ticket.data, &entry(2)), Err(InvalidTicket));
            assert_eq!(SharedKey::new("Secret").validate(&ticket.data, &peer), Err(InvalidTicket));
            for index in 0..ticket.data.len() {
                let mut forged = ticket.data.to_vec();
                forged[index] ^= 1;
                assert_eq!(key.validate(&forged, &peer), Err(InvalidTicket), "{index}");
                assert_eq!(key.validate(&ticket.data[..index], &peer), Err(InvalidTicket));
            }
        }
    }

    #[test]
    fn empty_secret_refuses_every_peer() {
        for secret in [&b""[..], b"\n", b" \r\n", b"\"\"", b"\xef\xbb\xbf", b"\xff\xfe\r\0\n\0"] {
            let key = SharedKey::new(secret);
            let peer = entry(1);
            let ticket = key.issue(peer.id(), Expiration::Never);
            assert_eq!(key.validate(&ticket.data, &peer), Err(InvalidTicket), "{secret:?}");
            assert_eq!(
                (key.reason(&ticket.data, &peer), key.fault()),
                ("empty_secret", Some(EMPTY))
            );
        }
        assert_eq!(SharedKey::new([0xff; 16]).fault(), None);
    }

    #[test]
    fn secret_in_a_file_is_read_as_its_clean_form() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |content: &[u8]| {
            std::fs::write(&file, content).unwrap();
            SharedKey::from_file(&file)
                .map(|key| key.signature())
                .map_err(|error| error.to_string())
        };
        for content in [&b"ab\n"[..], b"\xef\xbb\xbfab\r\n", b"\xff\xfea\0b\0"] {
            assert_eq!(read(content), Ok(SharedKey::new("ab").signature()));
        }
        assert!(read(b"\n").unwrap_err().ends_with("it is empty"));
    }

    #[test]
    fn keys_are_distinct_and_not_printed() {
        let signature = |secret: &str| SharedKey::new(secret).signature();
        assert_eq!(signature("a"), signature("a"));
        assert_ne!(signature("a"), signature("b"));
        assert_eq!(format!("{:?}", SharedKey::new("a")), "SharedKey { .. }");
    }
}
