//! The write-ahead log: checksummed batches in segment files.
//!
//! A position counts the bytes that were ever written. A segment is named by the position of its
//! first byte, so a missing or shortened one leaves a gap.

pub(crate) mod batch;
mod chain;
pub(crate) mod head;
mod read;

use std::{collections::VecDeque, io, path::PathBuf};

use bytes::BytesMut;

pub(super) use self::read::WalContent;
pub(crate) use self::read::check_storage_key;
use self::{
    batch::{HEADER_BYTES, MARK},
    chain::BatchTag,
    head::{HEAD_FILES, VERSION, WalHead},
};
use super::{
    content::BatchContents,
    disk_step,
    folder::StoreFolder,
    region::{FileRegion, PartCheck},
};
#[cfg(any(test, feature = "faults"))]
use crate::test_hooks::faults::{Fault, is_present};
use crate::{
    groups::types::error::storage::StorageError,
    id::PeerId,
    system::disk::{Disk, DiskFile},
};

pub(super) const SEGMENT: &str = "log";
/// The bytes of a plain batch that are read and verified together, for one entry in them.
const VERIFIED_BYTES: usize = if cfg!(test) { 1 << 10 } else { 64 << 10 };

/// Returns the size from which a segment takes no further batch. It is small in tests, so that they
/// fill and purge many.
pub(super) fn segment_bytes(disk: &Disk) -> usize {
    if cfg!(test) || matches!(disk, Disk::Simulated(_)) { 4 << 10 } else { 8 << 20 }
}

/// Returns the region of the batch at `position`, whose body begins at `offset` of the segment at `start`.
/// `None` if the body cannot be an encryption.
fn batch_region(
    folder: &StoreFolder,
    start: u64,
    position: u64,
    offset: usize,
    body: &[u8],
) -> Option<FileRegion> {
    let (len, check) = match folder.encryption.cipher() {
        Some(cipher) => chain::part_check(cipher, position, body)?,
        None => (body.len(), PartCheck::of_plain(body, VERIFIED_BYTES)),
    };
    Some(FileRegion::new(folder.share(&folder.file(start, SEGMENT)), offset, len, check))
}

#[derive(Debug)]
pub(super) struct Wal {
    folder: StoreFolder,
    head: WalHead,
    /// In an encrypted log: the tag of the batch before `head.end`.
    last_tag: BatchTag,
    /// False until the file `head` is known to be valid, and of a format that is written today.
    is_head_current: bool,
    /// The positions of the segments, in ascending order.
    segments: VecDeque<u64>,
    /// The last bytes of the log that an earlier process wrote, and may have failed to sync.
    unsynced: Vec<u8>,
    /// The head and the last segment, from the first write until one fails.
    files: Option<(DiskFile, DiskFile)>,
    /// The size to which the open segment was padded.
    padded: usize,
    /// A segment that begins before this position takes no further batch.
    sealed: u64,
}

impl Wal {
    /// Continues a log without damage.
    pub(super) fn new(folder: StoreFolder, owner: PeerId, content: WalContent) -> Self {
        let stored = content.head.unwrap_or(WalHead::new(owner));
        let is_sound = content.head.is_some() && content.head_defect.is_none();
        Self {
            folder,
            head: WalHead {
                end: content.end,
                plain_end: stored.plain_end.min(content.end),
                ..stored
            },
            last_tag: content.links.last().map_or(chain::first_tag(&owner), |link| link.tag),
            is_head_current: is_sound && stored.version >= VERSION,
            segments: content.segments.into(),
            unsynced: content.unsynced,
            files: None,
            padded: 0,
            sealed: 0,
        }
    }

    /// Appends a batch and syncs it. Returns its position. After an error the log is unchanged, unless
    /// the process ends before the next append: then the batch may count.
    pub(super) async fn append(
        &mut self,
        changes: BytesMut,
        contents: &BatchContents,
    ) -> Result<u64, StorageError> {
        let position = self.head.end;
        let changes_len = changes.len();
        let encryption = &self.folder.encryption;
        let (mut body, tag) = match encryption.cipher() {
            Some(cipher) => {
                chain::encrypt(cipher, position, self.last_tag, &encryption.epochs.all(), changes)
            }
            None => (changes.into(), self.last_tag),
        };
        body.push(MARK);

        let is_open =
            |start: &u64| *start >= self.sealed && position - start < self.segment_bytes();
        let start = self.segments.back().copied().filter(is_open).unwrap_or(position);

        let written = self.write(start, &body, tag).await;
        written.map_err(|error| StorageError::io(&self.folder.file(start, SEGMENT))(error))?;

        if !contents.0.is_empty() {
            let offset = (position - start) as usize + HEADER_BYTES;
            let region =
                batch_region(&self.folder, start, position, offset, &body[..body.len() - 1]);
            contents.set_stored(region.expect("the body was just encoded"), changes_len);
        }
        Ok(position)
    }

    async fn write(&mut self, start: u64, body: &[u8], tag: BatchTag) -> io::Result<()> {
        let (mut head_file, mut segment) = match self.files.take() {
            Some(files) if self.segments.back() == Some(&start) => files,
            _ => self.open_files(start).await?,
        };

        let offset = (self.head.end - start) as usize;
        if let Err(error) = self.write_batch(&mut segment, start, body).await {
            // Otherwise the next process would read the batch from the cache. The next append tries again.
            let _ = segment.truncate(offset);
            return Err(error);
        }

        // The head is not synced: after a power cut it may lag, which hides no batch. But
        // damage beyond it, in roughly the last 30 s of the log, then looks like an unfinished write,
        // and is discarded: the directory is rolled back.
        let head = WalHead { end: self.head.end + (HEADER_BYTES + body.len()) as u64, ..self.head };
        head_file.write_at(0, &self.encode_head(&head, &tag)).await?;
        self.head = head;
        self.last_tag = tag;
        self.files = Some((head_file, segment));
        Ok(())
    }

    fn encode_head(&self, head: &WalHead, last_tag: &BatchTag) -> Vec<u8> {
        head.encode(self.folder.encryption.cipher().map(|cipher| (cipher, last_tag)))
    }

    async fn write_batch(
        &mut self,
        segment: &mut DiskFile,
        start: u64,
        body: &[u8],
    ) -> io::Result<()> {
        let folder = &self.folder.path;
        let offset = (self.head.end - start) as usize;

        disk_step("before-append", folder)?;
        segment.write_at(offset, &batch::header(start, offset, body)).await?;
        disk_step("within-append", folder)?;
        segment.write_at(offset + HEADER_BYTES, body).await?;

        // An fsync is faster if the file has not grown. So a segment that is not small is extended by
        // zeros ahead of small batches.
        let used = offset + HEADER_BYTES + body.len();
        let full = segment_bytes(&self.folder.disk);
        let padding = (full / 16).max(1 << 10);
        if (self.padded.max(padding)..full).contains(&used) && body.len() < padding / 16 {
            self.padded = full.min(used + padding);
            // The batch needs no padding, for which there may be no room.
            let _ = segment.write_at(used, &vec![0; self.padded - used]).await;
        }

        disk_step("before-fsync", folder)?;
        #[cfg(any(test, feature = "faults"))]
        if is_present(Fault::SkipsFsync) {
            return Ok(());
        }
        segment.sync().await?;
        disk_step("after-fsync", folder)
    }

    /// Makes the log so far and its head durable, whatever an earlier process or a failed write has
    /// left. Then opens the head and the segment at `start` for writing.
    async fn open_files(&mut self, start: u64) -> io::Result<(DiskFile, DiskFile)> {
        let StoreFolder { disk, path, .. } = self.folder.clone();
        if let Some(last) = self.segments.back() {
            let mut segment = disk.create(&self.folder.file(*last, SEGMENT))?;
            let size = (self.head.end - last) as usize;
            segment.truncate(size)?;
            segment.write_at(size - self.unsynced.len(), &self.unsynced).await?;
            segment.sync().await?;
            self.unsynced = Vec::new();
        }

        if !self.is_head_current {
            disk.create_dir(&path).await?;
            // A damaged log may have been set aside. Unless that is over, this head would follow it.
            disk.sync_dir(&path).await?;
            // Its size changes, which a power cut could tear.
            let head = self.encode_head(&self.head, &self.last_tag);
            disk.replace(&path.join(HEAD_FILES[0]), &head, || Ok(())).await?;
            // It may be unreadable, and then cannot be overwritten. It is created again below.
            let _ = disk.remove(&path.join(HEAD_FILES[1]));
            self.is_head_current = true;
        }

        let head_file = self.sync_head(self.head).await?;
        let segment = disk.create(&self.folder.file(start, SEGMENT))?;
        self.padded = (self.head.end - start) as usize;
        self.sync_entries().await?;
        if self.segments.back() != Some(&start) {
            self.segments.push_back(start);
        }
        Ok((head_file, segment))
    }

    async fn sync_entries(&self) -> io::Result<()> {
        #[cfg(any(test, feature = "faults"))]
        if is_present(Fault::SkipsDirSync) {
            return Ok(());
        }
        self.folder.disk.sync_dir(&self.folder.path).await
    }

    /// Overwrites and syncs the head, and then its copy, which needs no space on a full disk. Returns
    /// the head's file.
    async fn sync_head(&self, head: WalHead) -> io::Result<DiskFile> {
        let bytes = self.encode_head(&head, &self.last_tag);
        let head_file = self.overwrite(HEAD_FILES[0], &bytes).await?;
        self.overwrite(HEAD_FILES[1], &bytes).await.map(|_| head_file)
    }

    async fn overwrite(&self, name: &str, bytes: &[u8]) -> io::Result<DiskFile> {
        let mut file = self.folder.disk.create(&self.folder.path.join(name))?;
        file.write_at(0, bytes).await?;
        if file.size()? > bytes.len() {
            file.truncate(bytes.len())?;
        }
        file.sync().await.map(|()| file)
    }

    pub(super) fn segment_bytes(&self) -> u64 {
        segment_bytes(&self.folder.disk) as u64
    }

    /// Returns the size of all segments, in bytes.
    pub(super) fn size(&self) -> u64 {
        self.head.end - self.head.first
    }

    /// Makes the next batch begin a segment, and returns its position.
    pub(super) fn seal(&mut self) -> u64 {
        self.sealed = self.head.end;
        self.sealed
    }

    /// Returns the position after the oldest segment, unless that is the only one.
    pub(super) fn oldest_end(&self) -> Option<u64> {
        self.segments.get(1).copied()
    }

    /// Gives up the segments that end at or before `position`, and returns their files.
    pub(super) async fn purge(&mut self, position: u64) -> io::Result<Vec<PathBuf>> {
        let count = self.segments.partition_point(|start| *start <= position).saturating_sub(1);
        if count == 0 || self.files.is_none() {
            return Ok(Vec::new());
        }

        disk_step("before-purge", &self.folder.path)?;
        let head = WalHead { first: self.segments[count], ..self.head };
        self.sync_head(head).await?;
        self.head = head;
        disk_step("after-purge", &self.folder.path)?;
        Ok(self.segments.drain(..count).map(|start| self.folder.file(start, SEGMENT)).collect())
    }

    /// Returns the purged segments that a crash has left behind. They are needed until the next append,
    /// which syncs the head that gives them up.
    pub(super) fn leftovers(&self) -> Result<Vec<PathBuf>, StorageError> {
        self.folder.unused(SEGMENT, &|start| start >= self.head.first)
    }
}
