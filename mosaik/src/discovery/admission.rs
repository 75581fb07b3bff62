//! Discovery's sections of the hello. Two nodes exchange their records when they connect, so every
//! admitted peer is known.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    catalog::{SyncItem, Want, exchange},
    entry::RawEntry,
    refusal::Refusal,
    shared::DiscoveryState,
    version::PeerEntryVersion,
};
use crate::{
    discovery::credential::{Denial, Ticket},
    id::{PeerId, UniqueId},
    schema,
    transport::CloseReason,
};

/// The first section: the sender's record version and its knowledge of the receiver. Later versions
/// append fields.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Offer {
    version: PeerEntryVersion,
    digest: [u8; 32],
    /// The version of the receiver's record that the sender has.
    known: Option<PeerEntryVersion>,
    /// The ids of the receiver's tickets that the sender has.
    held: BTreeSet<UniqueId>,
}

/// The second section: the record and tickets that the receiver lacks. Later versions append
/// fields.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Bodies {
    /// The record with a heartbeat.
    pub(super) entry: Option<RawEntry>,
    pub(super) tickets: Vec<Ticket>,
}

/// Encodes discovery's sections of this node's hellos and processes those of peers.
#[derive(Clone, Debug)]
pub(crate) struct HelloSections {
    shared: Arc<DiscoveryState>,
}

impl HelloSections {
    pub(super) fn new(shared: Arc<DiscoveryState>) -> Self {
        Self { shared }
    }

    /// Encodes this node's [`Offer`] to a peer.
    pub(crate) fn offer(&self, peer: &PeerId) -> Bytes {
        let offer = self.shared.read(|state| {
            let known = state.record(peer);
            Offer {
                version: state.local().update_version(),
                digest: *state.local().digest().as_bytes(),
                known: known.as_ref().map(|entry| entry.update_version()),
                held: known.iter().flat_map(|entry| entry.tickets().keys().copied()).collect(),
            }
        });
        encode(&offer)
    }

    /// Encodes this node's record, heartbeat and tickets, as far as the peer's offer lacks them.
    pub(crate) fn bodies(&self, their_offer: &[u8]) -> Result<Bytes, CloseReason> {
        let offer: Offer = decode(their_offer)?;
        let local = self.shared.local();
        let lacks_entry = offer.known != Some(local.update_version());
        let lacking = local.tickets().iter().filter(|(id, _)| !offer.held.contains(id));
        Ok(encode(&Bodies {
            entry: lacks_entry.then(|| local.to_raw()),
            tickets: lacking.map(|(_, ticket)| ticket.clone()).collect(),
        }))
    }

    /// Encodes the newest known update about a peer, to prove to it that a newer run exists.
    pub(crate) fn newer_run(&self, peer: &PeerId) -> Bytes {
        let want = Want { peer: *peer.as_bytes(), version: None };
        let item = self.shared.read(|state| exchange::wanted_item(state, &want));
        item.map(|item| encode(&item)).unwrap_or_default()
    }

    /// Processes a peer's proof that a newer run of this node exists.
    pub(crate) fn on_newer_run(&self, proof: &[u8]) {
        if let Some(item) = newer_run(proof) {
            // The merge checks for a newer run, then refuses it like any update about this node.
            let _ = self.shared.take(item);
        }
    }

    /// Merges the peer's record and tickets, and decides whether to admit the peer.
    ///
    /// A record that is late or dated in the future does not refuse the peer: it may arrive another
    /// way. The peer is refused if the record is forged, belongs to another node, or lacks the
    /// tickets that this node requires of all peers.
    pub(crate) fn admit(
        &self,
        peer: &PeerId,
        their_offer: &[u8],
        their_bodies: &[u8],
    ) -> Result<(), CloseReason> {
        let offer: Offer = decode(their_offer)?;
        if !their_bodies.is_empty() {
            self.merge_bodies(peer, &offer, decode(their_bodies)?)?;
        }

        self.shared.admits(peer).map_err(|denial| match denial {
            Denial::Pending => CloseReason::TicketsPending,
            Denial::Invalid => CloseReason::NoTicket,
        })
    }

    fn merge_bodies(
        &self,
        peer: &PeerId,
        offer: &Offer,
        bodies: Bodies,
    ) -> Result<(), CloseReason> {
        let Bodies { entry: raw, tickets } = bodies;
        let Some(mut raw) = raw else {
            self.shared.attach_tickets(peer, tickets);
            return Ok(());
        };

        raw.set_tickets(tickets);
        let verified = self.shared.counted(self.shared.verify(raw));
        let entry = verified.map_err(|_| CloseReason::ProtocolViolation)?;

        let version = entry.update_version();
        // The peer may have changed its record since it sent the offer.
        let is_offered = version == offer.version && *entry.digest().as_bytes() == offer.digest;
        if entry.id() != peer || !(is_offered || version > offer.version) {
            self.shared.refusals().count(Refusal::Forged);
            return Err(CloseReason::ProtocolViolation);
        }

        if let Err(refusal) = self.shared.merge_own_record(entry) {
            tracing::debug!(peer = %peer.fmt_short(), %refusal, "the entry of a peer was refused");
        }
        Ok(())
    }
}

fn encode<T: Serialize>(section: &T) -> Bytes {
    postcard::to_vec(section).expect("writing plain data to memory cannot fail").into()
}

pub(super) fn decode<T: DeserializeOwned>(section: &[u8]) -> Result<T, CloseReason> {
    // Fields beyond those known are those of a later version.
    schema::decode_prefix(section).map_err(|_| CloseReason::ProtocolViolation)
}

/// Decodes a proof of a newer run, without verifying it.
pub(super) fn newer_run(proof: &[u8]) -> Option<SyncItem> {
    schema::decode_prefix(proof).ok()
}

/// Returns sample offers, with and without a known version of the receiver's record.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn samples() -> Vec<Offer> {
    let version = PeerEntryVersion::new(1, 2);
    let offer = |known, held: &[UniqueId]| {
        let held = held.iter().copied().collect();
        Offer { version, digest: [9; 32], known, held }
    };
    vec![offer(None, &[]), offer(Some(version), &[1_u8, 2].map(UniqueId::from_u8))]
}

#[cfg(test)]
pub(super) mod tests;
