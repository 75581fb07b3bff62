//! The group key, and the group id derived from it.

use std::{fmt, io, path::Path};

use serde::{Deserialize, Serialize};

use crate::{
    id::{Digest, GroupId, PeerId, UniqueId},
    system::{random::Random, text},
    tickets::TicketValidator,
};

const GROUP_CONTEXT: &str = "mosaik 2026 group id";

/// The secret that the members of a group share. A node needs it to join.
///
/// The key is never sent; members prove to each other that they know it. Every node in the network
/// sees the group id and can test guessed keys against it, so use [`GroupKey::random`] or derive
/// the key from a secret.
///
/// ```
/// use mosaik::{Digest, groups::GroupKey};
///
/// let key = GroupKey::from_secret("correct horse battery staple");
/// assert_eq!(key, GroupKey::new(Digest::from("correct horse battery staple")));
/// assert!(key.to_string().contains("****"));
/// ```
#[derive(Clone, Copy, derive_more::Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[debug("GroupKey({self})")]
pub struct GroupKey(Digest);

impl GroupKey {
    /// The key that consists of these 32 bytes.
    #[must_use]
    pub const fn new(secret: Digest) -> Self {
        Self(secret)
    }

    /// Creates a key from a secret text or digest. Under an empty one, no group is founded.
    pub fn from_secret(secret: impl Into<Digest>) -> Self {
        let secret = secret.into();
        secret.forget_text();
        Self(secret)
    }

    /// Reads a key's secret from a file, as the `--key-file` of the `mosaik` command does. The
    /// [guide](crate::guide::deploying#files-and-variables) says what is dropped from the text.
    ///
    /// # Errors
    /// If the file cannot be read, is empty, or is not text. The error names it.
    pub fn from_file(path: impl AsRef<Path>) -> io::Result<Self> {
        text::secret_file(path.as_ref()).map(|secret| Self(Digest::from_secret(&secret)))
    }

    /// Creates an unguessable key from the system's random source.
    #[must_use]
    pub fn random() -> Self {
        Self(UniqueId::from_bytes(Random::from_system().bytes()))
    }

    /// The secret itself.
    #[must_use]
    pub const fn secret(&self) -> &Digest {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0 == Digest::from("")
    }

    /// Derives the separate key that the group has in a trust zone.
    pub(crate) fn in_zone(&self, zone: &UniqueId) -> Self {
        Self(self.0.derive(zone.as_bytes()))
    }

    /// Derives the group id from this key and the state machine's signature.
    pub(crate) fn group_id(&self, machine: &UniqueId) -> GroupId {
        let mut hasher = blake3::Hasher::new_derive_key(GROUP_CONTEXT);
        hasher.update(self.0.as_bytes());
        hasher.update(machine.as_bytes());
        UniqueId::from_hasher(&hasher)
    }
}

/// Shows only the first and the last byte, to keep the key secret.
impl fmt::Display for GroupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.0.as_bytes();
        write!(f, "{:02x}****{:02x}", bytes[0], bytes[31])
    }
}

impl From<Digest> for GroupKey {
    fn from(secret: Digest) -> Self {
        Self(secret)
    }
}

impl From<&Digest> for GroupKey {
    fn from(secret: &Digest) -> Self {
        Self(*secret)
    }
}

/// Uses the validator's signature as the key, so nodes that require the same tickets share it.
impl<T: TicketValidator + ?Sized> From<&T> for GroupKey {
    fn from(validator: &T) -> Self {
        Self(validator.signature())
    }
}

/// Shows that a peer knows a group's key. It names both ends of the connection, whose ids are proven, so
/// its receiver cannot present it elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyProof([u8; 32]);

impl KeyProof {
    /// `context` names the role of the peer that gives the proof.
    pub(crate) fn new(context: &str, key: &GroupKey, outsider: &PeerId, member: &PeerId) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key(context);
        hasher.update(key.secret().as_bytes());
        Self(hasher.update(outsider.as_bytes()).update(member.as_bytes()).finalize().into())
    }

    /// Compares in constant time.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        blake3::Hash::from(self.0) == blake3::Hash::from(other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_id_depends_on_key_and_machine() {
        let (a, b) = (GroupKey::from_secret("a"), GroupKey::from_secret("b"));
        let (counter, ledger) = (UniqueId::from("counter"), UniqueId::from("ledger"));
        assert_eq!(a.group_id(&counter), GroupKey::from_secret("a").group_id(&counter));
        assert_ne!(a.group_id(&counter), b.group_id(&counter));
        assert_ne!(a.group_id(&counter), a.group_id(&ledger));
    }

    #[test]
    fn key_from_file_equals_key_from_its_text() {
        let (file, secret) = (tempfile::NamedTempFile::new().unwrap(), String::from("hush"));
        let error = GroupKey::from_file(&file).unwrap_err().to_string();
        assert_eq!(error, format!("cannot read {}: it is empty", file.path().display()));
        std::fs::write(&file, "\u{feff}'hush' \r\n").unwrap();
        assert_eq!(GroupKey::from_file(&file).unwrap(), GroupKey::from_secret(&secret));
        assert_ne!(GroupKey::from_file(&file).unwrap(), GroupKey::from_secret(secret + "\n"));
    }

    #[test]
    fn formatting_hides_the_key() {
        let key = GroupKey::new(UniqueId::from_bytes([0xab; 32]));
        assert_eq!(key.to_string(), "ab****ab");
        assert_eq!(format!("{key:?}"), "GroupKey(ab****ab)");
    }
}
