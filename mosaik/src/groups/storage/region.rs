//! A snapshot, or a batch of the log, that is read again from its file. Each part is verified at each read,
//! since the disk may have changed it after it was written or checked.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use blake3::hazmat::{ChainingValue, HasherExt};
use bytes::Bytes;

use super::{folder::is_absent, shared_file::SharedFile, wal::SEGMENT};
use crate::{
    groups::types::error::storage::StorageError,
    system::{
        disk::is_unreadable,
        encryption::{NONCE_BYTES, PART_BYTES, encrypted_size},
    },
};

#[derive(derive_more::Debug)]
#[debug("FileRegion({len} bytes at {start} of {file:?})")]
pub(super) struct FileRegion {
    pub(super) file: Arc<SharedFile>,
    /// The offset in the file.
    start: usize,
    /// The number of plain bytes.
    pub(super) len: usize,
    pub(super) check: PartCheck,
    is_damaged: AtomicBool,
}

/// The way in which the parts of a region are verified.
pub(super) enum PartCheck {
    /// The size of a part, which is a power of two from 1 KiB, and the [`part_hash`] of each.
    Hashes(usize, Vec<ChainingValue>),
    /// The nonce and the context of the encryption. The nonce tells it from others with that context.
    Encrypted([u8; NONCE_BYTES], Vec<u8>),
}

impl PartCheck {
    pub(super) fn of_plain(bytes: &[u8], part_bytes: usize) -> Self {
        let parts = bytes.chunks(part_bytes).enumerate();
        let hashes = parts.map(|(index, part)| part_hash(index * part_bytes, part));
        Self::Hashes(part_bytes, hashes.collect())
    }
}

/// Returns the subtree of blake3 over a part that is not empty.
pub(super) fn part_hash(offset: usize, part: &[u8]) -> ChainingValue {
    blake3::Hasher::new().set_input_offset(offset as u64).update(part).finalize_non_root()
}

impl FileRegion {
    pub(super) fn new(file: Arc<SharedFile>, start: usize, len: usize, check: PartCheck) -> Self {
        Self { file, start, len, check, is_damaged: AtomicBool::new(false) }
    }

    pub(super) fn part_bytes(&self) -> usize {
        match self.check {
            PartCheck::Hashes(part_bytes, _) => part_bytes,
            PartCheck::Encrypted(..) => PART_BYTES,
        }
    }

    /// Returns true once a read has found damage.
    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Relaxed)
    }

    /// Like [`Self::try_part`]. It logs a failure, and reports damage to the members.
    pub(super) fn part(&self, index: usize) -> Result<Bytes, StorageError> {
        self.try_part(index).inspect_err(|error| {
            let StorageError::Damaged { path, reason } = error else {
                return tracing::warn!(%error, "a member cannot read one of its files, and tries again");
            };
            if !self.is_damaged.swap(true, Relaxed) {
                tracing::error!(path = %path.display(), reason, "a file was damaged while its node ran; check or replace that disk. \
                    The member replaces the file with a new snapshot, or else rejoins its group");
                let is_of_log = path.extension().is_some_and(|extension| extension == SEGMENT);
                self.file.folder.has_log_damage.fetch_or(is_of_log, Relaxed);
            }
            self.file.folder.damage.send_replace(());
        })
    }

    /// Returns the plain bytes of a part. It blocks.
    pub(super) fn try_part(&self, index: usize) -> Result<Bytes, StorageError> {
        match self.read_part(index) {
            Ok(Some(part)) => Ok(part.into()),
            Ok(None) => Err(StorageError::damaged(&self.file.path(), "its checksum is wrong")),
            Err(error) => Err(read_error(&self.file, error)),
        }
    }

    /// Returns `None` if the part was changed.
    fn read_part(&self, index: usize) -> io::Result<Option<Vec<u8>>> {
        let read = |range: std::ops::Range<usize>| {
            let mut part = vec![0; range.len()];
            self.file.read_at(self.start + range.start, &mut part).map(|()| part)
        };

        match &self.check {
            PartCheck::Hashes(part_bytes, hashes) => {
                let offset = index * part_bytes;
                let part = read(offset..self.len.min(offset + part_bytes))?;
                Ok((part_hash(offset, &part) == hashes[index]).then_some(part))
            }
            PartCheck::Encrypted(nonce, context) => {
                let cipher = self.file.folder.encryption.cipher();
                let size = encrypted_size(self.len);
                let decryption = cipher.and_then(|cipher| cipher.decryption(context, nonce, size));
                let decryption = decryption.expect("the region was encrypted by the folder's key");

                let mut part = read(decryption.range(index))?;
                let Some(plain) = decryption.decrypt(index, &mut part) else { return Ok(None) };
                let len = plain.len();
                part.truncate(len);
                Ok(Some(part))
            }
        }
    }
}

/// Tells the damage of a file from a failure to read it.
pub(super) fn read_error(file: &SharedFile, error: io::Error) -> StorageError {
    let path = file.path();
    match error.kind() {
        _ if is_absent(&error) => StorageError::damaged(&path, "it is missing"),
        _ if is_unreadable(&error) => StorageError::damaged(&path, error.to_string()),
        io::ErrorKind::UnexpectedEof => StorageError::damaged(&path, "it is cut off"),
        _ => StorageError::io(&path)(error),
    }
}
