//! Snapshot files. One counts only once the write-ahead log names it.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use blake3::hazmat::{self, ChainingValue, HasherExt, Mode};
use bytes::Bytes;

use super::{
    change::{StoredMembers, StoredSnapshot},
    disk_step,
    folder::{StoreFolder, is_absent, name_of},
    parallel,
    results::PROVENANCE,
};
use crate::{
    groups::types::error::storage::StorageError,
    system::{
        disk::{Disk, TEMPORARY, is_unreadable},
        encryption::{self, Cipher, NONCE_BYTES},
    },
    util::rope::Rope,
};

pub(super) const SNAPSHOT: &str = "snapshot";
/// The bytes of a snapshot that one thread reads and hashes at a time; a subtree of blake3.
const PART_BYTES: usize = if cfg!(test) { blake3::CHUNK_LEN } else { 2 << 20 };

impl StoredSnapshot {
    pub(super) fn path(&self, folder: &StoreFolder) -> PathBuf {
        folder.file(self.file, SNAPSHOT)
    }

    pub(super) async fn write(
        &self,
        folder: &StoreFolder,
        bytes: &Rope,
    ) -> Result<(), StorageError> {
        let path = self.path(folder);
        let before_rename = || disk_step("before-rename", &folder.path);
        let written = match folder.encryption.cipher() {
            Some(cipher) => {
                let context = self.context(&path);
                let parts = cipher.encrypt_parts(&context, bytes);
                folder.disk.replace_with_parts(&path, parts, before_rename).await
            }
            None => folder.disk.replace_with_rope(&path, bytes, before_rename).await,
        };

        let written = written.and_then(|()| disk_step("after-rename", &folder.path));
        written.map_err(StorageError::io(&path))
    }

    /// Reads and verifies the file. It blocks.
    pub(super) fn read(&self, folder: &StoreFolder) -> Result<Bytes, StorageError> {
        let path = self.path(folder);
        let read = match folder.encryption.cipher() {
            Some(cipher) => decrypt_file(&folder.disk, &path, cipher, &self.context(&path)),
            None => read_file(&folder.disk, &path)
                .map(|(bytes, hash)| (hash == self.hash).then_some(bytes)),
        };

        match read {
            Ok(Some(bytes)) => Ok(bytes),
            Ok(None) => Err(StorageError::damaged(&path, "its checksum is wrong")),
            Err(error) if is_absent(&error) => Err(StorageError::damaged(&path, "it is missing")),
            Err(error) if is_unreadable(&error) => {
                Err(StorageError::damaged(&path, error.to_string()))
            }
            Err(error) => Err(StorageError::io(&path)(error)),
        }
    }

    /// Binds the encryption to the file's name and to the hash in the log. So a file that decrypts has the
    /// content that the log names, and need not be hashed again.
    fn context(&self, path: &Path) -> Vec<u8> {
        [name_of(path), &self.hash].concat()
    }
}

/// Returns the plain content of a file, or `None` if any of it was changed.
fn decrypt_file(
    disk: &Disk,
    path: &Path,
    cipher: &Cipher,
    context: &[u8],
) -> io::Result<Option<Bytes>> {
    let mut file = disk.open(path)?;
    let size = file.size()?;
    let mut nonce = [0; NONCE_BYTES];
    file.read_at(0, &mut nonce[..size.min(NONCE_BYTES)])?;
    let Some(decryption) = cipher.decryption(context, &nonce, size) else { return Ok(None) };

    // Empty content has a part too.
    let mut bytes = vec![0; decryption.plain_size()];
    let mut places = Vec::from_iter(bytes.chunks_mut(encryption::PART_BYTES));
    places.resize_with(places.len().max(1), Default::default);

    let parts = parallel::map(places.into_iter().enumerate(), |(index, place)| {
        let range = decryption.range(index);
        let mut part = vec![0; range.len()];
        disk.open(path)?.read_at(range.start, &mut part)?;
        Ok(decryption.decrypt(index, &mut part).map(|plain| place.copy_from_slice(plain)))
    });
    let whole: io::Result<Option<()>> = parts.into_iter().collect();
    Ok(whole?.map(|()| bytes.into()))
}

/// Returns the content of a file, and its hash.
fn read_file(disk: &Disk, path: &Path) -> io::Result<(Bytes, blake3::Hash)> {
    let size = disk.open(path)?.size()?;
    if size <= PART_BYTES {
        let bytes = disk.read(path)?;
        let hash = blake3::hash(&bytes);
        return Ok((bytes.into(), hash));
    }

    let mut bytes = vec![0; size];
    let parts = parallel::map(bytes.chunks_mut(PART_BYTES).enumerate(), |(at, part)| {
        let offset = at * PART_BYTES;
        disk.open(path)?.read_at(offset, part)?;
        Ok(blake3::Hasher::new().set_input_offset(offset as u64).update(part).finalize_non_root())
    });
    let [left, right] = subtrees(&parts.into_iter().collect::<io::Result<Vec<_>>>()?);
    Ok((bytes.into(), hazmat::merge_subtrees_root(&left, &right, Mode::Hash)))
}

/// Returns the two halves of blake3's tree over two or more parts.
fn subtrees(parts: &[ChainingValue]) -> [ChainingValue; 2] {
    <[_; 2]>::from(parts.split_at(parts.len().next_power_of_two() / 2)).map(|half| match half {
        [part] => *part,
        _ => {
            let [left, right] = subtrees(half);
            hazmat::merge_subtrees_non_root(&left, &right, Mode::Hash)
        }
    })
}

/// Returns the unfinished and replaced snapshots that a crash has left behind.
pub(super) fn leftovers(
    folder: &StoreFolder,
    members: &StoredMembers,
) -> Result<Vec<PathBuf>, StorageError> {
    let used: BTreeSet<u64> =
        members.0.values().filter_map(|slot| Some(slot.member.snapshot.as_ref()?.file)).collect();
    let is_used = |number| used.contains(&number);
    let unused = |extension| folder.unused(extension, &is_used);
    Ok([unused(SNAPSHOT)?, unused(PROVENANCE)?, unused(TEMPORARY)?].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_of_the_parts_is_that_of_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(SNAPSHOT);
        for size in (0..10).flat_map(|parts| [parts * PART_BYTES, parts * PART_BYTES + 1]) {
            let bytes: Bytes = (0..size).map(|at| (at % 251) as u8).collect();
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(
                read_file(&Disk::Real, &path).unwrap(),
                (bytes.clone(), blake3::hash(&bytes))
            );
        }
    }
}
