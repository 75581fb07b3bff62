//! Snapshot files. One counts only once the write-ahead log names it. All functions block.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use bytes::Bytes;

use super::{
    StorageError,
    change::{StoredMembers, StoredSnapshot},
    disk_step,
    wal::{is_absent, numbered_file, numbered_files},
};
use crate::files;

pub(super) const SNAPSHOT: &str = "snapshot";

impl StoredSnapshot {
    pub(super) fn path(&self, folder: &Path) -> PathBuf {
        numbered_file(folder, self.file, SNAPSHOT)
    }

    pub(super) fn write(&self, folder: &Path, bytes: &[u8]) -> Result<(), StorageError> {
        let path = self.path(folder);
        let written = files::write(&path, bytes, || disk_step("before-rename", folder));
        written.and_then(|()| disk_step("after-rename", folder)).map_err(StorageError::io(&path))
    }

    pub(super) fn read(&self, folder: &Path) -> Result<Bytes, StorageError> {
        let path = self.path(folder);
        match fs::read(&path) {
            Ok(bytes) if blake3::hash(&bytes) == self.hash => Ok(bytes.into()),
            Ok(_) => Err(StorageError::damaged(&path, "its checksum is wrong")),
            Err(error) if is_absent(&error) => Err(StorageError::damaged(&path, "it is missing")),
            Err(error) => Err(StorageError::io(&path)(error)),
        }
    }
}

/// Returns the unfinished and replaced snapshots that a crash has left behind.
pub(super) fn leftovers(
    folder: &Path,
    members: &StoredMembers,
) -> Result<Vec<PathBuf>, StorageError> {
    let used: BTreeSet<u64> =
        members.0.values().filter_map(|slot| Some(slot.member.snapshot.as_ref()?.file)).collect();
    let mut found = Vec::new();
    for extension in [SNAPSHOT, files::TEMPORARY] {
        let unused = numbered_files(folder, extension)?.into_iter().filter(|it| !used.contains(it));
        found.extend(unused.map(|number| numbered_file(folder, number, extension)));
    }
    Ok(found)
}
