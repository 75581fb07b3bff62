//! Heartbeats and departures: small signed messages that complement a peer's record.

use std::time::Duration;

use iroh::{SecretKey, Signature};
use serde::{Deserialize, Serialize};

use super::{derived::NetworkTag, refusal::Refusal, version::PeerEntryVersion};
use crate::id::PeerId;

const BEAT: &[u8] = b"mosaik discovery beat 1";
const DEPARTURE: &[u8] = b"mosaik discovery departure 1";

/// A heartbeat: a peer's signed statement that it is alive, with the date and its record version.
///
/// Freshness depends on the signed date, not on the time of arrival, so a replay cannot keep a dead
/// peer alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Beat {
    peer: PeerId,
    version: PeerEntryVersion,
    time: u64,
    interval_ms: u32,
    signature: Signature,
}

impl Beat {
    /// Signs a heartbeat dated `time` (microseconds since 1970); the sender means to send the next
    /// one after about `interval`.
    pub(crate) fn sign(
        key: &SecretKey,
        tag: &NetworkTag,
        version: PeerEntryVersion,
        time: u64,
        interval: Duration,
    ) -> Self {
        let interval_ms = u32::try_from(interval.as_millis()).unwrap_or(u32::MAX);
        let message = beat_message(tag, &version, time, interval_ms);
        Self { peer: key.public(), version, time, interval_ms, signature: key.sign(&message) }
    }

    pub(crate) fn peer(&self) -> &PeerId {
        &self.peer
    }

    pub(crate) fn version(&self) -> PeerEntryVersion {
        self.version
    }

    /// Microseconds since 1970.
    pub(crate) fn time(&self) -> u64 {
        self.time
    }

    /// Returns the announced interval until the next heartbeat, in microseconds.
    pub(crate) fn interval(&self) -> u64 {
        u64::from(self.interval_ms) * 1000
    }

    /// Returns true if this heartbeat replaces `other`, which is from the same peer.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        let rank =
            |beat: &Self| (beat.version, beat.time, beat.interval_ms, beat.signature.to_bytes());
        rank(self) > rank(other)
    }
}

/// A peer's signed statement that it is leaving. It invalidates the named version of the peer's
/// record and all older ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Departure {
    peer: PeerId,
    version: PeerEntryVersion,
    time: u64,
    signature: Signature,
}

impl Departure {
    /// Signs a departure dated `time` (microseconds since 1970).
    pub(crate) fn sign(
        key: &SecretKey,
        tag: &NetworkTag,
        version: PeerEntryVersion,
        time: u64,
    ) -> Self {
        let signature = key.sign(&departure_message(tag, &version, time));
        Self { peer: key.public(), version, time, signature }
    }

    pub(crate) fn peer(&self) -> &PeerId {
        &self.peer
    }

    pub(crate) fn version(&self) -> PeerEntryVersion {
        self.version
    }

    /// Returns the date in microseconds since 1970. The departure is kept for `purge_after` from
    /// that date, by which time the records that it invalidated are stale.
    pub(crate) fn time(&self) -> u64 {
        self.time
    }

    /// Returns true if this departure replaces `other`, which is from the same peer.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        let rank =
            |departure: &Self| (departure.version, departure.time, departure.signature.to_bytes());
        rank(self) > rank(other)
    }
}

/// A received heartbeat or departure whose signature is not verified yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Raw<T>(T);

impl<T> Raw<T> {
    /// Returns the unverified content.
    pub(crate) fn record(&self) -> &T {
        &self.0
    }

    /// Returns the content without verifying it. The caller must have found it equal to a verified
    /// value.
    pub(crate) fn into_known(self) -> T {
        self.0
    }
}

impl<T: SignedRecord> Raw<T> {
    /// Returns the content if the peer that it names signed it for this network.
    pub(crate) fn verify(self, tag: &NetworkTag) -> Result<T, Refusal> {
        let (peer, message, signature) = self.0.signed(tag);
        peer.verify(&message, &signature).map_err(|_| Refusal::Forged)?;
        Ok(self.0)
    }
}

impl<T> From<T> for Raw<T> {
    fn from(record: T) -> Self {
        Self(record)
    }
}

/// A message that [`Raw`] can verify. The network's tag is signed but not sent, so a message from
/// another network fails the signature check.
pub(crate) trait SignedRecord {
    fn signed(&self, tag: &NetworkTag) -> (PeerId, Vec<u8>, Signature);
}

impl SignedRecord for Beat {
    fn signed(&self, tag: &NetworkTag) -> (PeerId, Vec<u8>, Signature) {
        let message = beat_message(tag, &self.version, self.time, self.interval_ms);
        (self.peer, message, self.signature)
    }
}

impl SignedRecord for Departure {
    fn signed(&self, tag: &NetworkTag) -> (PeerId, Vec<u8>, Signature) {
        (self.peer, departure_message(tag, &self.version, self.time), self.signature)
    }
}

fn beat_message(
    tag: &NetworkTag,
    version: &PeerEntryVersion,
    time: u64,
    interval_ms: u32,
) -> Vec<u8> {
    let mut message = BEAT.to_vec();
    message.extend(tag.as_bytes());
    message.extend(version.start().to_le_bytes());
    message.extend(version.update().to_le_bytes());
    message.extend(time.to_le_bytes());
    message.extend(interval_ms.to_le_bytes());
    message
}

fn departure_message(tag: &NetworkTag, version: &PeerEntryVersion, time: u64) -> Vec<u8> {
    let mut message = DEPARTURE.to_vec();
    message.extend(tag.as_bytes());
    message.extend(version.start().to_le_bytes());
    message.extend(version.update().to_le_bytes());
    message.extend(time.to_le_bytes());
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NetworkId;

    fn tag(name: &str) -> NetworkTag {
        NetworkTag::of(&NetworkId::from(name))
    }

    fn key(seed: u8) -> SecretKey {
        SecretKey::from_bytes(&[seed; 32])
    }

    const VERSION: PeerEntryVersion = PeerEntryVersion::new(1, 2);

    #[test]
    fn a_beat_is_small_and_verifies_in_its_own_network_only() {
        let beat = Beat::sign(&key(1), &tag("a"), VERSION, 3, Duration::from_secs(45));
        let raw = Raw::from(beat.clone());
        assert!(postcard::to_vec(&raw).unwrap().len() <= 130);
        assert_eq!(raw.clone().verify(&tag("a")), Ok(beat));
        assert_eq!(raw.verify(&tag("b")), Err(Refusal::Forged));
    }

    #[test]
    fn an_altered_beat_or_departure_is_forged() {
        let beat = Beat::sign(&key(1), &tag("a"), VERSION, 3, Duration::from_secs(45));
        let altered = Beat { time: 4, ..beat.clone() };
        assert_eq!(Raw::from(altered).verify(&tag("a")), Err(Refusal::Forged));
        let altered = Beat { peer: key(2).public(), ..beat };
        assert_eq!(Raw::from(altered).verify(&tag("a")), Err(Refusal::Forged));
        let departure = Departure::sign(&key(1), &tag("a"), VERSION, 7);
        assert!(Raw::from(departure.clone()).verify(&tag("a")).is_ok());
        let altered = Departure { version: PeerEntryVersion::new(1, 3), ..departure };
        assert_eq!(Raw::from(altered).verify(&tag("a")), Err(Refusal::Forged));
    }

    #[test]
    fn the_later_beat_supersedes() {
        let at = |time| Beat::sign(&key(1), &tag("a"), VERSION, time, Duration::ZERO);
        assert!(at(4).supersedes(&at(3)));
        assert!(!at(3).supersedes(&at(4)));
        assert!(!at(3).supersedes(&at(3)));
    }
}
