//! The file `head` and its copy: the format version, the owner and the extent of the write-ahead log.

use std::path::Path;

use bytes::{Buf, BufMut};

use super::batch::checksum;
use crate::{groups::types::error::storage::StorageError, id::PeerId};

/// The version of the disk format: of all files, and of the entries and snapshots in them.
pub(super) const VERSION: u32 = 5;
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
}

impl WalHead {
    /// Returns the head of an empty log.
    pub(in crate::groups::storage) fn new(owner: PeerId) -> Self {
        Self { version: VERSION, owner, first: 0, end: 0, plain_end: 0 }
    }

    /// Encodes the head in the current format.
    pub(in crate::groups::storage) fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.put_u32_le(VERSION);
        out.put_slice(self.owner.as_bytes());
        out.put_u64_le(self.first);
        out.put_u64_le(self.end);
        out.put_u64_le(self.plain_end);
        out.extend(checksum(0, &out));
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
            version @ 1..=VERSION => Self::decode_fields(version, body).ok_or_else(damaged),
            stored => Err(StorageError::FormatVersion {
                path: path.to_owned(),
                stored,
                supported: VERSION,
            }),
        }
    }

    fn decode_fields(version: u32, body: &[u8]) -> Option<Self> {
        let (owner, mut rest) = body.split_first_chunk()?;
        let first = rest.try_get_u64_le().ok()?;
        let end = rest.try_get_u64_le().ok()?;
        let plain_end = if version < 4 { u64::MAX } else { rest.try_get_u64_le().ok()? };
        Some(Self { version, owner: PeerId::from_bytes(owner).ok()?, first, end, plain_end })
    }
}
