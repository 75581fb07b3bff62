//! The wire format, written a second time: messages are a varint length and postcard.

use std::time::{SystemTime, UNIX_EPOCH};

use iroh::{EndpointAddr, SecretKey, Signature};
use mosaik::{Bytes, PeerId, UniqueId};
use serde::{Deserialize, Serialize};

pub(super) const CONTROL: &[u8] = b"/mosaik/1";
pub(super) const BULK: &[u8] = b"/mosaik/1/bulk";
pub(super) const LOG: &[u8] = b"/mosaik/1/log";
/// The role of an opening's sender.
pub(super) const DIALLER: u8 = 0;
pub(super) const ACCEPTOR: u8 = 1;
/// The first byte of a stream.
pub(super) const GOSSIP: u8 = 1;
pub(super) const SYNC: u8 = 2;
pub(super) const SUBSCRIBE: u8 = 3;
pub(super) const BOND: u8 = 5;
pub(super) const HEARTBEAT: u8 = 6;
pub(super) const GROUP: u8 = 8;
pub(super) const KEPT_CALLS: u8 = 10;
/// The capabilities of a node that keeps streams for calls, and has TCP lanes.
pub(super) const KEPT_CALLS_AND_TCP_LANES: u64 = 8 | 32;

pub(super) type Version = (u64, u64);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Opening {
    pub(super) version: u32,
    pub(super) capabilities: u64,
    pub(super) start: u64,
    pub(super) clock_ms: i64,
    pub(super) holds: Option<[u8; 16]>,
    pub(super) mac: [u8; 32],
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Verdict {
    Keep,
    Duplicate,
    Superseded,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Hello {
    Opening(Opening, Option<Verdict>),
    Offer(Option<Verdict>, Bytes),
    Bodies(Bytes),
    Admitted,
    Refused(u32),
    NewerRun(Bytes),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Signal {
    AskBulk,
    BulkToken([u8; 16]),
    AskLog,
    LogToken([u8; 16]),
    TcpOpened { is_log: bool, token: [u8; 16] },
    TcpReport { token: [u8; 16], sent: u64, received: u64 },
    TcpLost([u8; 16]),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    pub(super) version: Version,
    pub(super) digest: [u8; 32],
    pub(super) known: Option<Version>,
    /// Tickets that are here already.
    pub(super) held: Vec<UniqueId>,
}

/// The message that follows the offers: a record and tickets.
#[derive(Debug, Serialize)]
pub(super) struct Bodies {
    pub(super) entry: Option<RawEntry>,
    pub(super) tickets: Vec<(UniqueId, Bytes)>,
}

/// An entry before it is signed.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Body {
    pub(super) network: UniqueId,
    pub(super) version: Version,
    pub(super) protocol: String,
    pub(super) address: EndpointAddr,
    pub(super) tags: Vec<UniqueId>,
    pub(super) streams: Vec<UniqueId>,
    /// Id, class, size.
    pub(super) tickets: Vec<(UniqueId, UniqueId, u64)>,
    pub(super) groups: Vec<UniqueId>,
}

impl Body {
    /// Of a peer without tags, streams, tickets and groups.
    pub(super) fn new(network: &UniqueId, version: Version, address: EndpointAddr) -> Self {
        Self {
            network: tag(network),
            version,
            protocol: "1.0.0".into(),
            address,
            tags: Vec::new(),
            streams: Vec::new(),
            tickets: Vec::new(),
            groups: Vec::new(),
        }
    }

    /// Sets `tags` random tags.
    pub(super) fn with_tags(mut self, tags: usize) -> Self {
        self.tags = (0..tags).map(|_| UniqueId::random()).collect();
        self.tags.sort_unstable();
        self
    }
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct RawEntry {
    pub(super) bytes: Bytes,
    pub(super) signature: Signature,
    pub(super) beat: Option<Beat>,
    /// Class, data.
    pub(super) tickets: Vec<(UniqueId, Bytes)>,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Beat {
    pub(super) peer: PeerId,
    pub(super) version: Version,
    pub(super) time: u64,
    pub(super) interval_ms: u32,
    pub(super) signature: Signature,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Departure {
    pub(super) peer: PeerId,
    pub(super) version: Version,
    pub(super) time: u64,
    pub(super) signature: Signature,
}

/// An item of a gossip announcement or a sync.
#[derive(Debug, Clone, Serialize)]
pub(super) enum Item {
    Entry(RawEntry),
    Beat(Beat),
    Departure(Departure),
}

#[derive(Debug, Serialize)]
pub(super) struct Summary {
    pub(super) peer: PeerId,
    pub(super) version: Version,
    pub(super) beat: u64,
    pub(super) departed: bool,
}

#[derive(Debug, Serialize)]
pub(super) enum Page {
    Summary(Vec<Summary>),
    /// Each encoded by itself.
    Items(Vec<Bytes>),
    Wants(Vec<(PeerId, Option<Version>)>),
    End,
}

#[derive(Debug, Serialize)]
pub(super) struct Subscribe {
    pub(super) version: u16,
    pub(super) stream: UniqueId,
    pub(super) fingerprint: Option<UniqueId>,
    pub(super) slot: u64,
    pub(super) consumer: u64,
    /// 0: what is retained, 2: what is sent next.
    pub(super) from: u8,
    pub(super) group: Option<UniqueId>,
    pub(super) layout: Option<UniqueId>,
    pub(super) reads_requests: bool,
}

/// A subscription request from the attacked node to a lying producer.
#[derive(Debug, Deserialize)]
pub(super) struct Asked {
    #[expect(dead_code, reason = "holds its place")]
    version: u16,
    pub(super) stream: UniqueId,
    #[expect(dead_code, reason = "holds its place")]
    fingerprint: Option<UniqueId>,
    pub(super) slot: u64,
}

/// A message that a subscriber sends after subscribing.
#[derive(Debug, Serialize)]
pub(super) enum Word {
    Taken(u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    Accepted { epoch: u64, next: u64 },
}

pub(super) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("plain data can be encoded")
}

/// A message with its length in front.
pub(super) fn framed(body: &[u8]) -> Vec<u8> {
    let mut out = length(body.len() as u64);
    out.extend_from_slice(body);
    out
}

pub(super) fn length(mut length: u64) -> Vec<u8> {
    let mut out = Vec::new();
    while length >= 0x80 {
        out.push((length as u8) | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out
}

/// Builds a sync page from `items`.
pub(super) fn items<'a>(items: impl IntoIterator<Item = &'a Item>) -> Page {
    Page::Items(items.into_iter().map(|item| encode(item).into()).collect())
}

/// Microseconds since 1970.
pub(super) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
    u64::try_from(since.as_micros()).expect("it is before the year 500,000")
}

/// Returns the tag that identifies the network in signed records.
pub(super) fn tag(network: &UniqueId) -> UniqueId {
    let context = "mosaik 2026 discovery: tag of the network in signed records";
    UniqueId::from_bytes(blake3::derive_key(context, network.as_bytes()))
}

pub(super) fn sign_entry(key: &SecretKey, body: &Body, beat: Option<Beat>) -> RawEntry {
    let bytes = encode(body);
    let digest = blake3::hash(&bytes);
    let signature = key.sign(&[b"mosaik discovery entry 1", &digest.as_bytes()[..]].concat());
    RawEntry { bytes: bytes.into(), signature, beat, tickets: Vec::new() }
}

/// The entry of a peer that was made up for it, rightly signed.
pub(super) fn phantom(network: &UniqueId, tags: usize) -> RawEntry {
    let (key, now) = (SecretKey::generate(), now());
    let address = EndpointAddr::new(key.public()).with_ip_addr(([127, 0, 0, 1], 9).into());
    let mut body = Body::new(network, (now, now), address).with_tags(tags);
    body.streams.push(UniqueId::from("open"));
    let beat = sign_beat(&key, network, body.version, now);
    sign_entry(&key, &body, Some(beat))
}

pub(super) fn sign_beat(key: &SecretKey, network: &UniqueId, version: Version, time: u64) -> Beat {
    let interval_ms = 45_000_u32;
    let message = [
        b"mosaik discovery beat 1",
        &tag(network).as_bytes()[..],
        &version.0.to_le_bytes(),
        &version.1.to_le_bytes(),
        &time.to_le_bytes(),
        &interval_ms.to_le_bytes(),
    ]
    .concat();
    Beat { peer: key.public(), version, time, interval_ms, signature: key.sign(&message) }
}

/// Returns the frame that requests to become a node's gossip neighbour.
pub(super) fn join() -> Vec<u8> {
    vec![0]
}

/// Returns a gossip frame of already encoded items.
pub(super) fn gossip_frame(items: Vec<Vec<u8>>) -> Vec<u8> {
    let items: Vec<Bytes> = items.into_iter().map(Bytes::from).collect();
    encode(&(1_u8, items))
}
