//! The 32-byte ids of networks, streams, tags and peers.

mod const_hash;
mod convert;
mod recent;
mod text;

#[cfg(test)]
mod tests;

use std::{
    cmp::Ordering,
    hash::{Hash, Hasher},
    ops::Deref,
};

use crate::util::{fmt::Short, hex::array_from_hex};

/// The number of bytes at the end of a random id that are a checksum of the others.
const CHECKSUM_BYTES: usize = 4;

/// A 32-byte blake3 digest that names something: a network, a stream, a tag, an application's own
/// thing.
///
/// Text becomes an id by one rule everywhere (`From<&str>`, `FromStr`, the macros): exactly 64
/// hexadecimal digits, of either case, are the id itself; any other text is hashed.
///
/// ```
/// use mosaik::UniqueId;
///
/// let prices: UniqueId = "prices".into();
/// assert_eq!(prices, UniqueId::hash(b"prices"));
/// assert_eq!(UniqueId::from(prices.to_string().as_str()), prices);
/// ```
///
/// It prints as 64 lower-case hexadecimal digits, from which it can be read again; `Debug` and
/// [`Short`](crate::primitives::Short) give the first ten. Under serde it is that text in formats for people, where nothing but 64 digits is
/// accepted, and 32 raw bytes in binary ones.
#[derive(Clone, Copy)]
pub struct UniqueId(blake3::Hash);

/// Another name of [`UniqueId`], used where the digest of some bytes is meant.
pub type Digest = UniqueId;

/// A label that a node announces and others filter by.
pub type Tag = UniqueId;

/// Names a network; nodes of different networks never talk to each other.
pub type NetworkId = UniqueId;

/// Identifies a stream. Producers and consumers are matched by it.
pub type StreamId = UniqueId;

/// Identifies a function. Handlers and callers are matched by it.
pub type FunctionId = UniqueId;

/// Names a consensus group: its key and the name of its state machine.
pub type GroupId = UniqueId;

/// A node's Ed25519 public key, which is also its address on the network.
pub type PeerId = iroh::EndpointId;

impl UniqueId {
    /// The id of 32 zero bytes.
    pub const fn zero() -> Self {
        Self::from_bytes([0; 32])
    }

    /// The id that consists of these bytes; nothing is hashed.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(blake3::Hash::from_bytes(bytes))
    }

    /// The 32 bytes of the id.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        self.0.as_bytes()
    }

    /// The number of bytes of an id: always 32.
    #[expect(clippy::len_without_is_empty, reason = "an id is never empty")]
    pub const fn len(&self) -> usize {
        32
    }

    /// The blake3 digest of `bytes`.
    pub fn hash(bytes: &[u8]) -> Self {
        Self(blake3::hash(bytes))
    }

    /// Returns the blake3 digest of `text`, also in constants. `hash_str(t)` equals
    /// `hash(t.as_bytes())`.
    ///
    /// # Panics
    /// On text of more than 1,024 bytes; in a constant this is a compile error. Text of unknown
    /// length is for [`UniqueId::hash`].
    pub const fn hash_str(text: &str) -> Self {
        Self::from_bytes(const_hash::blake3(text.as_bytes()))
    }

    /// Converts text to an id, also in constants. As with `From<&str>`, 64 hexadecimal digits are
    /// the id itself and other text is hashed.
    ///
    /// # Panics
    /// On text of more than 1,024 bytes; in a constant this is a compile error.
    pub const fn from_hex_or_hash(text: &str) -> Self {
        match array_from_hex(text.as_bytes()) {
            Some(bytes) => Self::from_bytes(bytes),
            None => Self::hash_str(text),
        }
    }

    /// Folds other ids into this one, in order: each step is `blake3(id ‖ part)`.
    ///
    /// This is how the id of a generic type follows from those of its parameters, in a constant.
    pub const fn fold(self, parts: &[Self]) -> Self {
        let mut id = *self.as_bytes();
        let mut next = 0;
        while next < parts.len() {
            let mut joined = [0; 64];
            let (head, tail) = joined.split_at_mut(32);
            head.copy_from_slice(&id);
            tail.copy_from_slice(parts[next].as_bytes());
            id = const_hash::blake3(&joined);
            next += 1;
        }
        Self::from_bytes(id)
    }

    /// The digest of everything that `hasher` has been given so far.
    pub fn from_hasher(hasher: &blake3::Hasher) -> Self {
        Self(hasher.finalize())
    }

    /// Returns the digest of the concatenated parts. Boundaries are ignored: `["ab", "c"]` and
    /// `["a", "bc"]` have the same digest.
    pub fn from_parts(parts: &[impl AsRef<[u8]>]) -> Self {
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            hasher.update(part.as_ref());
        }
        Self::from_hasher(&hasher)
    }

    /// Returns an id that nobody can guess: 28 bytes from the operating system's randomness, and their checksum.
    ///
    /// By the checksum a node knows that such an id [guards its network](crate::guide::networks#who-can-join),
    /// also after it was printed and read again.
    pub fn random() -> Self {
        Self::from_bytes(rand::random()).with_checksum()
    }

    /// Returns true if the id comes from [`random`](Self::random), and was not mistyped.
    pub(crate) fn is_random(&self) -> bool {
        *self == self.with_checksum()
    }

    /// Replaces the last bytes by the checksum of the others. Users keep such ids, so it never changes.
    fn with_checksum(self) -> Self {
        let mut bytes = *self.as_bytes();
        let (random, checksum) = bytes.split_at_mut(32 - CHECKSUM_BYTES);
        let digest = blake3::derive_key("mosaik 2027-01 checksum of a random id", random);
        checksum.copy_from_slice(&digest[..CHECKSUM_BYTES]);
        Self::from_bytes(bytes)
    }

    /// An id that follows from this one and `info`: `blake3(self ‖ info)`.
    #[must_use]
    pub fn derive(&self, info: impl AsRef<[u8]>) -> Self {
        Self::from_parts(&[self.as_bytes().as_slice(), info.as_ref()])
    }

    /// Formats the first digits, as logs do for a [`PeerId`].
    pub(crate) fn fmt_short(&self) -> Short<&Self> {
        Short(self)
    }

    /// Returns digits that stand for an id that may be secret, and reveal nothing of it.
    pub(crate) fn masked(&self) -> String {
        self.derive("masked").fmt_short().to_string()
    }

    /// The digest of this id's bytes.
    #[must_use]
    pub fn hashed(&self) -> Self {
        Self::hash(self.as_bytes())
    }
}

impl PartialEq for UniqueId {
    fn eq(&self, other: &Self) -> bool {
        // Ids are public, so the constant-time comparison of `blake3::Hash` would be wasted.
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for UniqueId {}

impl PartialEq<&Self> for UniqueId {
    fn eq(&self, other: &&Self) -> bool {
        self == *other
    }
}

impl PartialEq<UniqueId> for &UniqueId {
    fn eq(&self, other: &UniqueId) -> bool {
        *self == other
    }
}

impl Ord for UniqueId {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl PartialOrd for UniqueId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for UniqueId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl AsRef<[u8]> for UniqueId {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Deref for UniqueId {
    type Target = blake3::Hash;

    fn deref(&self) -> &blake3::Hash {
        &self.0
    }
}
