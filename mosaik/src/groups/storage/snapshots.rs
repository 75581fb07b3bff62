//! Snapshot files. One counts only once the write-ahead log names it.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;

use super::{
    StorageError,
    change::{StoredMembers, StoredSnapshot},
    disk_step,
    folder::{StoreFolder, is_absent},
    parallel,
};
use crate::system::disk::{Disk, TEMPORARY, is_unreadable};

pub(super) const SNAPSHOT: &str = "snapshot";
/// The bytes of a snapshot that one thread reads at a time.
const PART_BYTES: usize = if cfg!(test) { 64 } else { 32 << 20 };

impl StoredSnapshot {
    pub(super) fn path(&self, folder: &StoreFolder) -> PathBuf {
        folder.file(self.file, SNAPSHOT)
    }

    pub(super) async fn write(
        &self,
        folder: &StoreFolder,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let path = self.path(folder);
        let written =
            folder.disk.replace(&path, bytes, || disk_step("before-rename", &folder.path));
        let written = written.await.and_then(|()| disk_step("after-rename", &folder.path));
        written.map_err(StorageError::io(&path))
    }

    /// Reads and verifies the file. It blocks.
    pub(super) fn read(&self, folder: &StoreFolder) -> Result<Bytes, StorageError> {
        let path = self.path(folder);
        match read_file(&folder.disk, &path) {
            Ok(bytes) if blake3::hash(&bytes) == self.hash => Ok(bytes.into()),
            Ok(_) => Err(StorageError::damaged(&path, "its checksum is wrong")),
            Err(error) if is_absent(&error) => Err(StorageError::damaged(&path, "it is missing")),
            Err(error) if is_unreadable(&error) => {
                Err(StorageError::damaged(&path, error.to_string()))
            }
            Err(error) => Err(StorageError::io(&path)(error)),
        }
    }
}

fn read_file(disk: &Disk, path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; disk.open(path)?.size()?];
    let parts = parallel::map(bytes.chunks_mut(PART_BYTES).enumerate(), |(at, part)| {
        disk.open(path)?.read_at(at * PART_BYTES, part)
    });
    parts.into_iter().collect::<io::Result<()>>().map(|()| bytes)
}

/// Returns the unfinished and replaced snapshots that a crash has left behind.
pub(super) fn leftovers(
    folder: &StoreFolder,
    members: &StoredMembers,
) -> Result<Vec<PathBuf>, StorageError> {
    let used: BTreeSet<u64> =
        members.0.values().filter_map(|slot| Some(slot.member.snapshot.as_ref()?.file)).collect();
    let is_used = |number| used.contains(&number);
    Ok([folder.unused(SNAPSHOT, &is_used)?, folder.unused(TEMPORARY, &is_used)?].concat())
}
