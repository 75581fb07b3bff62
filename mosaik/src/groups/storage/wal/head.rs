//! The file `head` and its copy: the format version, the owner and the extent of the write-ahead log.

use std::path::Path;

use bytes::{Buf, BufMut};

use super::{batch::checksum, chain::BatchTag};
use crate::{
    groups::types::error::storage::StorageError,
    id::PeerId,
    system::encryption::{Cipher, KeyFingerprint, TAG_BYTES},
};

/// The version of the disk format: of all files, and of the entries and snapshots in them.
pub(super) const VERSION: u32 = 5;
/// The version of a directory with a storage key.
const ENCRYPTED_VERSION: u32 = 6;
const MAGIC: &[u8; 8] = b"mosaikWL";
/// The head, which is rewritten after each batch, and the copy that is read if the head is damaged.
pub(in crate::groups::storage) const HEAD_FILES: [&str; 2] = ["head", "head.copy"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::groups::storage) struct WalHead {
    pub(in crate::groups::storage) version: u32,
    pub(in crate::groups::storage) owner: PeerId,
    /// The position of the first segment.
    pub(super) first: u64,
    /// A position up to which the log was synced: any invalid batch before it is damage.
    pub(super) end: u64,
    /// The position at which the batches of the formats 1 to 3 end.
    pub(super) plain_end: u64,
    /// In a head of version 6 that was read: the storage key, and the result of [`Self::mac`].
    pub(super) key: Option<(KeyFingerprint, [u8; TAG_BYTES])>,
}

impl WalHead {
    /// Returns the head of an empty log.
    pub(in crate::groups::storage) fn new(owner: PeerId) -> Self {
        Self { version: VERSION, owner, first: 0, end: 0, plain_end: 0, key: None }
    }

    pub(in crate::groups::storage) fn fingerprint(&self) -> Option<KeyFingerprint> {
        self.key.map(|(fingerprint, _)| fingerprint)
    }

    /// Encodes the head in the current format. That of an encrypted log needs the tag of the batch before
    /// `end`.
    pub(in crate::groups::storage) fn encode(&self, key: Option<(&Cipher, &BatchTag)>) -> Vec<u8> {
        let mut out = self.fields(if key.is_some() { ENCRYPTED_VERSION } else { VERSION });
        if let Some((cipher, last)) = key {
            out.extend(cipher.fingerprint);
            out.extend(self.mac(cipher, last));
        }
        out.extend(checksum(0, &out));
        out
    }

    /// Ties the fields to one history. Otherwise a later `first` could hide the beginning of one member,
    /// whose changes would then be applied to the member that it has replaced.
    pub(super) fn mac(&self, cipher: &Cipher, last: &BatchTag) -> [u8; TAG_BYTES] {
        cipher.mac(&[&self.fields(ENCRYPTED_VERSION)[..], last].concat())
    }

    fn fields(&self, version: u32) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.put_u32_le(version);
        out.put_slice(self.owner.as_bytes());
        out.put_u64_le(self.first);
        out.put_u64_le(self.end);
        out.put_u64_le(self.plain_end);
        out
    }

    pub(in crate::groups::storage) fn decode(
        path: &Path,
        bytes: &[u8],
    ) -> Result<Self, StorageError> {
        let damaged = || StorageError::damaged(path, "its checksum or its length is wrong");
        let checked = bytes.split_last_chunk().filter(|(body, sum)| **sum == checksum(0, body));
        let mut body =
            checked.and_then(|(body, _)| body.strip_prefix(MAGIC)).ok_or_else(damaged)?;

        match body.try_get_u32_le().map_err(|_| damaged())? {
            // Each entry and snapshot names its own kind, so earlier versions need no conversion.
            version @ 1..=ENCRYPTED_VERSION => {
                Self::decode_fields(version, body).ok_or_else(damaged)
            }
            stored => Err(StorageError::FormatVersion {
                path: path.to_owned(),
                stored,
                supported: ENCRYPTED_VERSION,
            }),
        }
    }

    fn decode_fields(version: u32, body: &[u8]) -> Option<Self> {
        let (owner, mut rest) = body.split_first_chunk()?;
        let first = rest.try_get_u64_le().ok()?;
        let end = rest.try_get_u64_le().ok()?;
        let plain_end = if version < 4 { u64::MAX } else { rest.try_get_u64_le().ok()? };
        let key = match version {
            ENCRYPTED_VERSION => Some((*rest.first_chunk()?, *rest.last_chunk()?)),
            _ => None,
        };
        Some(Self { version, owner: PeerId::from_bytes(owner).ok()?, first, end, plain_end, key })
    }
}
