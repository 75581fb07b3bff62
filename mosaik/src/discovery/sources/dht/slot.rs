//! DHT slots: a few address records under a key that only members of the network can derive.
//!
//! A slot is one mutable item. Its key pair follows from the network's id, the hour and the slot's
//! number, and so does the key that encrypts its value: a node of the DHT that stores it, and
//! anybody who knows the network's name but not its secret, can read neither ids nor addresses.
//! Each record is signed by its node, because every member can write to the slot.
//!
//! Value: nonce (12 bytes), then under AES-256-GCM one record after the other: length of the body
//! (1), body (postcard), node id (32), signature (64).

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use aes_gcm::{Aes256Gcm, KeyInit, aead::Aead};
use iroh::{EndpointAddr, RelayUrl, SecretKey, Signature};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    id::{NetworkId, PeerId},
    system::random::Random,
    transport::AddressScope,
};

/// The number of slots in each hour.
pub(super) const SLOTS: u8 = 16;
/// The longest value that DHT nodes store: 1,000 bytes with its length prefix. It holds five to
/// eight nodes; gossip finds the others.
pub(super) const MAX_VALUE_BYTES: usize = 996;
/// The age beyond which a record is ignored. A live node publishes again after 15 minutes.
pub(super) const EXPIRY: Duration = Duration::from_secs(45 * 60);
/// The most addresses of one node. Those with the narrowest scope are left out.
const MAX_ADDRESSES: usize = 4;
/// A relay with a longer URL is left out.
const MAX_URL_BYTES: usize = 120;
/// The tolerated clock skew, in minutes. A record dated further ahead is ignored.
const AHEAD: u32 = 15;

const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
const ID_BYTES: usize = 32;
const SIGNATURE_BYTES: usize = 64;

/// The keys of one slot in one hour.
#[derive(Clone, Debug)]
pub(super) struct DhtSlot {
    /// The seed of the key pair under which the DHT stores it.
    pub(super) seed: [u8; 32],
    cipher: [u8; 32],
    /// The first part of what is signed in its records.
    network: [u8; 32],
}

impl DhtSlot {
    /// The slot with this number in the hour of this date.
    pub(super) fn new(network: &NetworkId, date: Timestamp, number: u8) -> Self {
        let hour = date.as_second().div_euclid(3600).to_le_bytes();
        let of_slot: [&[u8]; 2] = [&hour, &[number]];
        Self {
            seed: derive_key("mosaik 2026 discovery: key pair of a DHT slot", network, &of_slot),
            cipher: derive_key("mosaik 2026 discovery: cipher of a DHT slot", network, &of_slot),
            network: derive_key("mosaik 2026 discovery: record in a DHT slot", network, &[]),
        }
    }

    /// The records in a value, as far as they are genuine and not expired. `None` if no member has
    /// written it.
    pub(super) fn open(&self, value: &[u8], now: Timestamp) -> Option<Vec<DhtRecord>> {
        let (nonce, sealed) = value.split_first_chunk::<NONCE_BYTES>()?;
        let cipher = Aes256Gcm::new((&self.cipher).into());
        let plain = cipher.decrypt(nonce.into(), sealed).ok()?;

        let mut records = Vec::new();
        let mut rest = &plain[..];
        while let Some((record, after)) = DhtRecord::split(rest) {
            rest = after;
            records.extend(record.filter(|record| record.verifies(self) && record.is_current(now)));
        }
        Some(records)
    }

    /// Encrypts as many of the records as fit in one value.
    pub(super) fn seal(&self, records: &[DhtRecord], random: &Random) -> Vec<u8> {
        let mut plain = Vec::with_capacity(MAX_VALUE_BYTES);
        for record in records {
            if record.size() <= MAX_VALUE_BYTES - NONCE_BYTES - TAG_BYTES - plain.len() {
                record.write(&mut plain);
            }
        }

        let nonce: [u8; NONCE_BYTES] = random.bytes();
        let cipher = Aes256Gcm::new((&self.cipher).into());
        // It fails for 64 GiB and more.
        let sealed = cipher.encrypt((&nonce).into(), &plain[..]).unwrap_or_default();
        [&nonce[..], &sealed].concat()
    }
}

/// The addresses of a node at some time, signed by it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DhtRecord {
    id: PeerId,
    content: RecordBody,
    /// The encoded `content`, as signed.
    body: Vec<u8>,
    signature: [u8; SIGNATURE_BYTES],
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RecordBody {
    /// Counted from 1970 on.
    minute: u32,
    addresses: Vec<SocketAddr>,
    relay: Option<String>,
}

impl DhtRecord {
    /// The record of the node with this key, signed by it.
    pub(super) fn sign(slot: &DhtSlot, key: &SecretKey, at: &EndpointAddr, now: Timestamp) -> Self {
        let content = RecordBody::of(at, now);
        // It has at most four addresses and a short URL.
        let body = postcard::to_vec(&content).unwrap_or_default();
        let id = key.public();
        let signature = key.sign(&signed_message(slot, &id, &body)).to_bytes();
        Self { id, content, body, signature }
    }

    /// The node's address, without those to which nothing can be sent.
    pub(super) fn address(&self) -> EndpointAddr {
        let usable = self.content.addresses.iter().filter(|ip| is_usable(ip)).take(MAX_ADDRESSES);
        let address = usable.fold(EndpointAddr::new(self.id), |to, ip| to.with_ip_addr(*ip));
        let relay = self.content.relay.as_ref().and_then(|url| url.parse::<RelayUrl>().ok());
        relay.into_iter().fold(address, EndpointAddr::with_relay_url)
    }

    pub(super) fn age(&self, now: Timestamp) -> Duration {
        Duration::from_secs(60 * u64::from(minute(now).saturating_sub(self.content.minute)))
    }

    /// Returns true if both name the same addresses.
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        self.id == other.id
            && self.content.addresses == other.content.addresses
            && self.content.relay == other.content.relay
    }

    pub(super) fn size(&self) -> usize {
        1 + self.body.len() + ID_BYTES + SIGNATURE_BYTES
    }

    fn write(&self, to: &mut Vec<u8>) {
        // Its length was checked.
        to.push(self.body.len() as u8);
        to.extend_from_slice(&self.body);
        to.extend_from_slice(self.id.as_bytes());
        to.extend_from_slice(&self.signature);
    }

    /// Splits off the first record, which is `None` if it is invalid, from the remaining bytes.
    fn split(bytes: &[u8]) -> Option<(Option<Self>, &[u8])> {
        let (length, rest) = bytes.split_first()?;
        let (body, rest) = rest.split_at_checked(usize::from(*length))?;
        let (id, rest) = rest.split_first_chunk::<ID_BYTES>()?;
        let (signature, rest) = rest.split_first_chunk::<SIGNATURE_BYTES>()?;
        Some((Self::decode(body, id, signature), rest))
    }

    fn decode(body: &[u8], id: &[u8; ID_BYTES], signature: &[u8; SIGNATURE_BYTES]) -> Option<Self> {
        let id = PeerId::from_bytes(id).ok()?;
        // A later release may append to it.
        let content = crate::schema::decode_prefix(body).ok()?;
        Some(Self { id, content, body: body.to_vec(), signature: *signature })
    }

    fn verifies(&self, slot: &DhtSlot) -> bool {
        let message = signed_message(slot, &self.id, &self.body);
        self.id.verify(&message, &Signature::from_bytes(&self.signature)).is_ok()
    }

    /// Returns true if a record from the hour of `date` may not have expired yet.
    pub(super) fn can_be_from(date: Timestamp, now: Timestamp) -> bool {
        let end = (date.as_second().div_euclid(3600) + 1) * 3600;
        now.as_second() - end <= EXPIRY.as_secs() as i64
    }

    /// Returns true if the record is neither expired nor dated too far ahead.
    fn is_current(&self, now: Timestamp) -> bool {
        self.age(now) <= EXPIRY && self.content.minute <= minute(now).saturating_add(AHEAD)
    }
}

impl RecordBody {
    fn of(node: &EndpointAddr, now: Timestamp) -> Self {
        let mut addresses: Vec<_> = node.ip_addrs().copied().filter(is_usable).collect();
        let scope = |address: &SocketAddr| AddressScope::of(address.ip());
        addresses.sort_by_key(scope);
        if addresses.first().is_some_and(|widest| scope(widest) != AddressScope::Machine) {
            // On another machine, a loopback address would point to the wrong host.
            addresses.retain(|address| scope(address) != AddressScope::Machine);
        }
        addresses.truncate(MAX_ADDRESSES);

        let relay = node.relay_urls().next().map(ToString::to_string);
        let relay = relay.filter(|url| url.len() <= MAX_URL_BYTES);
        Self { minute: minute(now), addresses, relay }
    }
}

/// The newest record of each node but this one, the newest first.
pub(super) fn merge(mut records: Vec<DhtRecord>, me: PeerId) -> Vec<DhtRecord> {
    records.sort_by_key(|record| Reverse(record.content.minute));
    let mut known = BTreeSet::from([me]);
    records.retain(|record| known.insert(record.id));
    records
}

/// Returns true if `own` fits in a slot beside `records`.
pub(super) fn has_capacity(records: &[DhtRecord], own: &DhtRecord) -> bool {
    let taken: usize = records.iter().map(DhtRecord::size).sum();
    taken + own.size() <= MAX_VALUE_BYTES - NONCE_BYTES - TAG_BYTES
}

fn derive_key(context: &str, network: &NetworkId, parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    hasher.update(network.as_bytes());
    for part in parts {
        hasher.update(part);
    }
    *hasher.finalize().as_bytes()
}

fn signed_message(slot: &DhtSlot, id: &PeerId, body: &[u8]) -> Vec<u8> {
    [&slot.network[..], id.as_bytes(), body].concat()
}

fn minute(date: Timestamp) -> u32 {
    u32::try_from(date.as_second().div_euclid(60)).unwrap_or(0)
}

fn is_usable(address: &SocketAddr) -> bool {
    let ip = address.ip();
    let is_broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
    address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast() && !is_broadcast
}

#[cfg(any(test, feature = "fuzzing"))]
pub(in crate::discovery) mod fuzzing {
    use super::*;

    fn slot() -> DhtSlot {
        DhtSlot::new(&NetworkId::from("fuzzed"), Timestamp::UNIX_EPOCH, 0)
    }

    /// Returns true if decrypted bytes hold a record.
    pub(in crate::discovery) fn is_read(mut plain: &[u8]) -> bool {
        let mut is_read = false;
        while let Some((record, rest)) = DhtRecord::split(plain) {
            is_read |= record.is_some_and(|record| record.verifies(&slot()));
            plain = rest;
        }
        is_read
    }

    pub(in crate::discovery) fn sample(key: &SecretKey, at: &EndpointAddr) -> Vec<u8> {
        let at = at.clone().with_ip_addr(SocketAddr::from(([192, 0, 2, 1], 7)));
        let mut sample = Vec::new();
        DhtRecord::sign(&slot(), key, &at, Timestamp::UNIX_EPOCH).write(&mut sample);
        sample
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    fn now() -> Timestamp {
        "2026-01-01T00:59:00Z".parse().unwrap()
    }

    fn slot() -> DhtSlot {
        DhtSlot::new(&NetworkId::from("a network"), now(), 0)
    }

    fn at(key: &SecretKey, addresses: &[&str]) -> EndpointAddr {
        let to = EndpointAddr::new(key.public());
        addresses.iter().fold(to, |to, address| to.with_ip_addr(address.parse().unwrap()))
    }

    fn record(seed: u8, date: Timestamp) -> DhtRecord {
        let key = SecretKey::from_bytes(&[seed; 32]);
        DhtRecord::sign(&slot(), &key, &at(&key, &["198.51.100.7:4433"]), date)
    }

    #[test]
    fn slot_holds_eight_records() {
        let records: Vec<_> = (1..=12).map(|seed| record(seed, now())).collect();
        let value = slot().seal(&records, &Random::from_seed(1));
        assert!(value.len() <= MAX_VALUE_BYTES);
        let opened = slot().open(&value, now()).unwrap();
        assert_eq!(opened, records[..opened.len()]);
        assert!(opened.len() >= 8, "{}", opened.len());
        assert!(
            has_capacity(&records[..7], &records[7]) && !has_capacity(&records[..9], &records[9])
        );
    }

    #[test]
    fn slot_is_unreadable_without_the_network_id() {
        let records = [record(1, now())];
        let value = slot().seal(&records, &Random::from_seed(1));
        let id = records[0].id;
        assert!(!value.windows(8).any(|part| id.as_bytes().windows(8).any(|of_id| part == of_id)));
        let next_hour = now() + SignedDuration::from_mins(1);
        for other in [
            DhtSlot::new(&NetworkId::from("another network"), now(), 0),
            DhtSlot::new(&NetworkId::from("a network").derive("a secret"), now(), 0),
            DhtSlot::new(&NetworkId::from("a network"), now(), 1),
            DhtSlot::new(&NetworkId::from("a network"), next_hour, 0),
        ] {
            assert_ne!(other.seed, slot().seed);
            assert_eq!(other.open(&value, now()), None);
        }
    }

    #[test]
    fn records_that_are_forged_old_or_from_the_future_are_not_believed() {
        let date = |minutes| now() + SignedDuration::from_mins(minutes);
        let mut forged = record(1, now());
        forged.id = SecretKey::from_bytes(&[9; 32]).public();
        let records = [forged, record(2, date(-46)), record(3, date(16)), record(4, date(-45))];
        let value = slot().seal(&records, &Random::from_seed(1));
        assert_eq!(slot().open(&value, now()).unwrap(), records[3..]);
    }

    #[test]
    fn garbage_is_no_record() {
        for garbage in [&[][..], &[0; 5], &[1; 12], &[2; 1000]] {
            assert_eq!(slot().open(garbage, now()), None);
        }
    }

    #[test]
    fn addresses_are_classified_by_scope() {
        let key = SecretKey::from_bytes(&[1; 32]);
        let published = |addresses: &[&str]| {
            let signed = DhtRecord::sign(&slot(), &key, &at(&key, addresses), now());
            signed.content.addresses.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let all = ["127.0.0.1:1", "10.0.0.1:1", "198.51.100.7:1", "0.0.0.0:1", "[2001:db8::1]:1"];
        assert_eq!(published(&all), ["198.51.100.7:1", "[2001:db8::1]:1", "10.0.0.1:1"]);
        assert_eq!(published(&all[..1]), ["127.0.0.1:1"]);
    }

    #[test]
    fn the_newest_record_of_each_other_node_is_kept() {
        let earlier = now() - SignedDuration::from_mins(5);
        let (own, oldest) = (record(1, now()), record(3, earlier));
        let (other, old_other) = (record(2, now()), record(2, earlier));
        let records = vec![own.clone(), old_other, oldest.clone(), other.clone()];
        assert_eq!(merge(records, own.id), [other, oldest]);
    }
}
