//! The file `head`: the format version, the owner and the extent of the write-ahead log.

use std::path::Path;

use bytes::{Buf, BufMut};

use super::StorageError;
use crate::id::PeerId;

/// The version of the disk format: of all files, and of the entries and snapshots in them.
const VERSION: u32 = 3;
const MAGIC: &[u8; 8] = b"mosaikWL";
pub(super) const CHECKSUM_BYTES: usize = 16;

/// Returns the checksum of bytes at a position of the log; that of `head` is 0.
pub(super) fn checksum(position: u64, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut sum = [0; CHECKSUM_BYTES];
    // The position comes last, since blake3 is fastest on aligned input.
    blake3::Hasher::new()
        .update(bytes)
        .update(&position.to_le_bytes())
        .finalize_xof()
        .fill(&mut sum);
    sum
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WalHead {
    pub(super) owner: PeerId,
    /// The position of the first segment.
    pub(super) first: u64,
    /// A position up to which the log was synced. An invalid batch before it is damage; one after
    /// it is a write that a crash interrupted.
    pub(super) end: u64,
}

impl WalHead {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.put_u32_le(VERSION);
        out.put_slice(self.owner.as_bytes());
        out.put_u64_le(self.first);
        out.put_u64_le(self.end);
        out.extend(checksum(0, &out));
        out
    }

    pub(super) fn decode(path: &Path, bytes: &[u8]) -> Result<Self, StorageError> {
        let damaged = || StorageError::damaged(path, "its checksum or its length is wrong");
        let checked = bytes.split_last_chunk().filter(|(body, sum)| **sum == checksum(0, body));
        let mut body =
            checked.and_then(|(body, _)| body.strip_prefix(MAGIC)).ok_or_else(damaged)?;
        match body.try_get_u32_le().map_err(|_| damaged())? {
            // Each entry and snapshot names its own kind, so earlier versions need no conversion.
            1..=VERSION => Self::decode_fields(body).ok_or_else(damaged),
            stored => Err(StorageError::FormatVersion {
                path: path.to_owned(),
                stored,
                supported: VERSION,
            }),
        }
    }

    fn decode_fields(body: &[u8]) -> Option<Self> {
        let (owner, mut rest) = body.split_first_chunk()?;
        let (first, end) = (rest.try_get_u64_le().ok()?, rest.try_get_u64_le().ok()?);
        Some(Self { owner: PeerId::from_bytes(owner).ok()?, first, end })
    }
}
