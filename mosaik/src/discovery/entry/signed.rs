//! Signed records, in their wire form and their verified form.

use std::ops::Deref;

use bytes::Bytes;
use iroh::{SecretKey, Signature};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{Body, MAX_ADDRESSES, MAX_ENTRY_BYTES, PeerEntry, PeerEntryPrefix, RawPeerId};
use crate::{
    discovery::{
        beat::{Beat, Raw},
        credential::{MAX_TICKETS_BYTES, Ticket},
        derived::NetworkTag,
        error::Error,
        label,
        refusal::Refusal,
    },
    id::{NetworkId, PeerId},
    schema,
};

/// The largest encoded record that is gossiped, in bytes. For a larger one only the heartbeat is
/// gossiped, and nodes that lack the record fetch it.
const GOSSIPED_ENTRY_BYTES: usize = 3 * 1024;

/// The domain separator of record signatures.
const CONTEXT: &[u8] = b"mosaik discovery entry 1";

/// A [`PeerEntry`] signed by the peer that it is about.
///
/// The signature has been verified: by signing, or when the record was decoded. Beside the signed
/// part travel the peer's last heartbeat and the bodies of its tickets, as far as they are known;
/// they do not count for equality.
#[derive(Clone, derive_more::Debug)]
pub struct SignedPeerEntry {
    entry: PeerEntry,
    #[debug(skip)]
    /// The signed bytes as they came: they are passed on as they are, with all fields that a
    /// later version may have added.
    bytes: Bytes,
    #[debug(skip)]
    digest: blake3::Hash,
    #[debug(skip)]
    signature: Signature,
    beat: Option<Beat>,
}

impl SignedPeerEntry {
    pub(super) fn sign(entry: PeerEntry, key: &SecretKey) -> Result<Self, Error> {
        if key.public() != *entry.id() {
            return Err(Error::InvalidSecretKey(*entry.id(), key.public()));
        }
        if entry.has_too_large_tickets() {
            let size = entry.tickets_weight();
            return Err(Error::TicketsTooLarge { size, limit: MAX_TICKETS_BYTES });
        }
        label::check(entry.labels())?;

        let bytes = Bytes::from(entry.encode());
        if bytes.len() > MAX_ENTRY_BYTES {
            return Err(Error::TooLarge { size: bytes.len(), limit: MAX_ENTRY_BYTES });
        }

        let digest = blake3::hash(&bytes);
        let signature = key.sign(&signed_message(&digest));
        Ok(Self { entry, bytes, digest, signature, beat: None })
    }

    /// The record without its signature.
    pub fn into_unsigned(self) -> PeerEntry {
        self.entry
    }

    /// The blake3 digest of the signed bytes.
    pub fn digest(&self) -> blake3::Hash {
        self.digest
    }

    /// Returns true if the record is small enough to be gossiped.
    pub(crate) fn is_gossiped(&self) -> bool {
        self.bytes.len() <= GOSSIPED_ENTRY_BYTES
    }

    /// The size of the signed bytes and of the tickets that are here.
    pub(crate) fn encoded_len(&self) -> usize {
        self.bytes.len() + self.held_tickets_bytes()
    }

    pub(crate) fn entry(&self) -> &PeerEntry {
        &self.entry
    }

    pub(crate) fn beat(&self) -> Option<&Beat> {
        self.beat.as_ref()
    }

    pub(crate) fn with_beat(mut self, beat: Option<Beat>) -> Self {
        self.beat = beat;
        self
    }

    pub(crate) fn with_network_id(mut self, network_id: NetworkId) -> Self {
        self.entry = self.entry.with_network_id(network_id);
        self
    }

    /// Returns the wire form, without ticket bodies.
    pub(crate) fn to_raw(&self) -> RawEntry {
        RawEntry {
            bytes: self.bytes.clone(),
            signature: self.signature,
            beat: self.beat.clone().map(Raw::from),
            tickets: Vec::new(),
        }
    }

    /// Returns the wire form, with the attached ticket bodies.
    pub(crate) fn to_raw_with_tickets(&self) -> RawEntry {
        RawEntry { tickets: self.tickets().values().cloned().collect(), ..self.to_raw() }
    }

    /// See [`PeerEntry::attach_tickets`].
    pub(crate) fn attach_tickets(&mut self, tickets: impl IntoIterator<Item = Ticket>) -> bool {
        self.entry.attach_tickets(tickets)
    }

    /// Returns true if both records are equal and have the same ticket bodies attached.
    pub(crate) fn shows_the_same_as(&self, other: &Self) -> bool {
        self == other && self.entry.shows_the_same_as(&other.entry)
    }

    /// Returns true if this record replaces `other`. The newer version wins. If the peer signed one
    /// version twice, the greater digest wins, so that all nodes agree.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        let rank = |entry: &Self| (entry.update_version(), *entry.digest.as_bytes());
        rank(self) > rank(other)
    }
}

fn signed_message(digest: &blake3::Hash) -> Vec<u8> {
    [CONTEXT, digest.as_bytes()].concat()
}

/// A received record whose content and signature are not verified yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RawEntry {
    pub(super) bytes: Bytes,
    pub(super) signature: Signature,
    pub(super) beat: Option<Raw<Beat>>,
    /// Ticket bodies. They are unsigned, but the signed part has the digests of the genuine ones.
    pub(super) tickets: Vec<Ticket>,
}

impl RawEntry {
    pub(crate) fn set_tickets(&mut self, tickets: Vec<Ticket>) {
        self.tickets = tickets;
    }

    pub(crate) fn has_tickets(&self) -> bool {
        !self.tickets.is_empty()
    }

    /// Takes the bodies of tickets out; [`RawEntry::verify`] does not look at them.
    pub(crate) fn take_tickets(&mut self) -> Vec<Ticket> {
        std::mem::take(&mut self.tickets)
    }

    /// Decodes and verifies a record of the network with this tag.
    ///
    /// If it equals `known`, its signature is not verified again.
    pub(crate) fn verify(
        self,
        tag: &NetworkTag,
        known: impl FnOnce(&PeerId) -> Option<SignedPeerEntry>,
    ) -> Result<SignedPeerEntry, Refusal> {
        let entry = self.decode()?;
        if !entry.is_of(tag) {
            return Err(Refusal::Foreign);
        }
        if entry.address().addrs.len() > MAX_ADDRESSES {
            return Err(Refusal::Oversized);
        }

        let known = known(entry.id());
        let known_beat = known.as_ref().and_then(SignedPeerEntry::beat);
        let beat = match (self.beat, known_beat) {
            // Nothing newer than what was verified before.
            (Some(beat), Some(known)) if !beat.record().supersedes(known) => Some(known.clone()),
            (Some(beat), _) => Some(beat.verify(tag)?),
            (None, _) => None,
        };
        if beat.as_ref().is_some_and(|beat| beat.peer() != entry.id()) {
            return Err(Refusal::Forged);
        }

        let digest = blake3::hash(&self.bytes);
        if let Some(known) = known
            && known.digest == digest
            && known.signature == self.signature
        {
            return Ok(known.with_beat(beat));
        }

        verify_signature(&entry, &digest, &self.signature)?;
        Ok(SignedPeerEntry { entry, bytes: self.bytes, digest, signature: self.signature, beat })
    }

    /// Returns the peer that the record claims to describe.
    pub(crate) fn peer(&self) -> Option<RawPeerId> {
        // The rest can be large, and is decoded when the record is verified.
        schema::decode_prefix::<PeerEntryPrefix>(&self.bytes).ok().map(|head| head.peer)
    }

    /// Returns true if the record was verified before and nothing in this is newer.
    pub(crate) fn is_known_as(&self, known: &SignedPeerEntry) -> bool {
        let is_known =
            |beat: &Raw<Beat>| known.beat().is_some_and(|known| !beat.record().supersedes(known));
        self.signature == known.signature
            && self.bytes == known.bytes
            && self.beat.as_ref().is_none_or(is_known)
    }

    fn decode(&self) -> Result<PeerEntry, Refusal> {
        if self.bytes.len() > MAX_ENTRY_BYTES {
            return Err(Refusal::Oversized);
        }

        // Bytes beyond the known fields are those of a later version. An older record
        // ends before the labels: the zeros read as no labels, and no functions.
        let bytes = [&self.bytes[..], &[0, 0]].concat();
        let (body, rest) = schema::take::<Body>(&bytes).map_err(|_| Refusal::Malformed)?;
        let former_starts: Vec<u64> = schema::decode_prefix(rest).unwrap_or_default();
        let entry = former_starts
            .into_iter()
            .fold(PeerEntry::from_body(body), PeerEntry::with_former_start);

        if entry.has_too_large_tickets() {
            return Err(Refusal::Oversized);
        }
        label::check(entry.labels()).map_err(|_| Refusal::Malformed)?;
        Ok(entry)
    }
}

fn verify_signature(
    entry: &PeerEntry,
    digest: &blake3::Hash,
    signature: &Signature,
) -> Result<(), Refusal> {
    entry.id().verify(&signed_message(digest), signature).map_err(|_| Refusal::Forged)
}

impl PartialEq for SignedPeerEntry {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest && self.signature == other.signature
    }
}

impl Eq for SignedPeerEntry {}

impl Deref for SignedPeerEntry {
    type Target = PeerEntry;

    fn deref(&self) -> &PeerEntry {
        &self.entry
    }
}

impl AsRef<PeerEntry> for SignedPeerEntry {
    fn as_ref(&self) -> &PeerEntry {
        &self.entry
    }
}

impl AsRef<Signature> for SignedPeerEntry {
    fn as_ref(&self) -> &Signature {
        &self.signature
    }
}

impl From<SignedPeerEntry> for PeerEntry {
    fn from(entry: SignedPeerEntry) -> Self {
        entry.entry
    }
}

impl From<&SignedPeerEntry> for PeerId {
    fn from(entry: &SignedPeerEntry) -> Self {
        *entry.id()
    }
}

impl Serialize for SignedPeerEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_raw_with_tickets().serialize(serializer)
    }
}

/// Decoding verifies the signatures.
impl<'de> Deserialize<'de> for SignedPeerEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut raw = RawEntry::deserialize(deserializer)?;
        let tickets = raw.take_tickets();
        let tag = NetworkTag::claimed(&raw.decode().map_err(de::Error::custom)?);
        let mut entry = raw.verify(&tag, |_| None).map_err(de::Error::custom)?;
        entry.attach_tickets(tickets);
        Ok(entry)
    }
}
