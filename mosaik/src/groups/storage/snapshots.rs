//! Snapshot files. One counts only once the write-ahead log names it. All functions block.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};

use bytes::Bytes;

use super::{
    StorageError,
    change::{StoredMembers, StoredSnapshot},
    disk_step, parallel,
    wal::{is_absent, numbered_file, numbered_files},
};
use crate::system::files;

pub(super) const SNAPSHOT: &str = "snapshot";
/// The bytes of a snapshot that one thread reads at a time.
const PART_BYTES: usize = if cfg!(test) { 64 } else { 32 << 20 };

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
        match read_file(&path) {
            Ok(bytes) if blake3::hash(&bytes) == self.hash => Ok(bytes.into()),
            Ok(_) => Err(StorageError::damaged(&path, "its checksum is wrong")),
            Err(error) if is_absent(&error) => Err(StorageError::damaged(&path, "it is missing")),
            Err(error) => Err(StorageError::io(&path)(error)),
        }
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(path.metadata()?.len()).map_err(io::Error::other)?];
    let parts = parallel::map(bytes.chunks_mut(PART_BYTES).enumerate(), |(at, part)| {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start((at * PART_BYTES) as u64))?;
        file.read_exact(part)
    });
    parts.into_iter().collect::<io::Result<()>>().map(|()| bytes)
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
