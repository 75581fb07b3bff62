//! The record in which a node describes itself.

mod labels;
mod signed;
mod starts;
#[cfg(test)]
mod tests;
mod ticket_list;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use iroh::{EndpointAddr, SecretKey};
use jiff::Timestamp;
use semver::Version;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) use signed::RawEntry;
pub use signed::SignedPeerEntry;

use super::{derived::NetworkTag, error::Error, version::PeerEntryVersion};
use crate::{
    discovery::credential::{Ticket, TicketDigest},
    id::{FunctionId, GroupId, NetworkId, PeerId, StreamId, Tag, UniqueId},
    system::clock,
    util::{fmt::Short, many::IntoIterOrSingle},
};

/// The largest encoded record, in bytes. An edit beyond it fails with [`Error::TooLarge`].
pub(crate) const MAX_ENTRY_BYTES: usize = 256 * 1024;

/// The most addresses of one peer, since a dial sends packets to each. A record with more is
/// refused and counted.
pub(crate) const MAX_ADDRESSES: usize = 64;

/// The version of the discovery protocol that this build speaks.
const PROTOCOL_VERSION: Version = Version::new(1, 0, 0);

/// A peer's record: its addresses, streams, functions, groups, tags and labels.
///
/// Cloning is cheap: clones share their content until one is edited. Two records are equal when
/// everything that is signed is.
///
/// ```
/// use mosaik::discovery::PeerEntry;
/// use mosaik::iroh::SecretKey;
///
/// let key = SecretKey::from_bytes(&[7; 32]);
/// let entry = PeerEntry::new("my-network", key.public()).add_tags(["sensor", "roof"]);
/// assert_eq!(entry.tags().len(), 2);
/// ```
#[derive(Clone)]
pub struct PeerEntry(Arc<PeerEntryContent>);

impl fmt::Debug for PeerEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Body { address, tags, labels, streams, functions, groups, tickets, .. } = &self.0.body;
        f.debug_struct("PeerEntry")
            .field("id", &Short(address.id))
            .field("addresses", &address.addrs)
            .field("tags", tags)
            .field("labels", labels)
            .field("streams", streams)
            .field("functions", functions)
            .field("groups", groups)
            .field("tickets", &tickets.len())
            .finish_non_exhaustive()
    }
}

#[derive(Clone, Debug)]
struct PeerEntryContent {
    /// The value of [`PeerEntry::network_id`]. It is not signed.
    network_id: NetworkId,
    body: Body,
    /// The bodies received so far of the tickets that `body` names.
    tickets: BTreeMap<UniqueId, Ticket>,
    /// In the signed bytes these follow `body`, unless there are none. Programs serialize only `body`.
    former_starts: Vec<u64>,
}

/// The part of a record that is encoded, signed and compared. Later versions append fields,
/// after the former starts. An older decoder can skip them, because the signature covers the
/// bytes as received.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Body {
    network: Tag,
    version: PeerEntryVersion,
    protocol: Version,
    address: EndpointAddr,
    tags: BTreeSet<Tag>,
    streams: BTreeSet<StreamId>,
    tickets: BTreeSet<TicketDigest>,
    groups: BTreeSet<GroupId>,
    /// Older records lack this field and those after it.
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    functions: BTreeSet<FunctionId>,
}

/// A peer's public key as sent on the wire. It is not validated: an invalid key matches no peer.
pub(crate) type RawPeerId = [u8; 32];

/// The first fields of a [`Body`], enough to identify the peer.
#[derive(Deserialize)]
struct PeerEntryPrefix {
    _network: Tag,
    _version: PeerEntryVersion,
    _protocol: Version,
    /// The first field of the address.
    peer: RawPeerId,
}

impl PeerEntry {
    /// The record of a peer at this address (or at an address yet unknown, if only its id is
    /// given), with no tags, streams and groups, at the lowest version.
    ///
    /// Nodes make and sign their own records themselves; this is for records to be
    /// [inserted](crate::discovery::Discovery::insert) by hand.
    pub fn new(network: impl Into<NetworkId>, address: impl Into<EndpointAddr>) -> Self {
        Self::starting(network.into(), address.into(), PeerEntryVersion::default())
    }

    pub(crate) fn starting(
        network_id: NetworkId,
        address: EndpointAddr,
        version: PeerEntryVersion,
    ) -> Self {
        let body = Body {
            network: *NetworkTag::of(&network_id).digest(),
            version,
            protocol: PROTOCOL_VERSION,
            address,
            tags: BTreeSet::new(),
            streams: BTreeSet::new(),
            tickets: BTreeSet::new(),
            groups: BTreeSet::new(),
            labels: BTreeMap::new(),
            functions: BTreeSet::new(),
        };
        Self(Arc::new(PeerEntryContent {
            network_id,
            body,
            tickets: BTreeMap::new(),
            former_starts: Vec::new(),
        }))
    }

    fn from_body(body: Body) -> Self {
        Self(Arc::new(PeerEntryContent {
            network_id: body.network,
            body,
            tickets: BTreeMap::new(),
            former_starts: Vec::new(),
        }))
    }

    /// The peer that the record is about.
    pub fn id(&self) -> &PeerId {
        &self.0.body.address.id
    }

    /// Returns the network that the peer belongs to.
    ///
    /// Records carry a tag derived from the network id, not the id. A record in a
    /// [`Catalog`](crate::discovery::Catalog) returns the id. One that was only decoded returns the
    /// tag, which is not the id of any network.
    pub fn network_id(&self) -> &NetworkId {
        &self.0.network_id
    }

    /// The version of the discovery protocol that the peer speaks.
    pub fn protocol_version(&self) -> &Version {
        &self.0.body.protocol
    }

    /// Returns the addresses of the peer.
    pub fn address(&self) -> &EndpointAddr {
        &self.0.body.address
    }

    /// The tags that the peer gave itself, and those of its [labels](PeerEntry::labels).
    pub fn tags(&self) -> &BTreeSet<Tag> {
        &self.0.body.tags
    }

    /// The streams that the peer produces.
    pub fn streams(&self) -> &BTreeSet<StreamId> {
        &self.0.body.streams
    }

    /// The functions that the peer serves.
    pub fn functions(&self) -> &BTreeSet<FunctionId> {
        &self.0.body.functions
    }

    /// The groups that the peer is a member of, or wants to be.
    pub fn groups(&self) -> &BTreeSet<GroupId> {
        &self.0.body.groups
    }

    /// The version of this record.
    pub fn update_version(&self) -> PeerEntryVersion {
        self.0.body.version
    }

    /// When the peer last changed its record, by its own clock.
    pub fn updated_at(&self) -> Timestamp {
        self.update_version().updated_at()
    }

    /// When the peer started, by its own clock.
    pub fn started_at(&self) -> Timestamp {
        self.update_version().started_at()
    }

    /// Returns the time since the peer started, or zero if its start is in the future by this
    /// node's clock. Simulated tests use the date of the simulation.
    pub fn uptime(&self) -> Duration {
        clock::between(self.started_at(), clock::now())
    }

    /// The blake3 digest of the encoded record.
    pub fn digest(&self) -> blake3::Hash {
        blake3::hash(&self.encode())
    }

    /// Returns true if this record's version is later than the other's.
    pub fn is_newer_than(&self, other: &Self) -> bool {
        self.update_version() > other.update_version()
    }

    /// The record with another address; always a new version.
    ///
    /// # Errors
    /// [`Error::PeerIdChanged`] if the address is that of another peer.
    pub fn update_address(self, address: EndpointAddr) -> Result<Self, Error> {
        if address.id != *self.id() {
            return Err(Error::PeerIdChanged(*self.id(), address.id));
        }
        Ok(self.edit(|body| {
            body.address = address;
            true
        }))
    }

    /// The record with these tags as well; a new version if any was missing.
    #[must_use]
    pub fn add_tags<V>(self, tags: impl IntoIterOrSingle<Tag, V>) -> Self {
        self.edit(|body| insert_all(&mut body.tags, tags.into_many()))
    }

    /// The record without these tags; a new version if any was there.
    #[must_use]
    pub fn remove_tags<V>(self, tags: impl IntoIterOrSingle<Tag, V>) -> Self {
        self.edit(|body| remove_all(&mut body.tags, tags.into_many()))
    }

    /// The record with these streams as well; a new version if any was missing.
    #[must_use]
    pub fn add_streams<V>(self, streams: impl IntoIterOrSingle<StreamId, V>) -> Self {
        self.edit(|body| insert_all(&mut body.streams, streams.into_many()))
    }

    /// The record without these streams; a new version if any was there.
    #[must_use]
    pub fn remove_streams<V>(self, streams: impl IntoIterOrSingle<StreamId, V>) -> Self {
        self.edit(|body| remove_all(&mut body.streams, streams.into_many()))
    }

    /// The record with these functions as well; a new version if any was missing.
    #[must_use]
    pub fn add_functions<V>(self, functions: impl IntoIterOrSingle<FunctionId, V>) -> Self {
        self.edit(|body| insert_all(&mut body.functions, functions.into_many()))
    }

    /// The record without these functions; a new version if any was there.
    #[must_use]
    pub fn remove_functions<V>(self, functions: impl IntoIterOrSingle<FunctionId, V>) -> Self {
        self.edit(|body| remove_all(&mut body.functions, functions.into_many()))
    }

    /// The record with these groups as well; a new version if any was missing.
    #[must_use]
    pub fn add_groups<V>(self, groups: impl IntoIterOrSingle<GroupId, V>) -> Self {
        self.edit(|body| insert_all(&mut body.groups, groups.into_many()))
    }

    /// The record without these groups; a new version if any was there.
    #[must_use]
    pub fn remove_groups<V>(self, groups: impl IntoIterOrSingle<GroupId, V>) -> Self {
        self.edit(|body| remove_all(&mut body.groups, groups.into_many()))
    }

    /// Signs the record.
    ///
    /// # Errors
    /// [`Error::InvalidSecretKey`] if the key is not that of the record's peer, and
    /// [`Error::TooLarge`] if the record is larger than 256 KiB, or [`Error::TicketsTooLarge`] if
    /// its tickets are larger than 64 KiB together; [`Error::InvalidLabel`] and
    /// [`Error::TooManyLabels`] by its labels.
    pub fn sign(self, key: &SecretKey) -> Result<SignedPeerEntry, Error> {
        SignedPeerEntry::sign(self, key)
    }

    /// The same content at another version.
    pub(crate) fn at_version(mut self, version: PeerEntryVersion) -> Self {
        Arc::make_mut(&mut self.0).body.version = version;
        self
    }

    /// Takes the signed content of another record of the same run.
    pub(in crate::discovery) fn with_content_of(mut self, other: &Self) -> Self {
        let content = Arc::make_mut(&mut self.0);
        content.body = other.0.body.clone();

        // A record that was deserialized has no bodies of tickets.
        let known = std::mem::take(&mut content.tickets).into_values();
        self.attach_tickets(other.tickets().values().cloned().chain(known));
        self
    }

    /// Returns the tag derived from the network id.
    pub(crate) fn network_tag(&self) -> &Tag {
        &self.0.body.network
    }

    /// Returns true if the record belongs to the network with this tag.
    pub(crate) fn is_of(&self, tag: &NetworkTag) -> bool {
        self.network_tag() == tag.digest()
    }

    /// Sets the id that [`PeerEntry::network_id`] returns. The caller has checked the tag.
    pub(crate) fn with_network_id(mut self, network_id: NetworkId) -> Self {
        if self.0.network_id != network_id {
            Arc::make_mut(&mut self.0).network_id = network_id;
        }
        self
    }

    /// Applies an edit, and increments the version if the edit returns true.
    fn edit(mut self, edit: impl FnOnce(&mut Body) -> bool) -> Self {
        let content = Arc::make_mut(&mut self.0);
        if edit(&mut content.body) {
            content.body.version = content.body.version.next(0);
        }
        self
    }

    fn encode(&self) -> Vec<u8> {
        let PeerEntryContent { body, former_starts, .. } = &*self.0;
        let encoded = match former_starts.is_empty() {
            true => postcard::to_vec(body),
            false => postcard::to_vec(&(body, former_starts)),
        };
        encoded.expect("writing plain data to memory cannot fail")
    }
}

fn insert_all<T: Ord>(set: &mut BTreeSet<T>, items: impl Iterator<Item = T>) -> bool {
    let before = set.len();
    set.extend(items);
    set.len() > before
}

fn remove_all<T: Ord>(set: &mut BTreeSet<T>, items: impl Iterator<Item = T>) -> bool {
    let before = set.len();
    items.for_each(|item| {
        set.remove(&item);
    });
    set.len() < before
}

impl PartialEq for PeerEntry {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.body == other.0.body
    }
}

impl Eq for PeerEntry {}

impl Hash for PeerEntry {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.body.hash(state);
    }
}

impl AsRef<Self> for PeerEntry {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl From<&PeerEntry> for PeerId {
    fn from(entry: &PeerEntry) -> Self {
        *entry.id()
    }
}

impl Serialize for PeerEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.body.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PeerEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Body::deserialize(deserializer).map(Self::from_body)
    }
}
