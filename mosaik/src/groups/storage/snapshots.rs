//! Snapshot files. One counts only once the write-ahead log names it.

use std::{
    any::Any,
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use blake3::hazmat::{self, ChainingValue, Mode};
use bytes::Bytes;
use futures::{FutureExt, TryStreamExt, future::BoxFuture};

use super::{
    DiskStore,
    change::{StoredMembers, StoredSnapshot},
    disk_step,
    folder::{StoreFolder, name_of},
    parallel,
    region::{FileRegion, PartCheck, part_hash, read_error},
    results::PROVENANCE,
    shared_file::SharedFile,
    spool::{Spool, SpoolPurpose, TemporaryFile},
};
use crate::{
    groups::types::error::storage::StorageError,
    system::{
        disk::TEMPORARY,
        encryption::{Cipher, NONCE_BYTES, PART_BYTES},
        tasks::Tasks,
    },
    util::{
        blob::{Blob, StoredBytes},
        sync::Mutex,
    },
};

pub(super) const SNAPSHOT: &str = "snapshot";

/// A complete file with a snapshot.
pub(super) struct SnapshotFile {
    region: FileRegion,
    hash: [u8; 32],
    /// Counts the reads, like other work on the disk.
    tasks: Tasks,
    /// Present while renaming the file would make it a stored snapshot.
    temporary: Mutex<Option<TemporaryFile>>,
}

impl SnapshotFile {
    pub(super) fn new(
        region: FileRegion,
        hash: [u8; 32],
        tasks: Tasks,
        temporary: Option<TemporaryFile>,
    ) -> Self {
        Self { region, hash, tasks, temporary: Mutex::new(temporary) }
    }

    fn of(blob: &Blob) -> Option<&Self> {
        let Blob::Stored(file) = blob else { return None };
        (&**file as &dyn Any).downcast_ref()
    }
}

impl StoredBytes for SnapshotFile {
    fn size(&self) -> usize {
        self.region.len
    }

    fn hash(&self) -> [u8; 32] {
        self.hash
    }

    fn read(&self, offset: usize) -> io::Result<Bytes> {
        let part = self.region.part(offset / PART_BYTES).map_err(io::Error::other)?;
        Ok(part.slice(offset % PART_BYTES..))
    }

    fn fetch(self: Arc<Self>, offset: usize) -> BoxFuture<'static, io::Result<Bytes>> {
        let disk = self.region.file.folder.disk.clone();
        let tasks = self.tasks.clone();
        let read = async move {
            let part = disk.run(&tasks, async move { self.read(offset) }).await;
            part.unwrap_or_else(|| Err(io::ErrorKind::Interrupted.into()))
        };
        read.boxed()
    }
}

/// Returns true once a read has found damage in a snapshot's file.
pub(crate) fn is_damaged(snapshot: &Blob) -> bool {
    SnapshotFile::of(snapshot).is_some_and(|file| file.region.is_damaged())
}

impl DiskStore {
    /// Gives a snapshot its file, which counts only once a change names it. Also returns the bytes in it.
    pub(crate) async fn write_snapshot(
        &self,
        index: u64,
        meta: Bytes,
        hash: [u8; 32],
        mut bytes: Blob,
        provenance: Bytes,
    ) -> Result<(StoredSnapshot, Blob), StorageError> {
        let take_file = |bytes: &Blob| SnapshotFile::of(bytes)?.temporary.lock().take();
        let temporary = match take_file(&bytes) {
            Some(temporary) => temporary,
            None => {
                bytes = self.copy_snapshot(bytes, hash).await?;
                take_file(&bytes).expect("a copy has the hash of its original")
            }
        };

        let file = temporary.number;
        let snapshot = StoredSnapshot { usage: Arc::default(), file, index, hash, meta };
        let garbage = self.garbage.clone();
        let stored = self.write_file(0, |folder| async move {
            let path = snapshot.path(&folder);
            garbage.watch(&folder.disk, path.clone(), &snapshot.usage);
            disk_step("before-rename", &folder.path).map_err(StorageError::io(&path))?;
            temporary.file.rename(&path).map_err(StorageError::io(&path))?;
            folder.sync().await?;
            disk_step("after-rename", &folder.path).map_err(StorageError::io(&path))?;
            snapshot.write_provenance(&folder, &provenance).await.map(|()| snapshot)
        });
        Ok((stored.await?, bytes))
    }

    async fn copy_snapshot(&self, bytes: Blob, hash: [u8; 32]) -> Result<Blob, StorageError> {
        let mut spool = Spool::new(Some(self.clone()), SpoolPurpose::Snapshot(Some(hash)));
        let mut parts = bytes.stream(0).parts;
        while let Some(part) =
            parts.try_next().await.map_err(StorageError::io(&self.folder.path))?
        {
            spool.write(&part).await?;
        }
        Ok(Blob::Stored(spool.finish_in(self).await?))
    }
}

impl StoredSnapshot {
    pub(super) fn path(&self, folder: &StoreFolder) -> PathBuf {
        folder.file(self.file, SNAPSHOT)
    }

    /// Verifies the file, and returns its content. It blocks.
    pub(super) fn open(&self, folder: &StoreFolder, tasks: &Tasks) -> Result<Blob, StorageError> {
        let path = self.path(folder);
        let file = folder.share(&path);
        let size = folder.disk.open(&path).and_then(|opened| opened.size());
        let size = size.map_err(|error| read_error(&file, error))?;

        let region = match folder.encryption.cipher() {
            Some(cipher) => self.verify_encrypted(file, size, cipher)?,
            None => self.verify_plain(&file, size).map_err(|error| read_error(&file, error))?,
        };
        let region = region.ok_or_else(|| StorageError::damaged(&path, "its checksum is wrong"))?;
        Ok(Blob::Stored(Arc::new(SnapshotFile::new(region, self.hash, tasks.clone(), None))))
    }

    fn verify_encrypted(
        &self,
        file: Arc<SharedFile>,
        size: usize,
        cipher: &Cipher,
    ) -> Result<Option<FileRegion>, StorageError> {
        let context = context(&file.path(), &self.hash);
        let mut nonce = [0; NONCE_BYTES];
        let read = file.read_at(0, &mut nonce[..size.min(NONCE_BYTES)]);
        read.map_err(|error| read_error(&file, error))?;
        let Some(decryption) = cipher.decryption(&context, &nonce, size) else { return Ok(None) };

        let len = decryption.plain_size();
        let region = FileRegion::new(file, 0, len, PartCheck::Encrypted(nonce, context));
        // Empty content has a part too.
        let parts = 0..len.div_ceil(PART_BYTES).max(1);
        let decrypted = parallel::map(parts, |index| region.try_part(index).map(drop));
        decrypted.into_iter().collect::<Result<(), _>>().map(|()| Some(region))
    }

    fn verify_plain(&self, file: &Arc<SharedFile>, size: usize) -> io::Result<Option<FileRegion>> {
        let read = |offset: usize| {
            let mut part = vec![0; PART_BYTES.min(size - offset)];
            file.read_at(offset, &mut part).map(|()| part)
        };
        let offsets = (0..size).step_by(PART_BYTES);
        let parts = parallel::map(offsets, |offset| Ok(part_hash(offset, &read(offset)?)));
        let parts = parts.into_iter().collect::<io::Result<Vec<_>>>()?;

        let hash =
            if parts.len() > 1 { hash_of_parts(&parts) } else { blake3::hash(&read(0)?).into() };
        let check = PartCheck::Hashes(PART_BYTES, parts);
        Ok((hash == self.hash).then(|| FileRegion::new(file.clone(), 0, size, check)))
    }
}

/// Binds the encryption to the file's name and to the hash in the log. So a file that decrypts has the
/// content that the log names, and need not be hashed again.
pub(super) fn context(path: &Path, hash: &[u8; 32]) -> Vec<u8> {
    [name_of(path), hash].concat()
}

/// Returns the blake3 hash of two or more parts.
pub(super) fn hash_of_parts(parts: &[ChainingValue]) -> [u8; 32] {
    let [left, right] = subtrees(parts);
    hazmat::merge_subtrees_root(&left, &right, Mode::Hash).into()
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
