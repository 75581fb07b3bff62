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
    folder::{StoreFolder, is_absent},
    parallel,
    results::PROVENANCE,
};
use crate::{
    groups::types::error::storage::StorageError,
    system::disk::{Disk, TEMPORARY, is_unreadable},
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
        let written = folder
            .disk
            .replace_with_rope(&path, bytes, || disk_step("before-rename", &folder.path));
        let written = written.await.and_then(|()| disk_step("after-rename", &folder.path));
        written.map_err(StorageError::io(&path))
    }

    /// Reads and verifies the file. It blocks.
    pub(super) fn read(&self, folder: &StoreFolder) -> Result<Bytes, StorageError> {
        let path = self.path(folder);
        match read_file(&folder.disk, &path) {
            Ok((bytes, hash)) if hash == self.hash => Ok(bytes),
            Ok(_) => Err(StorageError::damaged(&path, "its checksum is wrong")),
            Err(error) if is_absent(&error) => Err(StorageError::damaged(&path, "it is missing")),
            Err(error) if is_unreadable(&error) => {
                Err(StorageError::damaged(&path, error.to_string()))
            }
            Err(error) => Err(StorageError::io(&path)(error)),
        }
    }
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
