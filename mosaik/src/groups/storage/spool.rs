//! Collects a snapshot while it is encoded or received. A long one goes into a file, part by part.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use blake3::hazmat::ChainingValue;
use bytes::Bytes;
use futures::TryStreamExt;
use tokio::sync::{Semaphore, mpsc};

use super::{
    DiskStore,
    commit::Garbage,
    folder::{StoreFolder, is_absent},
    region::{FileRegion, PartCheck, part_hash},
    shared_file::SharedFile,
    snapshots::{SNAPSHOT, SnapshotFile, context, hash_of_parts},
};
use crate::{
    groups::types::error::storage::StorageError,
    system::{
        disk::{Disk, FileWriter, TEMPORARY},
        encryption::{Encryptor, PART_BYTES},
        tasks::Tasks,
    },
    util::{
        blob::{Blob, ByteStream},
        rope::RopeBuilder,
        state_writer::{StateWriter, in_batches},
    },
};

/// The most batches of an encoding that wait for the disk: 4 MiB, unless their entries are long.
const QUEUED_BATCHES: usize = 64;
/// On a simulated disk a snapshot of more bytes gets a file, so that the campaigns pass through files.
const SIMULATED_MEMORY_BYTES: usize = 1024;

/// A scratch spool gives up when a write is overdue by this time. The others end with their Raft node.
const SCRATCH_STALL: Duration = Duration::from_secs(10);

/// The space that a scratch file leaves to the log, whose failure would suspend all members of the node.
const LOG_RESERVE: u64 = 16 << 20;

/// The purpose of a spool's bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SpoolPurpose {
    /// They are only read. Their file has no name once it is complete, so no scrub can miss it.
    Scratch,
    /// They become a member's snapshot, with this hash if it is known.
    Snapshot(Option<[u8; 32]>),
}

/// A file that is deleted when this is dropped, unless it was renamed.
#[derive(Debug)]
pub(super) struct TemporaryFile {
    pub(super) file: Arc<SharedFile>,
    /// The number in its name. No snapshot has it.
    pub(super) number: u64,
    garbage: Arc<Garbage>,
    tasks: Tasks,
}

impl TemporaryFile {
    fn path(&self) -> PathBuf {
        self.file.folder.file(self.number, TEMPORARY)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if self.file.path() == self.path() {
            self.garbage.delete_later(&self.file.folder, &self.tasks, vec![self.path()]);
        }
    }
}

impl DiskStore {
    async fn create_temporary(&self) -> Result<(TemporaryFile, FileWriter), StorageError> {
        let first = u64::from_le_bytes(self.random.bytes());
        let garbage = self.garbage.clone();
        let tasks = self.disk_tasks.clone();

        self.write_file(0, move |folder| async move {
            // Seeded randomness repeats its numbers after a restart.
            let exists =
                |number, extension| folder.disk.open(&folder.file(number, extension)).is_ok();
            let mut number = first;
            while exists(number, SNAPSHOT) || exists(number, TEMPORARY) {
                number = number.wrapping_add(1);
            }

            let path = folder.file(number, TEMPORARY);
            let temporary = TemporaryFile { file: folder.share(&path), number, garbage, tasks };
            let mut writer = FileWriter::create(&folder.disk, &path);
            // A backup may be read before the first write to the log.
            if writer.as_ref().is_err_and(is_absent) {
                let created = folder.disk.create_dir(&folder.path).await;
                writer = created.and_then(|()| FileWriter::create(&folder.disk, &path));
            }
            Ok((temporary, writer.map_err(StorageError::io(&path))?))
        })
        .await
    }

    /// Writes and syncs bytes as they are.
    pub(super) async fn write_temporary(
        &self,
        mut bytes: ByteStream,
    ) -> Result<TemporaryFile, StorageError> {
        let (temporary, mut writer) = self.create_temporary().await?;
        let path = temporary.path();
        while let Some(part) = bytes.parts.try_next().await.map_err(StorageError::io(&path))? {
            bytes.len -= part.len();
            let is_last = bytes.len == 0;
            let path = path.clone();
            let append = self.write_file(writer.unsynced_bytes() + part.len(), |_| async move {
                writer.append(&part, is_last).await.map_err(StorageError::io(&path))?;
                Ok(writer)
            });
            writer = append.await?;
        }
        Ok(temporary)
    }
}

/// Takes bytes in their order, and returns them as a blob.
pub(crate) struct Spool {
    /// `None` keeps all bytes in memory.
    store: Option<DiskStore>,
    purpose: SpoolPurpose,
    /// The bytes after those in the file. A full part waits until it is known if it is the last.
    pending: Vec<u8>,
    file: Option<Box<SpoolFile>>,
}

impl Spool {
    pub(crate) fn new(store: Option<DiskStore>, purpose: SpoolPurpose) -> Self {
        Self { store, purpose, pending: Vec::new(), file: None }
    }

    /// After an error the spool is of no use.
    pub(crate) async fn write(&mut self, mut bytes: &[u8]) -> Result<(), StorageError> {
        while let Some(store) =
            self.store.clone().filter(|_| self.pending.len() + bytes.len() > PART_BYTES)
        {
            let (filling, rest) = bytes.split_at(PART_BYTES - self.pending.len());
            self.pending.extend_from_slice(filling);
            bytes = rest;
            self.file = Some(self.write_part(&store, false).await?);
        }
        self.pending.extend_from_slice(bytes);
        Ok(())
    }

    /// Bytes that fit one part stay in memory.
    pub(crate) async fn finish(mut self) -> Result<Blob, StorageError> {
        let is_long = self.file.is_some()
            || self.is_simulated() && self.pending.len() > SIMULATED_MEMORY_BYTES;
        match self.store.take().filter(|_| is_long) {
            Some(store) => Ok(Blob::Stored(self.finish_in(&store).await?)),
            None => Ok(Bytes::from(self.pending).into()),
        }
    }

    /// Like [`Self::finish`], with a file in any case.
    pub(super) async fn finish_in(
        mut self,
        store: &DiskStore,
    ) -> Result<Arc<SnapshotFile>, StorageError> {
        let SpoolFile { temporary, protection, len, .. } = *self.write_part(store, true).await?;
        let (hash, check, is_bound) = match protection {
            FileProtection::Hashes(parts, whole) => {
                let hash = whole.unwrap_or_else(|| hash_of_parts(&parts));
                (hash, PartCheck::Hashes(PART_BYTES, parts), true)
            }
            FileProtection::Encrypted(encryptor, hasher, bound_to) => {
                let hash = hasher.finalize().into();
                (
                    hash,
                    PartCheck::Encrypted(encryptor.nonce, encryptor.context),
                    bound_to == Some(hash),
                )
            }
        };

        let region = FileRegion::new(temporary.file.clone(), 0, len, check);
        let mut temporary = Some(temporary);
        if !is_bound || matches!(self.purpose, SpoolPurpose::Scratch) {
            // Its readers keep the file.
            temporary = None;
        }
        Ok(Arc::new(SnapshotFile::new(region, hash, store.disk_tasks.clone(), temporary)))
    }

    /// Collects what `encode` writes on a blocking thread. The inner error is that of `encode`. Returns `None`
    /// if that has panicked, or the runtime is ending.
    pub(crate) async fn fill<E: Send + 'static>(
        mut self,
        tasks: &Tasks,
        encode: impl FnOnce(&mut dyn StateWriter) -> Result<(), E> + Send + 'static,
    ) -> Option<Result<Result<Blob, E>, StorageError>> {
        if self.store.is_none() {
            let in_memory = || {
                let mut rope = RopeBuilder::default();
                encode(&mut rope).map(|()| Blob::Memory(rope.finish()))
            };
            return tasks.blocking("groups.encode", in_memory).await.map(Ok);
        }

        // Virtual time stands still while a thread blocks, so that must not wait for a simulated disk.
        let is_simulated = self.is_simulated();
        let capacity = if is_simulated { Semaphore::MAX_PERMITS } else { QUEUED_BATCHES };
        let (sender, mut batches) = mpsc::channel(capacity);
        // After an error of the disk nobody receives the batches.
        let send = move |batch: &[u8]| _ = sender.blocking_send(batch.to_vec());
        let encoding = tasks.blocking("groups.encode", || in_batches(encode, send));

        let spool = &mut self;
        let writing = async move {
            while let Some(batch) = batches.recv().await {
                spool.write(&batch).await?;
            }
            Ok(())
        };
        let (encoded, written) = if is_simulated {
            (encoding.await, writing.await)
        } else {
            tokio::join!(encoding, writing)
        };

        Some(match (encoded?, written) {
            (Err(error), _) => Ok(Err(error)),
            (Ok(()), Err(error)) => Err(error),
            (Ok(()), Ok(())) => self.finish().await.map(Ok),
        })
    }

    fn is_simulated(&self) -> bool {
        self.store.as_ref().is_some_and(|store| matches!(store.folder.disk, Disk::Simulated(_)))
    }

    /// Writes the pending bytes, and returns the file.
    async fn write_part(
        &mut self,
        store: &DiskStore,
        is_last: bool,
    ) -> Result<Box<SpoolFile>, StorageError> {
        let is_scratch = matches!(self.purpose, SpoolPurpose::Scratch);
        tokio::select! {
            biased;
            written = self.append_part(store, is_last) => written,
            error = store.failed(SCRATCH_STALL), if is_scratch => Err(error),
        }
    }

    async fn append_part(
        &mut self,
        store: &DiskStore,
        is_last: bool,
    ) -> Result<Box<SpoolFile>, StorageError> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => Box::new(SpoolFile::create(store, self.purpose).await?),
        };

        let is_scratch = matches!(self.purpose, SpoolPurpose::Scratch);
        let mut part = std::mem::take(&mut self.pending);
        let append =
            store.write_file(file.writer.unsynced_bytes() + part.len(), |folder| async move {
                if is_scratch {
                    leave_room_for_log(&folder, part.len())?;
                }
                file.append(&mut part, is_last).await?;
                part.clear();
                Ok((file, part))
            });
        (file, self.pending) = append.await?;
        Ok(file)
    }
}

/// Fails if a write of this many bytes would take the log's reserve. It blocks.
fn leave_room_for_log(folder: &StoreFolder, bytes: usize) -> Result<(), StorageError> {
    let needed = LOG_RESERVE + bytes as u64;
    if folder.disk.free_bytes(&folder.path).is_none_or(|free| free >= needed) {
        return Ok(());
    }

    let reason = "the disk has no room for a copy of the state";
    Err(StorageError::io(&folder.path)(io::Error::new(io::ErrorKind::StorageFull, reason)))
}

struct SpoolFile {
    temporary: TemporaryFile,
    writer: FileWriter,
    protection: FileProtection,
    /// The plain bytes so far.
    len: usize,
}

enum FileProtection {
    /// The hashes of the parts, and that of the whole if it has only one.
    Hashes(Vec<ChainingValue>, Option<[u8; 32]>),
    /// A snapshot's encryption is bound to its hash. If that is not known at the start, the file is bound to
    /// none, and is copied when it is stored.
    Encrypted(Box<Encryptor>, Box<blake3::Hasher>, Option<[u8; 32]>),
}

impl SpoolFile {
    async fn create(store: &DiskStore, purpose: SpoolPurpose) -> Result<Self, StorageError> {
        let (temporary, writer) = store.create_temporary().await?;
        let hash = match purpose {
            SpoolPurpose::Snapshot(hash) => hash,
            SpoolPurpose::Scratch => None,
        };

        let protection = match store.folder.encryption.cipher() {
            Some(cipher) => {
                let path = store.folder.file(temporary.number, SNAPSHOT);
                let encryptor = cipher.encryptor(&context(&path, &hash.unwrap_or_default()));
                FileProtection::Encrypted(Box::new(encryptor), Box::default(), hash)
            }
            None => FileProtection::Hashes(Vec::new(), None),
        };
        Ok(Self { temporary, writer, protection, len: 0 })
    }

    /// Overwrites the part. It blocks.
    async fn append(&mut self, part: &mut Vec<u8>, is_last: bool) -> Result<(), StorageError> {
        let offset = self.len;
        self.len += part.len();
        match &mut self.protection {
            FileProtection::Hashes(parts, whole) => {
                parts.extend((!part.is_empty()).then(|| part_hash(offset, part)));
                *whole = (offset == 0 && is_last).then(|| blake3::hash(part).into());
            }
            FileProtection::Encrypted(encryptor, hasher, _) => {
                hasher.update(part);
                encryptor.encrypt(part, is_last);
            }
        }
        self.writer.append(part, is_last).await.map_err(StorageError::io(&self.temporary.path()))
    }
}
